"""Builds call results that carry an HTTP status and headers."""

from __future__ import annotations

import gzip
import json

from funker.protocol.messages import JSON, Call, Result

#: Bodies up to this size fit into one packet, so compressing them gains nothing.
COMPRESSION_THRESHOLD_BYTES = 1200


def http_response(status: int, body: bytes, content_type: str, **headers: str) -> Result:
    http = {"status": status, "headers": [[*header] for header in headers.items()]}
    return Result(id="", content_type=content_type, http=http, body=body)


def json_response(status: int, value: object, **headers: str) -> Result:
    return http_response(status, json.dumps(value).encode() + b"\n", JSON, **headers)


def accepts_gzip(call: Call) -> bool:
    """Whether the call is an HTTP request whose `Accept-Encoding` includes gzip."""
    headers = call.http["headers"] if call.http else ()
    return any(name.lower() == "accept-encoding" and "gzip" in value for name, value in headers)


def dashboard_response(value: object, *, compress: bool, max_age_s: int = 0) -> Result:
    """Encode a value as a compact JSON response for the dashboard.

    Without compression, a list of a thousand functions takes seconds over a slow link. The gateway
    may cache the response for `max_age_s` seconds.
    """
    body = json.dumps(value, separators=(",", ":")).encode()
    headers = {}
    if max_age_s:
        headers["cache-control"] = f"private, max-age={max_age_s}"
    if compress and len(body) > COMPRESSION_THRESHOLD_BYTES:
        headers |= {"content-encoding": "gzip", "vary": "accept-encoding"}
        body = gzip.compress(body, compresslevel=1, mtime=0)
    return http_response(200, body, JSON, **headers)
