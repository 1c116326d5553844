"""The parameters of a function's handler, as a label. Pure.

The deploy reads them from the source, so that a person can call the function from a form, and a
language model as a tool. A new label restarts nothing.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

#: Looks like a user's label: earlier releases keep such labels.
LABEL = "io.funker.parameters"
#: Characters of a docstring, and of the whole label. Longer parameters are left out.
MAX_DOC, MAX_LABEL = 4000, 8192
#: Characters of a docstring that leave room for many parameters.
_SHORT_DOC = 1000
#: Annotations for the body as a file, or as bytes.
FILES = ("BinaryIO", "typing.BinaryIO", "IO[bytes]", "typing.IO[bytes]")
BODIES = ("bytes", *FILES)


class Parameter(NamedTuple):
    name: str
    #: The annotation as written. Empty: none.
    type: str = ""
    #: A JSON value; None also if the default is no such value.
    default: Any = None
    required: bool = True


class Signature(NamedTuple):
    doc: str = ""
    #: None: unknown, as in other languages than Python.
    parameters: tuple[Parameter, ...] | None = None
    #: Whether the only parameter gets the whole body.
    takes_body: bool = False
    # Earlier releases ignore new fields here, but not in a `Parameter`.
    #: JSON schemas of the module's own classes and aliases that annotations name.
    types: Mapping[str, Any] = {}
    #: Whether the handler has `**kwargs`.
    takes_more: bool = False
    #: `on`, `reads` or `off`.
    tool: str = "on"

    @property
    def is_tool(self) -> bool:
        """Whether language models get the function. They can't use one that nobody describes."""
        return self.tool != "off" and bool(self.doc or self.parameters is not None)

    def label(self) -> dict[str, str]:
        """Return the label, or nothing if nothing is known."""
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
        # Without the later fields, the label of an earlier release stays as it is.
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
    except (ValueError, TypeError, AttributeError):  # edited by hand, or by a later release
        return Signature()
