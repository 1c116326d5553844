"""Keeps the keys of removed functions valid while their replicas drain. Pure.

The router checks keys only on new connections. After a router failover, draining replicas must
reconnect, or they could never deliver the outcomes of their calls.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from funker.protocol.key_permissions import Key

#: Seconds for which the key of a removed function is retained. Long enough for its replicas to
#: drain, unless the function has an unusually long timeout.
KEY_RETENTION_S = 180.0
#: Seconds for which a new router is sent the retained keys. Long enough for replicas to reconnect.
RECONNECT_WINDOW_S = 20.0


class KeyGracePeriod:
    def __init__(self) -> None:
        self._current: Sequence[Key] = ()
        # The retained keys and their expiry times, by public key.
        self._retained: dict[str, tuple[Key, float]] = {}
        self._needed_until = -math.inf

    def on_new_router(self, now: float) -> None:
        self._needed_until = now + RECONNECT_WINDOW_S

    def with_retained_keys(self, keys: Sequence[Key], now: float) -> list[Key]:
        """Return `keys`, plus the keys of recently removed functions if the router is new."""
        # If a key with the same name still exists, the old key was rotated and isn't retained.
        names = {key.name for key in keys}
        removed = [key for key in self._current if key.name not in names and _is_function_key(key)]
        self._retained |= {key.public: (key, now + KEY_RETENTION_S) for key in removed}
        self._retained = {
            public: (key, until)
            for public, (key, until) in self._retained.items()
            if now < until and key.name not in names
        }
        self._current = keys
        needed = self._retained.values() if now < self._needed_until else ()
        return [*keys, *(key for key, _ in needed)]


def _is_function_key(key: Key) -> bool:
    """Whether the key belongs to a function. Users' keys have tokens."""
    return key.serve == (key.name,) and not key.token
