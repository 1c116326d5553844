"""Assembles the OpenAPI document. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from funker import __version__
from funker.gateway.api.openapi import platform_paths
from funker.gateway.api.openapi.components import Components
from funker.gateway.api.openapi.function_paths import path_item
from funker.spec import signature as signatures


class Function(NamedTuple):
    name: str
    #: The value of its signature label.
    label: str
    is_public: bool


def document(functions: Iterable[Function]) -> dict[str, Any]:
    # Every reader gets the OpenFaaS API, which describes no function.
    admin_paths, admin_schemas = platform_paths.openfaas()
    components = Components(reserved=["Error", *admin_schemas])
    paths = {
        f"/function/{function.name}": _path_item(function, components)
        for function in sorted(functions)
    }
    _make_ids_unique(paths.values())
    schemas = {"Error": platform_paths.ERROR, **components.schemas}
    return {
        "openapi": "3.1.0",
        "info": {"title": "Funker", "version": __version__},
        "paths": paths | platform_paths.calls() | admin_paths,
        "components": {
            "schemas": schemas | admin_schemas,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer"},
                "password": {"type": "http", "scheme": "basic"},
            },
        },
        "security": [{"token": []}, {"password": []}],
    }


def _path_item(function: Function, components: Components) -> dict[str, Any]:
    signature = signatures.read({signatures.LABEL: function.label})
    try:
        item = path_item(function.name, signature, components)
    except AttributeError, LookupError, TypeError, RecursionError:  # must not hide the others
        unknown = signatures.Signature("Funker can't read this function's schema.")
        item = path_item(function.name, unknown, components)
    if function.is_public:
        return {method: {**operation, "security": []} for method, operation in item.items()}
    return item


def _make_ids_unique(path_items: Iterable[dict[str, Any]]) -> None:
    """Rename operations whose ids generators would confuse, such as `a-b` and `a_b`."""
    operations = [pair for item in path_items for pair in item.items()]
    taken = set()
    for _, operation in sorted(operations, key=lambda pair: pair[0] != "post"):
        wanted = operation["operationId"]
        number = 1
        while (key := "".join(filter(str.isalnum, operation["operationId"].lower()))) in taken:
            number += 1
            operation["operationId"] = f"{wanted}_{number}"
        taken.add(key)
