"""The keys of removed functions, whose replicas still finish their calls. Pure.

The router refuses a removed key for new connections only. After a router's death, the replicas that
still finish their calls must connect again. Otherwise they could never hand over the outcomes.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from funker.protocol.key_permissions import Key

#: Seconds for which the keys stay valid: for replicas to leave, unless a function's time-out is
#: longer than usual.
STAY_S = 120.0
#: Seconds for which a new router hears of these keys: enough for all replicas to connect again.
NEW_ROUTER_S = 20.0


class FormerKeys:
    def __init__(self) -> None:
        self._present: Sequence[Key] = ()
        # By public half, each with the end of its time.
        self._former: dict[str, tuple[Key, float]] = {}
        self._needed_until = -math.inf

    def on_new_router(self, now: float) -> None:
        self._needed_until = now + NEW_ROUTER_S

    def added_to(self, keys: Sequence[Key], now: float) -> list[Key]:
        """Return the present keys. A new router also gets the keys of functions removed lately."""
        # A function that still has a key has replaced the other one.
        names = {key.name for key in keys}
        gone = [key for key in self._present if key.name not in names and _is_function_s(key)]
        self._former |= {key.public: (key, now + STAY_S) for key in gone}
        self._former = {
            public: (key, until)
            for public, (key, until) in self._former.items()
            if now < until and key.name not in names
        }
        self._present = keys
        needed = self._former.values() if now < self._needed_until else ()
        return [*keys, *(key for key, _ in needed)]


def _is_function_s(key: Key) -> bool:
    """Whether the key belongs to a function. People's keys have tokens."""
    return key.serve == (key.name,) and not key.token
