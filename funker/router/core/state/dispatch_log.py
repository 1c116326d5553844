"""Which replica has which call: what a router leaves to the next one. Pure.

When a router and a replica are both gone, only the router's notes can tell whether the replica ever
got a resent call. So a router notes each call before sending it, in memory that outlives the
process (`handout_ring`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol


class Handout(NamedTuple):
    """The replica that last got a call, by its routing id, and the time on this router's clock.

    `answered`: at that time the router passed the outcome on to the caller.
    """

    peer: bytes
    at: float
    answered: bool = False


#: No replica has the call.
NOT_HANDED_OUT = Handout(b"", 0.0)
#: The replica was told to forget the call, since the caller seemed to be gone.
GIVEN_UP = Handout(b"-", float("inf"))


class Handouts(Protocol):
    def find(self, routers: Mapping[str, int], id: str, after: float) -> Handout | None:
        """Return what these routers did with a call; None while some of their notes are missing.

        `routers` has the epochs, each with a stamp that the router had reached before the call
        came. By the time `after` the caller had left all these routers, so older copies of notes
        don't count.
        """

    def is_answered(self, id: str) -> bool:
        """Return whether the last router passed on the outcome of a one-shot replica, if known."""


class Unrecorded:
    def find(self, routers: Mapping[str, int], id: str, after: float) -> Handout | None:  # noqa: ARG002
        return None if routers else NOT_HANDED_OUT

    def is_answered(self, id: str) -> bool:  # noqa: ARG002
        return False
