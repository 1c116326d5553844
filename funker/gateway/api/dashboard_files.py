"""Serves the dashboard's static files.

The dashboard is at `/` of the loopback names and of FUNKER_PAGE_HOST. It is never served at a
function's host, where the function's scripts could read the user's key. It loads its data by
calling `funker.page` and other functions with that key.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.routes import host_of

FILES = Path(__file__).parents[2] / "dashboard"
INDEX = "index.html"
_CONTENT_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
#: Sent with every file. `no-cache` makes browsers revalidate, so an upgrade takes effect
#: immediately.
_COMMON_HEADERS = {
    "cache-control": "no-cache",
    "cross-origin-opener-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}
_import_map = re.compile(r'<script type="importmap">(.*?)</script>', re.DOTALL)


class _File(NamedTuple):
    content: bytes
    gzipped: bytes
    content_type: str
    etag: str


@cache
def _files() -> Mapping[str, _File]:
    files = {}
    for path in sorted(FILES.rglob("*")):
        if content_type := _CONTENT_TYPES.get(path.suffix):
            content = path.read_bytes()
            gzipped = gzip.compress(content, mtime=0)
            etag = f'"{hashlib.sha256(content).hexdigest()[:16]}"'
            files[path.relative_to(FILES).as_posix()] = _File(content, gzipped, content_type, etag)
    return files


def policy(host: str) -> str:
    """Return the Content-Security-Policy for a `Host` header.

    Scripts may only be loaded from /page/. CSP can't express a path for most IP addresses, so for
    those the policy allows the entire origin.
    """
    import_map = _import_map.search(_files()[INDEX].content.decode())
    assert import_map is not None
    digest = base64.b64encode(hashlib.sha256(import_map[1].encode()).digest()).decode()
    name = host.rpartition(":")[0] or host
    is_name = name == "127.0.0.1" or re.fullmatch(r"(?=.*[a-z])[a-z0-9.-]+", name.lower())
    source = f"{host}/page/" if is_name else "'self'"
    return (
        f"default-src 'none'; script-src {source} 'sha256-{digest}'; style-src {source}; "
        f"img-src {source}; connect-src 'self'; base-uri 'none'; form-action 'none'; "
        "frame-ancestors 'none'"
    )


async def serve_file(request: Request) -> Response:
    """Serve the dashboard's index page or one of its files."""
    refresher: FunctionCacheRefresher = request.app.state.functions
    hosts = refresher.cache.hosts
    name = request.path_params.get("file", INDEX)
    file = _files().get(name)
    if file is None or not hosts.is_dashboard(host_of(request.scope["headers"])):
        raise HTTPException(404)
    headers = {**_COMMON_HEADERS, "etag": file.etag, "vary": "accept-encoding"}
    if name == INDEX:
        headers["content-security-policy"] = policy(request.headers.get("host", ""))
    if request.headers.get("if-none-match") == file.etag:
        return Response(status_code=304, headers=headers)
    if "gzip" in request.headers.get("accept-encoding", ""):
        headers["content-encoding"] = "gzip"
        return Response(file.gzipped, headers=headers, media_type=file.content_type)
    return Response(file.content, headers=headers, media_type=file.content_type)


ROUTES = [Route("/", serve_file), Route("/page/{file:path}", serve_file)]
