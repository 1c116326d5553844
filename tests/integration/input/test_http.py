"""Every route of the gateway, and every field of the built-in functions, with bad values.

A request may succeed, or fail as the client's error. It must not get the status 500.
"""

from __future__ import annotations

import http.client
import json
import re
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import quote

import pytest
from pydantic import BaseModel

from funker.deploy.keys import create_key
from funker.gateway import app
from funker.gateway.api import openfaas
from funker.gateway.api.openapi.document import document
from funker.jobs.api import jobs_function
from funker.jobs.dashboard import dashboard_function
from funker.protocol.key_permissions import DASHBOARD_FUNCTION, FLEET, JOBS
from funker.protocol.messages import MAX_BODY
from funker.reconciler.api import fleet_function
from tests.integration.input.bad_values import CONTENTS, DEPTH, NUL, TEXTS
from tests.integration.input.conftest import assert_none
from tests.integration.local.conftest import Machine
from tests.waiting import WAIT_TIMEOUT_S

#: Sends a request, and returns what is wrong with the response, or "".
Send = Callable[..., str]

JSON = "application/json"
CONTENT_TYPES = (
    JSON,
    "text/plain",
    "application/x-www-form-urlencoded",
    "multipart/form-data; boundary=a",
    "application/cloudevents+json",
    "application/cloudevents-batch+json",
)
#: Values of a field, as JSON.
VALUES = {
    **{case: json.dumps(text) for case, text in (TEXTS | {"NUL": NUL}).items()},
    "huge integer": TEXTS["huge number"],
    "large integer": TEXTS["large number"],
    "infinity": "1e999",
    "null": "null",
    "deep list": "[" * DEPTH + "]" * DEPTH,
    "barely parsable list": "[" * 900 + "]" * 900,
    "list of bad texts": json.dumps([NUL, TEXTS["not UTF-8"]]),
    "object of bad texts": json.dumps({NUL: TEXTS["not UTF-8"], TEXTS["not UTF-8"]: NUL}),
}
#: Values in a path or query. They are shorter, or the limit on a request's head would reject them.
URL_VALUES = {
    case: quote(text[:5000], safe="", errors="surrogateescape")
    for case, text in (TEXTS | {"NUL": NUL}).items()
}
BUILT_IN = {
    JOBS: jobs_function.REQUESTS,
    FLEET: fleet_function.REQUESTS,
    DASHBOARD_FUNCTION: dashboard_function.REQUESTS,
}
#: The fields of a valid event.
EVENT = {"type": "a", "id": "a", "source": "a", "datacontenttype": "text/plain", "data": "a"}


def routes() -> list[tuple[str, str]]:
    """Return the method and the path template of each route."""
    documented = document(())["paths"]
    pairs = [(method.upper(), path) for path in documented for method in documented[path]]
    pairs += [(method, route.path) for route in app.ROUTES for method in route.methods or ()]
    pairs += [("POST", "/mcp"), *(("POST", f"/function/{name}") for name in BUILT_IN)]
    return sorted({(method, path) for method, path in pairs if method != "HEAD"})


@pytest.fixture(scope="module")
def send(controller: Machine) -> Send:
    token = create_key(controller.backend, "sweep", call=["*", JOBS, FLEET], serve=[]).token

    def send(method: str, path: str, body: bytes = b"", content_type: str = JSON) -> str:
        connection = http.client.HTTPConnection(
            controller.backend.gateway(), timeout=WAIT_TIMEOUT_S
        )
        headers = {"authorization": f"Bearer {token}", "content-type": content_type}
        try:
            try:
                connection.request(method, path, body, headers)
            except ConnectionError:
                if len(body) <= MAX_BODY:  # otherwise the gateway may respond without reading it
                    raise
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        return f"{response.status} {text[:200]!r}" if response.status >= 500 else ""

    return send


def with_parameter(template: str, value: str) -> str:
    return re.sub(r"\{.*?\}", lambda _: value, template)


def with_value(fields: dict[str, Any], name: str, value: str) -> bytes:
    return json.dumps(fields | {name: "VALUE"}).replace('"VALUE"', value).encode()


def required_fields(model: type[BaseModel]) -> dict[str, Any]:
    """Return a plausible value for each required field, so that the other fields are reached."""
    values = {str: "add", int: 1, float: 1}
    return {
        field.alias or name: values.get(field.annotation, [])
        for name, field in model.model_fields.items()
        if field.is_required()
    }


def bodies_of(model: type[BaseModel], **fields) -> Iterator[tuple[str, bytes]]:
    for name, field in model.model_fields.items():
        for case, value in VALUES.items():
            valid = required_fields(model) | fields
            yield f"{name}, {case}", with_value(valid, field.alias or name, value)


@pytest.mark.parametrize(("method", "template"), routes())
def test_a_bad_path_query_or_body_is_no_server_error(
    send: Send, method: str, template: str
) -> None:
    path = with_parameter(template, "add")
    operation = document(())["paths"].get(template, {}).get(method.lower(), {})
    parameters = [item["name"] for item in operation.get("parameters", ()) if item["in"] == "query"]
    problems = {}
    for case, value in URL_VALUES.items():
        problems[f"path, {case}"] = send(method, with_parameter(template, value))
        for name in (*parameters, "x"):
            problems[f"?{name}, {case}"] = send(method, f"{path}?name=add&{name}={value}")
    if method != "GET":
        for content_type in CONTENT_TYPES:
            for case, body in CONTENTS.items():
                problems[f"{content_type}, {case}"] = send(method, path, body, content_type)
        problems["over the limit"] = send(method, path, b"0" * (MAX_BODY + 1))
    assert_none(problems)


@pytest.mark.parametrize(
    "operation",
    [operation for operation in openfaas.OPERATIONS if operation.body],
    ids=lambda operation: f"{operation.method} {operation.path}",
)
def test_a_bad_field_in_the_openfaas_api_is_no_server_error(
    send: Send, operation: openfaas.Operation
) -> None:
    path = with_parameter(operation.path, "other")
    names = {name: "other" for name in required_fields(operation.body) if name != "replicas"}
    bodies = bodies_of(operation.body, **names)
    assert_none({case: send(operation.method, path, body) for case, body in bodies})


@pytest.mark.parametrize("field", [*EVENT, "data_base64", "time", "specversion", "extension"])
def test_a_bad_attribute_of_an_event_is_no_server_error(send: Send, field: str) -> None:
    bodies = {case: with_value(EVENT, field, value) for case, value in VALUES.items()}
    content_type = "application/cloudevents+json"
    assert_none(
        {case: send("POST", "/events/", body, content_type) for case, body in bodies.items()}
    )


@pytest.mark.parametrize(
    ("function", "operation"),
    [(function, operation) for function, requests in BUILT_IN.items() for operation in requests],
)
def test_a_bad_field_in_a_request_to_a_built_in_function_is_no_server_error(
    send: Send, function: str, operation: str
) -> None:
    model = BUILT_IN[function][operation]
    names = {"name": "other"} if "name" in model.model_fields else {}  # `add` has to stay
    bodies = bodies_of(model, do=operation, **names)
    assert_none({case: send("POST", f"/function/{function}", body) for case, body in bodies})
