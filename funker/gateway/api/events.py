"""`/events/`: publishes CloudEvents over HTTP.

`POST /events/` accepts an event with its attributes as headers (binary mode) or in JSON (structured
mode), or several events (batch mode). `POST /events/TYPE` accepts any body as an event's data.
docs/guides/events.md documents the behaviour for users.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from funker.client import jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.gateway.api.builtin_calls import (
    builtin_call,
    client_of,
    cross_site_error,
    read_body,
    status_of,
)
from funker.gateway.request.admitter import Admitter, Verdicts
from funker.gateway.request.errors import Denial
from funker.protocol.errors import CallError
from funker.protocol.messages import BYTES, JSON, Error, media_type
from funker.telemetry.admission import ADMITTED, AdmissionRequired


def read_events(headers: Mapping[str, str], body: bytes, *, type: str = "") -> list[dict[str, Any]]:
    """Return a request's events in the CloudEvents JSON format.

    Header names must be lowercase. If `type` is given (from the URL's path), the body is the data
    of a single event of that type, regardless of the headers. Raises `ValueError`.
    """
    content_type = media_type(headers.get("content-type", ""))
    if not type and content_type.startswith("application/cloudevents"):
        if not content_type.endswith("+json"):
            raise ValueError(f"{content_type}: only JSON is supported")
        parsed = json.loads(body)
        events = parsed if content_type.startswith("application/cloudevents-batch") else [parsed]
        if not isinstance(events, list) or not all(isinstance(item, dict) for item in events):
            raise ValueError(f"the body is not {content_type}")
        return events
    event: dict[str, Any] = {}
    for name, value in headers.items():
        if name.startswith("ce-"):
            event[name.removeprefix("ce-")] = _attribute(value)
    if type:
        event["type"] = type
    if "type" not in event:
        raise ValueError("not an event: neither a ce-type header nor the content type of events")
    if body:
        event["datacontenttype"] = headers.get("content-type", BYTES)
        event["data_base64"] = base64.b64encode(body).decode()
    return [event]


def _id_for(key: str, event: Mapping[str, Any], index: int) -> str:
    """Derive an event id from the idempotency key, so that a retried request yields the same id."""
    attributes = {name: value for name, value in event.items() if name != "time"}
    return hashlib.sha256(
        json.dumps([key, index, attributes], sort_keys=True).encode()
    ).hexdigest()[:32]


def _attribute(header: str) -> str:
    """Decode a `ce-` header value, which may be quoted, percent-encoded or raw UTF-8."""
    if len(header) > 1 and header[0] == header[-1] == '"':
        header = re.sub(r"\\(.)", r"\1", header[1:-1])
    with contextlib.suppress(UnicodeError):
        header = header.encode("latin-1").decode()
    return unquote(header)


async def publish(request: Request) -> Response:
    """Store events for their subscribers."""
    if reason := cross_site_error(request):
        return _error_response(403, "unauthorized", reason)
    try:
        body = await read_body(request)
        type = request.path_params.get("type", "")
        events = read_events(request.headers, body, type=type)
        if key := request.headers.get("idempotency-key"):
            events = [
                {"id": _id_for(key, event, index), **event} for index, event in enumerate(events)
            ]
        for event in events:
            if event.get("id") is None:  # the id deduplicates retries of the call to `funker.jobs`
                event["id"] = secrets.token_hex(16)
        environment = request.query_params.get("environment")
        result = await _store(request, jobs_api.publish(events, environment=environment))
        return JSONResponse(result, 202)
    except Denial as denial:
        response = _error_response(denial.status, denial.code, denial.message, denial.hint)
        response.raw_headers += denial.headers
        return response
    except ValueError as error:
        return _error_response(400, "bad_event", str(error))
    except RecursionError:
        return _error_response(400, "bad_event", "the JSON is nested too deeply")
    except CallError as error:
        return _error_response(status_of(error), error.code, error.message, error.hint)


async def _store(
    request: Request, publication: BuiltinRequest[list[jobs_api.Published]]
) -> list[jobs_api.Published]:
    """Store events for the subscribers that admit the client. Raises `CallError`.

    Raises `Denial` if all of them refuse it. Also if one does so only for now: the client can then
    send the events again, and none is lost.
    """
    admitter: Admitter = request.app.state.admitter
    verdicts = Verdicts()
    http = {"method": "POST", "path": "/", "query": "", "headers": []}
    while True:
        call = builtin_call(request, publication).replace(
            http={**http, ADMITTED: verdicts.to_json()}
        )
        outcome = await request.app.state.router.run_routed(call)
        if not (isinstance(outcome, Error) and outcome.code == AdmissionRequired.code):
            return publication.result(outcome)
        await admitter.admit_jobs(outcome, client_of(request), verdicts)


def _error_response(status: int, error: str, message: str, hint: str = "") -> Response:
    # Unlike `JSONResponse`, this escapes a lone surrogate that the message quotes.
    body = json.dumps({"error": error, "message": message, "hint": hint}, separators=(",", ":"))
    return Response(body, status, media_type=JSON)


ROUTES = [
    Route("/events/", publish, methods=["POST"]),
    Route("/events/{type}", publish, methods=["POST"]),
]
