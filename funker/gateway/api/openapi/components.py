"""Moves the `$defs` of functions' schemas to the document's named schemas. Pure.

Equal models share a name, even across functions. Different models never do.
"""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Iterable, Iterator, Mapping

from funker.mcp.schema_repair import is_valid_pattern
from funker.mcp.subschemas import map_subschemas
from funker.mcp.validation import is_valid
from funker.spec.signature_schema import UNLISTED, Schema

#: The prefix of a `$ref` to a named schema.
REFERENCE = "#/components/schemas/"
_BYTES_IN_JSON = "Text, or bytes as a data URL: data:image/png;base64,…"


class Components:
    def __init__(self, reserved: Iterable[str]) -> None:
        self.schemas: dict[str, Schema] = {}
        self._taken = {*map(_comparable, reserved)}
        #: The name of each model, by its definition and those that it refers to.
        self._names: dict[str, str] = {}

    def add(
        self, schema: Schema, definitions: Mapping[str, Schema], *, function: str, suffix: str = ""
    ) -> Schema:
        """Add the models that a schema uses, and return it with references to them.

        A model whose name is taken gets `suffix`, or else the function's name in front.
        """
        used = _closure(schema, definitions)
        identities = {
            name: json.dumps([name, definition, _closure(definition, definitions)], sort_keys=True)
            for name, definition in used.items()
        }
        names = {
            name: self._names.get(identity) or self._free_name(name, function, suffix)
            for name, identity in identities.items()
        }
        added = {
            names[name]: {**_converted(definition, names, used), "title": names[name]}
            for name, definition in used.items()
        }
        self.schemas |= added
        self._names |= {identity: names[name] for name, identity in identities.items()}
        return _converted(schema, names, used)

    def _free_name(self, name: str, function: str, suffix: str) -> str:
        name = re.sub(r"[^\w.-]", "_", name, flags=re.ASCII)
        qualified = "".join(word.capitalize() for word in re.split(r"[\W_]", function)) + name
        candidates = itertools.chain(
            (name, name + suffix, qualified, qualified + suffix),
            (f"{qualified}{number}" for number in itertools.count(2)),
        )
        free = next(name for name in candidates if _comparable(name) not in self._taken)
        self._taken.add(_comparable(free))
        return free


def _comparable(name: str) -> str:
    """Return what is left of a name when generators have made a class or file name of it."""
    return "".join(filter(str.isalnum, name.lower()))


def _closure(schema: Schema, definitions: Mapping[str, Schema]) -> dict[str, Schema]:
    """Return the definitions that a schema refers to, directly or not."""
    found: dict[str, Schema] = {}
    pending = [schema]
    while pending:
        for name in _references(pending.pop()):
            if name not in found:
                found[name] = definitions[name]
                pending.append(found[name])
    return found


def _references(schema: Schema) -> Iterator[str]:
    if "$ref" in schema:
        yield _name_in(schema["$ref"])
    children: list[Schema] = []
    map_subschemas(schema, children.append)
    for child in children:
        yield from _references(child)


def _name_in(reference: str) -> str:
    return reference.rpartition("/")[2]


def _converted(
    schema: Schema, names: Mapping[str, str], definitions: Mapping[str, Schema]
) -> Schema:
    """Return a schema for JSON bodies, in a form that generators support."""
    converted = map_subschemas(schema, lambda child: _converted(child, names, definitions))
    for keyword in ("$defs", "title", UNLISTED):  # generators would name a class after the title
        converted.pop(keyword, None)
    if "$ref" in schema:
        converted["$ref"] = REFERENCE + names[_name_in(schema["$ref"])]
    if mapping := schema.get("discriminator", {}).get("mapping"):
        del converted["discriminator"]
        # A nested union is no reference.
        if all(
            isinstance(target, str) and _name_in(target) in names for target in mapping.values()
        ):
            targets = {tag: REFERENCE + names[_name_in(to)] for tag, to in mapping.items()}
            converted["discriminator"] = {**schema["discriminator"], "mapping": targets}
    if schema.get("format") == "binary":  # that would mean a file, which JSON can't hold
        del converted["format"]
        converted["description"] = f"{schema.get('description', '')} {_BYTES_IN_JSON}".strip()
    if len(types := {type(value): None for value in schema.get("enum", ())}) > 1:
        values = converted.pop("enum")  # an enum of a generated client has one type
        converted["anyOf"] = [{"enum": [v for v in values if type(v) is kind]} for kind in types]
    if schema.get("type") == "array" and "prefixItems" not in schema:
        converted.setdefault("items", {})
    if not is_valid_pattern(schema.get("pattern", "")):
        sentence = f"Matches {converted.pop('pattern')}"
        converted["description"] = f"{converted.get('description', '')} {sentence}".strip()
    default = schema.get("default")
    # A client would send an object, array or null, so a handler couldn't tell that it was omitted.
    # Validators reject a document with a default that its schema doesn't allow.
    is_omitted = isinstance(default, dict | list | None)
    if is_omitted or not is_valid(default, {**schema, "$defs": definitions}):
        converted.pop("default", None)
    return converted
