"""The `outputSchema` of a tool with a typed result, and the content that it describes. Pure.

Clients fail a call whose structured content is missing, or violates the schema. Protocol versions
before 2026 require an object, so any other result is wrapped as `{"result": …}`, as in FastMCP.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from funker.mcp.portable_schema import resolve
from funker.mcp.schema_repair import repair
from funker.mcp.subschemas import map_subschemas
from funker.protocol.arguments import parse_json
from funker.spec.signature import Signature
from funker.spec.signature_schema import Schema

#: Constraints that a valid result may violate: a placeholder replaces each data URL, and regular
#: expressions differ between languages.
_STRING_CONSTRAINTS = ("pattern", "minLength", "maxLength")
#: The formats on which pydantic and clients agree. A `datetime` without a zone is no `date-time`.
_EXACT_FORMATS = ("date", "uuid", "ipv4", "ipv6")


class ToolOutput(NamedTuple):
    schema: Schema
    is_wrapped: bool
    #: Whether the result is a text, even if that looks like JSON.
    is_text: bool = False

    def structured(self, text: str, *, is_json: bool) -> dict[str, Any]:
        """Return the structured content for a result's text. Raises `ValueError`."""
        value = parse_json(text or "null") if is_json and not self.is_text else text
        if self.is_wrapped:
            return {"result": value}
        if not isinstance(value, dict):
            raise ValueError("it isn't a JSON object")
        return value


def tool_output(signature: Signature) -> ToolOutput | None:
    """Describe a function's result, unless it is unknown, binary or always None."""
    if signature.result_kind == "text":
        return ToolOutput(_wrapped({"type": "string"}), is_wrapped=True, is_text=True)
    if signature.result_kind not in ("json", "items") or not signature.result_schema:
        return None
    root = repair(signature.result_schema).schema
    definitions = {name: _relaxed(schema) for name, schema in root.pop("$defs", {}).items()}
    schema = _relaxed(root)
    resolved = resolve(schema, {"$defs": definitions})
    shared = {"$defs": definitions} if definitions else {}
    if signature.result_kind == "items":
        return ToolOutput(_wrapped({"type": "array", "items": schema}) | shared, is_wrapped=True)
    if resolved.get("type") == "object":
        return ToolOutput(resolved | shared, is_wrapped=False)
    if resolved.get("type") == "null":
        return None
    return ToolOutput(_wrapped(schema) | shared, is_wrapped=True)


def _wrapped(schema: Schema) -> Schema:
    return {"type": "object", "properties": {"result": schema}, "required": ["result"]}


def _relaxed(schema: Schema) -> Schema:
    """Remove the constraints on strings. A format moves to the description."""
    relaxed = map_subschemas(schema, _relaxed)
    for keyword in _STRING_CONSTRAINTS:
        relaxed.pop(keyword, None)
    if "format" in relaxed and relaxed["format"] not in _EXACT_FORMATS:
        sentence = f"Format: {relaxed.pop('format')}."
        relaxed["description"] = f"{relaxed.get('description', '')} {sentence}".strip()
    return relaxed
