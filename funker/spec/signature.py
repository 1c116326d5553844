"""The signature of a function's handler, stored as a service label. Pure.

A deploy extracts the signature from the source. It is used to generate call forms and MCP tool
definitions. Changing the label restarts no replicas.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

#: Outside the reserved `funker.` prefix, so earlier releases preserve it as a user label.
LABEL = "io.funker.parameters"
#: Characters of a docstring, and of the whole label. Longer parameters are left out.
MAX_DOC, MAX_LABEL = 4000, 8192
#: Characters of a docstring that leave room for many parameters.
_SHORT_DOC = 1000
#: Annotations with which a handler receives the body as a file object.
FILES = ("BinaryIO", "typing.BinaryIO", "IO[bytes]", "typing.IO[bytes]")
#: Annotations with which a handler receives the raw body, as bytes or a file object.
BODIES = ("bytes", *FILES)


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
    # New fields are safe here. In `Parameter`, earlier releases would reject them.
    #: JSON schemas of the classes and aliases from the handler's module that annotations refer to.
    types: Mapping[str, Any] = {}
    #: Whether the handler has `**kwargs`.
    takes_more: bool = False
    #: `on`, `reads` or `off`.
    tool: str = "on"

    @property
    def is_tool(self) -> bool:
        """Whether to expose the function as an MCP tool. Requires a docstring or parameters."""
        return self.tool != "off" and bool(self.doc or self.parameters is not None)

    def label(self) -> dict[str, str]:
        """Return the signature as a label, shortened to fit, or {} if the signature is empty."""
        if not self.doc and self.parameters is None:
            return {}
        known, short = (self._replace(doc=self.doc[:most]) for most in (MAX_DOC, _SHORT_DOC))
        plain = short._replace(types={})
        for each in (known, short, plain, plain._replace(parameters=None)):
            if len(text := json.dumps(each.to_json(), separators=(",", ":"))) <= MAX_LABEL:
                return {LABEL: text}
        return {}

    def to_json(self) -> dict[str, Any]:
        parameters = self.parameters
        described = None if parameters is None else [each._asdict() for each in parameters]
        # Omit newer fields at their defaults, so a label from an earlier release is unchanged.
        usual = {name: self._field_defaults[name] for name in ("types", "takes_more", "tool")}
        fields = {
            n: each for n, each in self._asdict().items() if n not in usual or usual[n] != each
        }
        return {**fields, "parameters": described}


def read(labels: Mapping[str, str]) -> Signature:
    try:
        fields = json.loads(labels.get(LABEL, "{}"))
        parameters = fields.get("parameters")
        return Signature(
            str(fields.get("doc", "")),
            None if parameters is None else tuple(Parameter(**each) for each in parameters),
            bool(fields.get("takes_body")),
            {name: dict(each) for name, each in fields.get("types", {}).items()},
            bool(fields.get("takes_more")),
            str(fields.get("tool", "on")),
        )
    except (ValueError, TypeError, AttributeError):  # edited by hand, or from a later release
        return Signature()
