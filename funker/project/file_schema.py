"""The JSON Schema of `funker.yaml`, for completion and validation in editors. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.project.merge import PAIR_PARSERS
from funker.spec import FunctionConfig
from funker.spec.parse.build_options import ARGS_FIELD, SECRETS_FIELD
from funker.spec.settings_table import SETTINGS

_SCALAR_MAPPING = {
    "type": "object",
    "additionalProperties": {"type": ["string", "number", "boolean"]},
}
#: A variable without a value takes its value from the command's environment.
_VARIABLES = {
    "type": "object",
    "additionalProperties": {"type": ["string", "number", "boolean", "null"]},
}
_LIST = {"type": "array", "items": {"type": "string"}}
#: `NAME=VALUE` or `NAME: VALUE`.
_PAIRS = {"type": "array", "items": {"anyOf": [{"type": "string"}, _VARIABLES]}}
#: The file or variable with the value of a build secret.
_SECRET_ORIGINS = {
    "type": "object",
    "additionalProperties": {
        "type": ["object", "null"],
        "maxProperties": 1,
        "additionalProperties": False,
        "properties": {"file": {"type": "string"}, "environment": {"type": "string"}},
    },
}
#: Schemas of the fields that accept alternative forms, and of `env_file`, which isn't a model
#: field.
_ALTERNATIVE_FORMS: Mapping[str, Any] = {
    **{field: {"anyOf": [_SCALAR_MAPPING, _PAIRS]} for field in PAIR_PARSERS},
    "env": {"anyOf": [_VARIABLES, _PAIRS]},
    ARGS_FIELD: {"anyOf": [_VARIABLES, _PAIRS]},
    SECRETS_FIELD: {
        "anyOf": [_SECRET_ORIGINS, {"type": "array", "items": {"type": ["string", "object"]}}]
    },
    "env_file": {"anyOf": [{"type": "string"}, _LIST]},
    **{
        setting.field: {"anyOf": [{"type": "string"}, _LIST]}
        for setting in SETTINGS.values()
        if setting.is_text_or_list
    },
}
#: Types that may also be written as strings, like `30s`, `64m` or `${REPLICAS}`.
_STRING_COMPATIBLE_TYPES = ("integer", "number", "boolean")


def schema() -> dict[str, Any]:
    function = FunctionConfig.model_json_schema()
    definitions = {
        name: _relax(definition, f"{field}.")
        for name, definition in function.pop("$defs").items()
        for field in [{"ScalePolicy": "scale", "CallPolicy": "calls"}.get(name, name.lower())]
    }
    schedule = definitions["Triggers"]["properties"]["schedule"]
    schedule |= {"anyOf": [{"type": schedule.pop("type")}, _LIST]}
    function_schema = _relax(function, "")
    function_schema["properties"].pop("name")
    for name, field_schema in _ALTERNATIVE_FORMS.items():
        function_schema["properties"][name] = dict(field_schema) | _description(name)
    function_schema["type"] = ["object", "null"]
    functions = {"type": "object", "additionalProperties": {"$ref": "#/$defs/Function"}}
    settings = {"$ref": "#/$defs/Function"}
    name_lists = {
        "inherit": _LIST | {"description": "What a copy shares with production, by name."},
        "drop": _LIST | {"description": "What a copy goes without, by name."},
    }
    function_schema["properties"] |= name_lists
    function_schema["properties"]["dev"] = settings | {
        "description": "Settings that only `funker dev` and `funker run` use."
    }
    secret = {
        "type": "object",
        "minProperties": 1,
        "maxProperties": 1,
        "additionalProperties": False,
        "properties": {
            "file": {"type": "string", "description": "The file with its content."},
            "environment": {"type": "string", "description": "The variable with its content."},
            "external": {"const": True, "description": "Already exists on the backend."},
        },
    }
    secrets = {"type": "object", "additionalProperties": secret}
    volume = {
        "type": "object",
        "required": ["external"],
        "additionalProperties": False,
        "properties": {"external": {"const": True, "description": "May be another project's."}},
    }
    environment = {
        "type": "object",
        "additionalProperties": False,
        "properties": {
            "context": {"type": "string", "description": "The docker context of the swarm."},
            "suffix": {"type": "string", "description": "Appended to the functions' names."},
            "shared": _LIST | {"description": "Functions used from production."},
            "expires": {
                "type": "string",
                "description": "How long the environment stays after its last deploy: 14d, never.",
            },
            "cleanup": {"type": "string", "description": "The function to call before removal."},
            **name_lists,
            "defaults": settings,
            "functions": functions,
        },
    }
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "funker.yaml",
        "anyOf": [{"$ref": "#/$defs/Project"}, settings],
        "$defs": {
            **definitions,
            "Function": function_schema,
            "Project": {
                "type": "object",
                "required": ["functions"],
                "additionalProperties": False,
                "patternProperties": {"^x-": {}},
                "properties": {
                    "name": {"type": "string", "description": "The project's name."},
                    "defaults": settings,
                    "functions": functions,
                    "environments": {"type": "object", "additionalProperties": environment},
                    "secrets": secrets,
                    "configs": secrets,
                    "volumes": {"type": "object", "additionalProperties": volume},
                },
            },
        },
    }


def _relax(object_schema: dict[str, Any], path_prefix: str) -> dict[str, Any]:
    """Return an object's schema, relaxed to accept the forms that users write."""
    properties = {
        name: _allow_strings(value) | _description(f"{path_prefix}{name}")
        for name, value in object_schema.get("properties", {}).items()
    }
    keywords = {
        name: value for name, value in object_schema.items() if name not in ("title", "description")
    }
    return {**keywords, "properties": properties}


def _allow_strings(node: Any) -> Any:
    if isinstance(node, list):
        return [_allow_strings(item) for item in node]
    if not isinstance(node, dict):
        return node
    if "$ref" in node and node["$ref"].rpartition("/")[2] in _ATTACHMENTS:
        return {"anyOf": [node, {"type": "string"}]}
    if node.get("type") in _STRING_COMPATIBLE_TYPES:
        return {"type": [node["type"], "string"]}
    return {
        name: _allow_strings(value) for name, value in node.items() if name not in _OMITTED_KEYWORDS
    }


_HELP = {setting.field: setting.help for setting in SETTINGS.values()}
#: The names of the schemas whose objects may also be written as a string.
_ATTACHMENTS = ("Secret", "Config", "Mount", "Network")
#: The JSON Schema keywords that are removed from the generated schemas.
_OMITTED_KEYWORDS = ("title", "default")


def _description(field: str) -> dict[str, str]:
    return {"description": _HELP[field]} if field in _HELP else {}
