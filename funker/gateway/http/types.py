"""Types and constants that the parser, the serializer and their users share."""

from __future__ import annotations

Header = tuple[bytes, bytes]

#: The status with which a server accepts an upgrade, such as to a WebSocket.
SWITCHING_PROTOCOLS = 101
