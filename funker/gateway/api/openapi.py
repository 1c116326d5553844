"""Describes the gateway's HTTP API as OpenAPI 3.1, at `/openapi.json`."""

from __future__ import annotations

import contextlib
import re
from typing import Any

from pydantic import TypeAdapter
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from funker import __version__
from funker.gateway.api.builtin_calls import credential
from funker.gateway.api.openfaas import NAMESPACE, OPERATIONS, Operation
from funker.gateway.api.tool_list import Tool
from funker.gateway.response.from_outcome import STATUS
from funker.protocol.errors import CallError
from funker.protocol.messages import BYTES, JSON
from funker.spec.signature import BODIES

_SCHEMAS = "#/components/schemas/"
_TEXT = {"text/plain": {"schema": {"type": "string"}}}
#: The described methods. Functions accept any method.
_METHODS = ("get", "post", "put", "patch", "delete")
_EXAMPLES = {"name": "add", "namespace": NAMESPACE}
#: The schema of the body that `http.response.error_response` creates.
_ERROR = {
    "type": "object",
    "properties": {name: {"type": "string"} for name in ("error", "message", "hint")},
    "required": ["error", "message", "hint"],
}


def description() -> dict[str, Any]:
    """Build the OpenAPI document from the definitions that serve the API."""
    schemas: dict[str, Any] = {"Error": _ERROR}
    paths: dict[str, Any] = {
        "/function/{name}": {method: _call(method) for method in _METHODS},
        **_async_functions(),
    }
    for operation in OPERATIONS:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _operation(
            operation, schemas
        )
    return {
        "openapi": "3.1.0",
        "info": {"title": "Funker", "version": __version__},
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "password": {"type": "http", "scheme": "basic"},
            },
        },
        "security": [{"token": []}, {"password": []}],
    }


def _call(method: str) -> dict[str, Any]:
    anything: dict[str, Any] = {"*/*": {"schema": {}}}
    refused = {"application/json": {"schema": {"$ref": f"{_SCHEMAS}Error"}}}
    described: dict[str, Any] = {
        "summary": "Call a function",
        "parameters": [_parameter("name")],
        "responses": {
            "default": {"description": "The function's answer", "content": anything},
            **{
                str(status): {"description": "The call failed", "content": refused | anything}
                for status in sorted({401, *STATUS.values()})
            },
        },
    }
    if method not in ("get", "delete"):
        described["requestBody"] = {"content": anything}
    return described


def _async_functions() -> dict[str, Any]:
    """Describe `/async-function/`, which `funker.jobs.api.async_function` serves."""
    job = {"application/json": {"schema": {"type": "object", "required": ["id", "state"]}}}
    refused = {"application/json": {"schema": {"$ref": f"{_SCHEMAS}Error"}}}
    no_job = {
        "404": {"description": "No such job, or it belongs to someone else", "content": refused}
    }
    bad = {"400": {"description": "The request is invalid", "content": refused}}
    # OpenAPI allows one name per path, but POST expects a function here and GET a job's id.
    id = {**_parameter("name"), "description": "The job's id", "example": "0" * 32}
    headers = [
        {"name": name, "in": "header", "schema": {"type": "string"}, "description": text}
        for name, text in (
            ("X-Callback-Url", "A URL or a function to notify of the result"),
            ("Idempotency-Key", "Repeated requests with this key create only one job"),
        )
    ]
    promise = _call("post")
    promise["summary"] = "Call a function later, as a job"
    promise["parameters"] += headers
    promise["responses"]["202"] = {"description": "The job is stored: `Location` has its URL"}
    promise["responses"] |= bad | {
        "422": {"description": "The idempotency key was used with another body", "content": refused}
    }
    result = _call("get")
    wait = {"name": "wait", "in": "query", "schema": {"type": "string"}, "example": "30s"}
    result |= {"summary": "Get the job's result", "parameters": [id, wait]}
    result["responses"] |= bad | no_job | {"202": {"description": "Not yet", "content": job}}

    def of_job(summary: str, status: str) -> dict[str, Any]:
        answers = {status: {"description": "Its state", "content": job}, **no_job}
        return {"summary": summary, "parameters": [id], "responses": answers}

    return {
        "/async-function/{name}": {
            "post": promise,
            "get": of_job("Get the state of a job", "200"),
            "delete": of_job("Cancel a job", "202"),
        },
        "/async-function/{name}/result": {"get": result},
    }


def _operation(operation: Operation, schemas: dict[str, Any]) -> dict[str, Any]:
    answer: dict[str, Any] = {"description": "Done"}
    if operation.answer is not None:
        schema = _schema(operation.answer, schemas, mode="serialization")
        answer["content"] = {"application/json": {"schema": schema}}
    elif operation.status == 200:
        answer["content"] = {"application/x-ndjson": {"schema": {"type": "string"}}}
    described: dict[str, Any] = {
        "summary": (operation.handler.__doc__ or "").partition("\n")[0],
        "parameters": [
            *map(_parameter, re.findall(r"\{(\w+)\}", operation.path)),
            *({"name": name, "in": "query", "schema": kind} for name, kind in operation.query),
        ],
        "responses": {
            str(operation.status): answer,
            "default": {"description": "The reason for the failure", "content": _TEXT},
        },
    }
    if operation.body is not None:
        schema = _schema(operation.body, schemas, mode="validation")
        described["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": schema}},
        }
    return described


def _parameter(name: str) -> dict[str, Any]:
    schema = {"type": "string"}
    return {
        "name": name,
        "in": "path",
        "required": True,
        "schema": schema,
        "example": _EXAMPLES[name],
    }


def _schema(kind: Any, schemas: dict[str, Any], *, mode: Any) -> dict[str, Any]:
    made = TypeAdapter(kind).json_schema(mode=mode, ref_template=f"{_SCHEMAS}{{model}}")
    schemas.update(made.pop("$defs", {}))
    return made


def _function(tool: Tool) -> dict[str, Any]:
    summary, _, more = tool.described["description"].partition("\n")
    kind = JSON
    schema = tool.described["inputSchema"]
    if any(each.type in BODIES for each in tool.signature.parameters or ()):
        kind, schema = (BYTES, {}) if tool.signature.takes_body else ("multipart/form-data", schema)
    elif tool.signature.takes_body:
        (schema,) = schema["properties"].values()
    return _call("post") | {
        "operationId": tool.function,
        "summary": summary,
        "description": more.strip(),
        "parameters": [],
        "requestBody": {"content": {kind: {"schema": schema}}},
    }


async def openapi(http: Request) -> Response:
    """Return the description. With a valid token, it has the functions that the token may call."""
    described = description()
    with contextlib.suppress(CallError):
        tools = (
            await http.app.state.tools.of(whose, is_new=True) if (whose := credential(http)) else {}
        )
        for tool in tools.values():
            described["paths"][f"/function/{tool.function}"] = {"post": _function(tool)}
    return JSONResponse(described)


ROUTES = [Route("/openapi.json", openapi)]
