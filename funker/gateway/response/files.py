"""Gives HTTP clients the files in a result: as a download, or as expiring URLs.

A file's URL lies below that of the function, because a proxy in front may route nothing else to the
gateway. Its signature is the only credential that it needs.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl, quote, urlencode

from funker.client.builtin_request import BuiltinRequest
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.http.cycle import RequestCycle
from funker.gateway.request.function_request import Request
from funker.gateway.response.from_outcome import respond
from funker.protocol import file_references
from funker.protocol.errors import CallerError, CallError, FunctionError
from funker.protocol.key_permissions import ASYNC, DOWNLOAD, is_reserved
from funker.protocol.messages import JSON, HttpResponse, Part, Result, media_type

URL_PATH = "/.funker/files/"
#: How long a file's URL works.
URL_TTL_S = 3600


def may_have_files(result: Result, request: Request) -> bool:
    function = request.target.function
    return (
        file_references.MARKER in (result.body or b"")
        and media_type(result.content_type) == JSON
        and not request.function.is_app
        and (function == ASYNC or not is_reserved(function))
    )


def whole_file(result: Result, request: Request) -> dict[str, Any] | None:
    """Return the fields for `send` if the result is one file, and the client doesn't want JSON."""
    if request.client_headers.get(b"accept") == JSON.encode():
        return None
    try:
        value = json.loads(result.body or b"")
    except ValueError, RecursionError:
        return None
    return _signed(value) if file_references.is_reference(value) else None


def with_urls(result: Result, request: Request) -> Result:
    """Return the result with a `url` in each of its files."""
    headers = dict(request.headers)
    host = headers.get(b"x-forwarded-host") or request.client_headers.get(b"host", b"")
    base = f"{request.scheme}://{(host + request.prefix).decode('latin-1')}{URL_PATH}"
    has_files = False

    def with_url(fields: dict[str, Any]) -> dict[str, Any]:
        nonlocal has_files
        if not file_references.is_reference(fields):
            return fields
        has_files = True
        query = _signed(fields)
        return fields | {"url": f"{base}{query.pop('file')}?{urlencode(query)}"}

    try:
        value = json.loads(result.body or b"", object_hook=with_url)
    except ValueError, RecursionError:
        return result
    return result.replace(body=json.dumps(value).encode()) if has_files else result


def url_fields(request: Request) -> dict[str, Any] | None:
    """Return the fields for `send` if the request is for a file's URL."""
    path = request.target.path
    if not path.startswith(URL_PATH) or request.function.is_app:
        return None
    query = dict(parse_qsl(request.query.decode("latin-1")))
    digits = query.get("expires", "")[:15]
    return {
        "file": path.removeprefix(URL_PATH),
        "expires": int(digits) if digits.isascii() and digits.isdecimal() else 0,
        "signature": query.get("signature", ""),
    }


async def send(
    router: LoopTransport,
    request: Request,
    cycle: RequestCycle,
    fields: Mapping[str, Any],
    http: HttpResponse | None = None,
) -> None:
    """Respond with a file, and the status and headers in `http`. Raises `CallError` before that."""

    async def read(start: int) -> dict[str, Any]:
        download = BuiltinRequest[dict[str, Any]](DOWNLOAD, "download", **fields, start=start)
        return download.result(await router.run_routed(download.call(idempotent=True)))

    try:
        file = await read(0)
    except FunctionError:
        raise CallerError("there is no such file, or its URL has expired", status=404) from None
    http = http or {"status": 200, "headers": []}
    headers = {
        # A browser must not run a file that a stranger has uploaded as a page of this host.
        "content-disposition": f"attachment; filename*=UTF-8''{quote(file['name'] or 'file')}",
        "x-content-type-options": "nosniff",
        "cache-control": "private",
    }
    own = [pair for pair in http["headers"] if pair[0].lower() != "content-length"]
    for name, _ in own:
        headers.pop(name.lower(), None)
    http = {**http, "headers": [*own, *headers.items(), ("content-length", str(file["size"]))]}
    head = Part(id="", content_type=file["content_type"], http=http)
    await cycle.begin(*respond(request, head, time.time_ns())[:2])
    sent = 0
    try:
        while not request.is_head and sent < file["size"]:
            data = (await read(sent) if sent else file)["body"]
            await cycle.write(data)
            sent += len(data)
    except CallError:
        cycle.abort()
    else:
        await cycle.end()


def _signed(reference: Mapping[str, Any]) -> dict[str, Any]:
    secret = reference["$file"]
    expires = int(time.time()) + URL_TTL_S
    signature = file_references.signature(secret, expires)
    return {"file": file_references.handle_of(secret), "expires": expires, "signature": signature}
