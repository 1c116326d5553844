"""Describes the endpoints that exist without any function: calls by name, jobs, and OpenFaaS."""

from __future__ import annotations

import re
from typing import Any

from pydantic import TypeAdapter

from funker.gateway.api.openapi.components import REFERENCE
from funker.gateway.api.openfaas import NAMESPACE, OPERATIONS, Operation
from funker.gateway.response.from_outcome import STATUS
from funker.protocol.messages import BYTES, JSON

#: The OpenAPI `content` of a plain text body.
_TEXT = {"text/plain": {"schema": {"type": "string"}}}
#: The described methods. Functions accept any method.
_METHODS = ("get", "post", "put", "patch", "delete")
#: Example values of path parameters, by parameter name.
_EXAMPLES = {"name": "add", "namespace": NAMESPACE}
#: The schema of the body that `http.response.error_response` creates.
ERROR = {
    "type": "object",
    "properties": {name: {"type": "string"} for name in ("error", "message", "hint")},
    "required": ["error", "message", "hint"],
}
ERROR_CONTENT: dict[str, Any] = {JSON: {"schema": {"$ref": f"{REFERENCE}Error"}}}
#: The schema of raw bytes. Generators for OpenAPI 3.0 read `format`, and those for 3.1 either one.
FILE = {"type": "string", "format": "binary", "contentMediaType": BYTES}
#: The content of bodies whose type is unknown. Generators skip a request body of `*/*`.
ANY_REQUEST: dict[str, Any] = {JSON: {"schema": {}}, BYTES: {"schema": FILE}}
#: Generators parse all responses as the first type, and text is the one that can't fail.
ANY_RESPONSE: dict[str, Any] = {**_TEXT, JSON: {"schema": {}}, "*/*": {"schema": {}}}


def calls() -> dict[str, Any]:
    """Return the paths that call any function by its name, at once or as a job."""
    return {
        "/function/{name}": {method: _call_operation(method) for method in _METHODS},
        **_async_functions(),
    }


def openfaas() -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the paths and the named schemas of the OpenFaaS API."""
    paths: dict[str, Any] = {}
    schemas: dict[str, Any] = {}
    for operation in OPERATIONS:
        methods = paths.setdefault(operation.path, {})
        methods[operation.method.lower()] = _operation(operation, schemas)
    return paths, schemas


def _call_operation(method: str) -> dict[str, Any]:
    any_content: dict[str, Any] = {"*/*": {"schema": {}}}
    operation: dict[str, Any] = {
        "summary": "Call a function",
        "parameters": [_parameter("name")],
        "responses": {
            "default": {"description": "The function's response", "content": ANY_RESPONSE},
            **{
                str(status): {
                    "description": "The call failed",
                    "content": ERROR_CONTENT | any_content,
                }
                for status in sorted({401, *STATUS.values()})
            },
        },
    }
    if method not in ("get", "delete"):
        operation["requestBody"] = {"content": ANY_REQUEST}
    return operation


def _async_functions() -> dict[str, Any]:
    """Describe `/async-function/`, which `funker.jobs.api.async_function` serves."""
    job = {"application/json": {"schema": {"type": "object", "required": ["id", "state"]}}}
    no_job = {
        "404": {
            "description": "No such job, or it belongs to another key",
            "content": ERROR_CONTENT,
        }
    }
    bad_request = {"400": {"description": "The request is invalid", "content": ERROR_CONTENT}}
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
            "content": ERROR_CONTENT,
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
        response["content"] = {"application/x-ndjson": {"schema": {"type": "string"}}, **_TEXT}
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
    schema = TypeAdapter(annotation).json_schema(mode=mode, ref_template=f"{REFERENCE}{{model}}")
    schemas.update(schema.pop("$defs", {}))
    return schema
