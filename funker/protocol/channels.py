"""Channels, which let several peers share one connection to a router. Pure.

A message on a channel has an additional first frame: `@` and one byte that names the channel. The
router treats each channel as a peer of its own, with the connection's key.
"""

from __future__ import annotations

from collections.abc import Sequence

_MARKER = b"@"


def channel_frame(number: int) -> bytes:
    """Return the frame of a channel. `number` is from 0 to 255."""
    return _MARKER + bytes([number])


def has_channel(frames: Sequence[bytes]) -> bool:
    return len(frames[0]) == 2 and frames[0].startswith(_MARKER) and len(frames) > 1
