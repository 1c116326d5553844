"""Reuses connections to the engine's Unix socket.

docker-py creates a connection pool per URL, and keeps the last 25. So every new service ID or
filter would open another socket, and each thread would hold up to 25 idle connections.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from docker.transport.unixconn import UnixHTTPAdapter, UnixHTTPConnectionPool

#: The URL scheme that docker-py uses for requests over a Unix socket.
_SCHEME = "http+docker://"
#: Matches requests that hijack their connection, which must never return to the shared pool.
_is_hijacking = re.compile(r"/containers/[^/]+/attach|/exec/[^/]+/start").search


class _SharedPoolAdapter(UnixHTTPAdapter):
    def get_connection(
        self, url: str | bytes, proxies: Mapping[str, str] | None = None
    ) -> UnixHTTPConnectionPool:
        pool = url if _is_hijacking(str(url)) else f"{_SCHEME}localhost"
        return super().get_connection(pool, proxies)


def share_connections(api: Any) -> None:
    """Make an `APIClient` for a Unix socket send all ordinary requests through one pool."""
    original = api.get_adapter(_SCHEME)
    api.mount(_SCHEME, _SharedPoolAdapter(original.socket_path, original.timeout))
    original.close()
