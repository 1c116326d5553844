"""The requests that a gateway sent to a web server itself, as the gateway tells the router. Pure.

Thousands of requests a second can't each have a receipt. So most are only counted, by status and
duration. Requests that failed, the slowest, and a sample have receipts.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import NamedTuple

from funker.protocol.errors import ProtocolError
from funker.protocol.messages import clip

#: The error of a replica that takes no visits. The gateway then makes a call of each request.
NO_VISITS = "no_visits"
#: Characters of an error's message.
MESSAGE = 500
#: The status of an answer that ends HTTP on a connection, like a WebSocket's. Its duration says
#: nothing about the load.
SWITCHING = 101


class Receipt(NamedTuple):
    """One request."""

    id: str
    #: The status of the answer. 0: the server gave none.
    status: int
    took_ms: int
    #: Why the request failed: the code and the message of an error. Empty: the server answered.
    code: str = ""
    message: str = ""
    #: Bytes of the body and of the answer.
    body_size: int = 0
    answer_size: int = 0
    #: The part of `took_ms` until the request had a visit.
    waited_ms: int = 0


class ServedRequests:
    """Requests of one visit. `counts` has numbers of requests by status and milliseconds."""

    def __init__(self) -> None:
        self.counts: dict[tuple[int, int], int] = {}
        self.receipts: list[Receipt] = []

    def __bool__(self) -> bool:
        return bool(self.counts or self.receipts)

    def count(self, status: int, took_ms: int) -> None:
        key = status, took_ms
        self.counts[key] = self.counts.get(key, 0) + 1

    def all(self) -> Iterator[tuple[int, int, int]]:
        """Yield all requests: status, milliseconds, and how many."""
        yield from ((status, took_ms, number) for (status, took_ms), number in self.counts.items())
        yield from ((each.status, each.took_ms, 1) for each in self.receipts)

    def to_json(self) -> bytes:
        counts = [(status, took_ms, number) for (status, took_ms), number in self.counts.items()]
        receipts = [each._replace(message=clip(each.message, MESSAGE)) for each in self.receipts]
        return json.dumps({"counts": counts, "receipts": receipts}).encode()

    @classmethod
    def from_json(cls, body: bytes) -> ServedRequests:
        """Raises `ProtocolError`."""
        made = cls()
        try:
            fields = json.loads(body)
            for status, took_ms, number in fields["counts"]:
                made.counts[_count(status), _count(took_ms)] = _count(number)
            for id, status, took_ms, code, message, *sizes in fields["receipts"]:
                texts = (str(text)[:MESSAGE] for text in (id, code, message))
                id, code, message = texts
                figures = (_count(figure) for figure in sizes[:3])
                made.receipts.append(
                    Receipt(id, _count(status), _count(took_ms), code, message, *figures)
                )
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            raise ProtocolError(f"SERVED: {error!r:.100}") from None
        return made


def _count(value: object) -> int:
    if type(value) is not int or not 0 <= value < 2**53:
        raise ValueError(f"{value!r:.20} is no count")
    return value
