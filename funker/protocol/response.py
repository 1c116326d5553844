"""A result with an HTTP status and headers, as handlers return it and errors carry it. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from funker.protocol.type_parameter import types_of, with_types
from funker.util.permanence import permanent


class Response:
    """A result with an HTTP status and headers. With a status of 400 or more, the call has failed.

    `body` is anything that a handler may return. Its content type is inferred from its value,
    unless there is a `content-type` header. `headers` is a mapping, or a list of pairs if a name
    occurs several times. Raises `ValueError` for an invalid status or header.
    """

    def __init__(
        self,
        body: Any = b"",
        *,
        status: int = 200,
        headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
    ) -> None:
        if not isinstance(status, int) or not 200 <= status <= 599:
            raise permanent(ValueError(f"status={status!r} isn't a number from 200 to 599"))
        pairs = headers.items() if isinstance(headers, Mapping) else headers
        self.body = body
        self.status = int(status)  # an HTTPStatus is an int, too
        self.headers = tuple((_checked(name, value), value) for name, value in pairs)

    @classmethod
    def received(
        cls, body: Any, status: int, headers: Iterable[Sequence[str]], content_type: str
    ) -> Response:
        """Return a response without checking its headers, because other runtimes allow more."""
        response = cls(body)
        response.status = status
        pairs = [(str(name).lower(), value) for name, value in headers]
        response.headers = (*pairs, ("content-type", content_type))
        return response

    def encoded(self, encode: Callable[[Any], Any]) -> tuple[dict[str, Any], Any]:
        head, body = encode(self.body)
        headers = []
        for name, value in self.headers:
            if name == "content-type":
                head["content_type"] = with_types(value, types_of(head.get("content_type", "")))
            else:
                headers.append((name, value))
        head["http"] = {"status": self.status, "headers": headers}
        return head, body


def _checked(name: object, value: object) -> str:
    """Return a header's name in lower case. Raises `ValueError` for an invalid header."""
    # Avoids regular expressions, which each fresh process would have to compile.
    bare = name.replace("-", "").replace("_", "") if isinstance(name, str) else ""
    if not (bare.isascii() and bare.isalnum()):
        raise permanent(ValueError(f"{name!r} can't be the name of a header"))
    if not isinstance(value, str):
        kind = type(value).__name__
        raise permanent(ValueError(f"header {name}: the value must be a str, not {kind}"))
    if not value.isprintable() or max(value, default="") > "\xff":
        raise permanent(ValueError(f"header {name}: {value!r} isn't text of one line, in Latin-1"))
    return str(name).lower()
