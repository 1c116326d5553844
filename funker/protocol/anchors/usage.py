"""The query for the CPU time and the memory of a node's containers, and its reply. Pure.

The query's `id` has short container IDs, separated by spaces. The reply's body is a JSON object
with a `Sample` for each container that the anchor has found.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from funker.protocol.errors import ProtocolError
from funker.protocol.messages import Query, Reply

USAGE_QUERY = "usage"
#: As in `docker ps`. A query's header has room for 5,000 such IDs.
SHORT_ID_CHARS = 12


class Sample(NamedTuple):
    #: The node's monotonic clock, in seconds.
    at: float
    #: The CPU time since the container's start.
    cpu_s: float
    #: In bytes, without the inactive file cache, as in `docker stats`.
    memory: int


def usage_query(short_ids: Iterable[str]) -> Query:
    return Query(number=0, what=USAGE_QUERY, id=" ".join(short_ids))


def usage_reply(query: Query, samples: Mapping[str, Sample]) -> Reply:
    return Reply(number=query.number, body=json.dumps(samples).encode())


def read_samples(reply: Reply) -> dict[str, Sample]:
    """Return the samples by short container ID. Raises `ProtocolError`."""
    if reply.error:
        raise ProtocolError(reply.error)
    try:
        samples = {
            id: Sample(float(at), float(cpu_s), int(memory))
            for id, (at, cpu_s, memory) in json.loads(reply.body or b"").items()
        }
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise ProtocolError(f"its anchor's reply is invalid: {error}") from None
    return {id: each for id, each in samples.items() if math.isfinite(each.at + each.cpu_s)}
