"""An HTTP request between the controller's processes, without proxies, redirects or retries."""

from __future__ import annotations

import contextlib
import http.client


def request(address: str, path: str, body: bytes | None = None, *, timeout_s: float = 2.0) -> bytes:
    """Send a GET to `HOST:PORT`, or a POST with `body`. Raises `OSError` unless it gets 200."""
    try:
        with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout_s)) as client:
            client.request("GET" if body is None else "POST", path, body)
            response = client.getresponse()
            content = response.read()
    except http.client.HTTPException as error:
        raise OSError(f"invalid response: {error!r}") from error
    if response.status != 200:
        raise OSError(f"HTTP status {response.status}")
    return content
