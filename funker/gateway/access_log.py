"""The access log (`funker up --access-log`): one line of JSON per request, on standard output.

docs/guides/metrics.md shows the fields. The query isn't logged, as it may contain secrets.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Callable
from datetime import UTC, datetime

from funker.gateway.http.connection import IncomingRequest
from funker.gateway.http.parser import Head
from funker.gateway.request.forwarded import ClientAddresses
from funker.gateway.request.routes import Target, host_of

#: The status that is logged if the client disconnects before the response begins, as in nginx.
CLIENT_CLOSED_REQUEST = 499
#: Text fields are truncated to this many bytes of JSON. The gateway's processes share one pipe, and
#: only lines of up to 4,096 bytes are never interleaved.
MAX_FIELD_BYTES = 512
_STDOUT = 1


class AccessLog:
    def __init__(
        self, target_of: Callable[[Head], Target | None], clients: ClientAddresses
    ) -> None:
        self._target_of = target_of
        self._clients = clients

    def write(self, incoming: IncomingRequest) -> None:
        """Log a request that has ended."""
        with contextlib.suppress(OSError):  # a full disk must not stop the gateway
            os.write(_STDOUT, self.line(incoming))

    def line(self, incoming: IncomingRequest) -> bytes:
        head = incoming.head
        path = head.path.decode("latin-1")
        target = self._target_of(head)
        forwarded = dict(self._clients.forwarding(head.client, head.headers).headers())
        call_id = dict(incoming.response_headers).get(b"x-call-id", b"")
        fields = {
            "time": datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "log": "access",
            "client": forwarded.get(b"x-real-ip", b"").decode(),
            "host": _truncate(host_of(head.headers)),
            "method": head.method,
            "path": _truncate(path),
            "status": incoming.status or CLIENT_CLOSED_REQUEST,
            "duration_ms": round((time.monotonic() - incoming.received_at) * 1000, 1),
            "bytes_in": incoming.size,
            "bytes_out": incoming.sent_size,
            "function": _truncate(target.function) if target else "",
            "call": _truncate(call_id.decode("latin-1")),
            "user_agent": _truncate(dict(head.headers).get(b"user-agent", b"").decode("latin-1")),
        }
        return json.dumps(fields, separators=(",", ":")).encode() + b"\n"


def _truncate(text: str) -> str:
    text = text[:MAX_FIELD_BYTES]
    while len(json.dumps(text)) > MAX_FIELD_BYTES + len('""'):
        text = text[: len(text) // 2]
    return text
