"""The signature of a function's handler, stored as a service label. Pure.

A deploy extracts the signature from the source. It is used to generate call forms and MCP tool
definitions. Changing the label restarts no replicas.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

#: Holds a `Signature` as JSON.
LABEL = "io.funker.parameters"
#: Longer docstrings are truncated.
MAX_DOC_CHARS = 4000
#: To fit, a label loses most of its docstring first, then its result, then its types, and then its
#: parameters.
MAX_LABEL_CHARS = 8192
#: Lengths to which the docstring is truncated if the label is too long. The second is for scripts
#: of which JSON needs up to 12 characters for each.
_SHORT_DOC_CHARS = (1000, 200)
#: The deepest nesting of JSON that is published. Some clients' parsers stop at 128 levels.
_MAX_JSON_DEPTH = 64
#: Annotations with which a handler receives the body as a file object.
FILE_ANNOTATIONS = ("BinaryIO", "typing.BinaryIO", "IO[bytes]", "typing.IO[bytes]")
#: Annotations with which a handler receives the raw body, as bytes or a file object.
BODY_ANNOTATIONS = ("bytes", *FILE_ANNOTATIONS)


class Parameter(NamedTuple):
    name: str
    #: The source text of the annotation. Empty if there is none.
    type: str = ""
    #: The default as a JSON value. None if there is no default, or it isn't a JSON literal.
    default: Any = None
    required: bool = True


class Signature(NamedTuple):
    doc: str = ""
    #: None if unknown, as for languages other than Python.
    parameters: tuple[Parameter, ...] | None = None
    #: Whether the handler's only parameter receives the entire body.
    takes_body: bool = False
    #: JSON schemas of the classes and aliases from the handler's module that annotations refer to.
    types: Mapping[str, Any] = {}
    #: Whether the handler has `**kwargs`.
    takes_more: bool = False
    #: `on`, `reads` or `off`.
    tool: str = "on"
    #: Whether the handler has `@funker.typed`, and so validates and converts its own arguments.
    is_typed: bool = False
    #: The JSON schema of a typed handler's arguments, as pydantic generates it during a deploy: an
    #: object schema, with `$defs` for models. Empty if unknown; `parameters` then has to do.
    schema: Mapping[str, Any] = {}
    #: What a handler with `@funker.typed` returns: `json`, `text`, `bytes`, or `items`
    #: for a stream of JSON values. Empty if unknown.
    result_kind: str = ""
    #: The JSON schema of a `json` result, or of one of its `items`, with `$defs` of its own.
    result_schema: Mapping[str, Any] = {}

    @property
    def is_tool(self) -> bool:
        """Whether to expose the function as an MCP tool. Requires a docstring or parameters."""
        return self.tool != "off" and bool(self.doc or self.parameters is not None)

    def label(self) -> dict[str, str]:
        """Return the signature as a label, shortened to fit, or {} if the signature is empty."""
        if not self.doc and self.parameters is None:
            return {}
        full = self._replace(doc=self.doc[:MAX_DOC_CHARS])
        short, shorter = (self._replace(doc=self.doc[:chars]) for chars in _SHORT_DOC_CHARS)
        no_result = shorter._replace(result_schema={})
        untyped = no_result._replace(types={}, schema={})
        only_doc = untyped._replace(parameters=None)  # always fits
        texts = (
            json.dumps(strict_json(candidate.to_json()), separators=(",", ":"))
            for candidate in (full, short, shorter, no_result, untyped, only_doc)
        )
        return {LABEL: next(text for text in texts if len(text) <= MAX_LABEL_CHARS)}

    def to_json(self) -> dict[str, Any]:
        parameters = self.parameters
        serialized = (
            None if parameters is None else [parameter._asdict() for parameter in parameters]
        )
        # Labels have a size limit, so the optional fields are omitted at their defaults.
        optional_fields = self._fields[self._fields.index("types") :]
        defaults = {name: self._field_defaults[name] for name in optional_fields}
        fields = {
            name: value
            for name, value in self._asdict().items()
            if name not in defaults or defaults[name] != value
        }
        return {**fields, "parameters": serialized}


def strict_json(value: Any, depth: int = 0) -> Any:
    """Return a JSON value that every parser accepts.

    `?` replaces an unpaired surrogate. None replaces NaN, a number beyond the range of floats, and
    whatever is nested too deeply.
    """
    if isinstance(value, str):
        return value.encode(errors="replace").decode()
    if isinstance(value, int | float):
        return value if abs(value) <= sys.float_info.max else None
    if depth >= _MAX_JSON_DEPTH:
        return None
    if isinstance(value, Mapping):
        return {strict_json(key): strict_json(item, depth + 1) for key, item in value.items()}
    return [strict_json(item, depth + 1) for item in value] if isinstance(value, list) else value


def _parameter(name: object, type: object = "", **fields: Any) -> Parameter:
    return Parameter(str(name), str(type), **fields)


def read(labels: Mapping[str, str]) -> Signature:
    try:
        fields = strict_json(json.loads(labels.get(LABEL, "{}")))
        parameters = fields.get("parameters")
        return Signature(
            str(fields.get("doc", "")),
            None
            if parameters is None
            else tuple(_parameter(**parameter) for parameter in parameters),
            bool(fields.get("takes_body")),
            {name: dict(schema) for name, schema in fields.get("types", {}).items()},
            bool(fields.get("takes_more")),
            str(fields.get("tool", "on")),
            bool(fields.get("is_typed")),
            dict(fields.get("schema", {})),
            str(fields.get("result_kind", "")),
            dict(fields.get("result_schema", {})),
        )
    except ValueError, TypeError, AttributeError, RecursionError:
        # The label was edited by hand, or is from a later release.
        return Signature()
