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
from funker.gateway.api.tool_list import Tool, ToolCache
from funker.gateway.response.from_outcome import STATUS
from funker.protocol.errors import CallError
from funker.protocol.messages import BYTES, JSON
from funker.spec.signature import BODY_ANNOTATIONS

#: The prefix of a `$ref` to a named schema.
_SCHEMAS = "#/components/schemas/"
#: The OpenAPI `content` of a plain text body.
_TEXT = {"text/plain": {"schema": {"type": "string"}}}
#: The described methods. Functions accept any method.
_METHODS = ("get", "post", "put", "patch", "delete")
#: Example values of path parameters, by parameter name.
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
        "/function/{name}": {method: _call_operation(method) for method in _METHODS},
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


def _call_operation(method: str) -> dict[str, Any]:
    any_content: dict[str, Any] = {"*/*": {"schema": {}}}
    error_content = {"application/json": {"schema": {"$ref": f"{_SCHEMAS}Error"}}}
    operation: dict[str, Any] = {
        "summary": "Call a function",
        "parameters": [_parameter("name")],
        "responses": {
            "default": {"description": "The function's response", "content": any_content},
            **{
                str(status): {
                    "description": "The call failed",
                    "content": error_content | any_content,
                }
                for status in sorted({401, *STATUS.values()})
            },
        },
    }
    if method not in ("get", "delete"):
        operation["requestBody"] = {"content": any_content}
    return operation


def _async_functions() -> dict[str, Any]:
    """Describe `/async-function/`, which `funker.jobs.api.async_function` serves."""
    job = {"application/json": {"schema": {"type": "object", "required": ["id", "state"]}}}
    error_content = {"application/json": {"schema": {"$ref": f"{_SCHEMAS}Error"}}}
    no_job = {
        "404": {
            "description": "No such job, or it belongs to another key",
            "content": error_content,
        }
    }
    bad_request = {"400": {"description": "The request is invalid", "content": error_content}}
    # OpenAPI allows one name per path, but POST expects a function here and GET a job's id.
    id = {**_parameter("name"), "description": "The job's id", "example": "0" * 32}
    headers = [
        {"name": name, "in": "header", "schema": {"type": "string"}, "description": text}
        for name, text in (
            ("X-Callback-Url", "A URL or a function to notify of the result"),
            ("Idempotency-Key", "Repeated requests with this key create only one job"),
        )
    ]
    submit = _call_operation("post")
    submit["summary"] = "Call a function later, as a job"
    submit["parameters"] += headers
    submit["responses"]["202"] = {"description": "The job is stored: `Location` has its URL"}
    submit["responses"] |= bad_request | {
        "422": {
            "description": "The idempotency key was used with another body",
            "content": error_content,
        }
    }
    result = _call_operation("get")
    wait = {"name": "wait", "in": "query", "schema": {"type": "string"}, "example": "30s"}
    result |= {"summary": "Get the job's result", "parameters": [id, wait]}
    result["responses"] |= (
        bad_request | no_job | {"202": {"description": "Not yet", "content": job}}
    )

    def job_operation(summary: str, status: str) -> dict[str, Any]:
        responses = {status: {"description": "Its state", "content": job}, **no_job}
        return {"summary": summary, "parameters": [id], "responses": responses}

    return {
        "/async-function/{name}": {
            "post": submit,
            "get": job_operation("Get the state of a job", "200"),
            "delete": job_operation("Cancel a job", "202"),
        },
        "/async-function/{name}/result": {"get": result},
    }


def _operation(operation: Operation, schemas: dict[str, Any]) -> dict[str, Any]:
    response: dict[str, Any] = {"description": "Done"}
    if operation.response_type is not None:
        schema = _schema(operation.response_type, schemas, mode="serialization")
        response["content"] = {"application/json": {"schema": schema}}
    elif operation.status == 200:
        response["content"] = {"application/x-ndjson": {"schema": {"type": "string"}}}
    spec: dict[str, Any] = {
        "summary": (operation.handler.__doc__ or "").partition("\n")[0],
        "parameters": [
            *map(_parameter, re.findall(r"\{(\w+)\}", operation.path)),
            *(
                {"name": name, "in": "query", "schema": query_schema}
                for name, query_schema in operation.query
            ),
        ],
        "responses": {
            str(operation.status): response,
            "default": {"description": "The reason for the failure", "content": _TEXT},
        },
    }
    if operation.body is not None:
        schema = _schema(operation.body, schemas, mode="validation")
        spec["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": schema}},
        }
    return spec


def _parameter(name: str) -> dict[str, Any]:
    schema = {"type": "string"}
    return {
        "name": name,
        "in": "path",
        "required": True,
        "schema": schema,
        "example": _EXAMPLES[name],
    }


def _schema(annotation: Any, schemas: dict[str, Any], *, mode: Any) -> dict[str, Any]:
    schema = TypeAdapter(annotation).json_schema(mode=mode, ref_template=f"{_SCHEMAS}{{model}}")
    schemas.update(schema.pop("$defs", {}))
    return schema


def _function_operation(tool: Tool) -> dict[str, Any]:
    summary, _, details = tool.definition["description"].partition("\n")
    kind = JSON
    schema = tool.definition["inputSchema"]
    if any(parameter.type in BODY_ANNOTATIONS for parameter in tool.signature.parameters or ()):
        kind = BYTES if tool.signature.takes_body else "multipart/form-data"
        if tool.signature.takes_body:
            schema = {}
    elif tool.signature.takes_body:
        (schema,) = schema["properties"].values()
    return _call_operation("post") | {
        "operationId": tool.function,
        "summary": summary,
        "description": details.strip(),
        "parameters": [],
        "requestBody": {"content": {kind: {"schema": schema}}},
    }


async def openapi(http: Request) -> Response:
    """Serve the OpenAPI document. With a valid token, it lists the functions that it may call."""
    document = description()
    if token_hash := credential(http):
        tool_cache: ToolCache = http.app.state.tools
        with contextlib.suppress(CallError):
            tools = await tool_cache.get(token_hash, bypass_cache=True)
            for tool in tools.values():
                document["paths"][f"/function/{tool.function}"] = {
                    "post": _function_operation(tool)
                }
    return JSONResponse(document)


ROUTES = [Route("/openapi.json", openapi)]
