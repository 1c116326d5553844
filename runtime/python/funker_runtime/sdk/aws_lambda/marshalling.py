"""Serializes a Python handler's result as Lambda's runtime does. Pure."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, NoReturn

from funker.protocol.messages import JSON
from funker.protocol.response import Response
from funker.util.json_values import to_json_value
from funker_runtime.codec.errors import permanent
from funker_runtime.sdk.http import is_from_gateway


class _JsonResult(Response):
    """A result that is already serialized."""

    def encoded(self, encode: Any) -> tuple[dict[str, Any], Any]:  # noqa: ARG002
        return {"content_type": JSON}, self.body


def marshal(result: Any, call: Mapping[str, Any]) -> Any:
    """Return the result as JSON. Bytes and values without a JSON form are left to `encode`.

    Raises `ValueError` for NaN and infinities, except for an HTTP client: they aren't valid JSON,
    so the job service couldn't pass them on.
    """
    if isinstance(result, bytes | bytearray):
        return result
    try:
        text = _to_json(result)
    except (TypeError, ValueError, RecursionError):
        return result
    if ("job" in call or not is_from_gateway(call)) and ("NaN" in text or "Infinity" in text):
        json.loads(text, parse_constant=_refuse)
    return _JsonResult(text.encode())


def _refuse(constant: str) -> NoReturn:
    raise permanent(ValueError(f"the result can't be sent: {constant} isn't valid JSON"))


def _to_json(value: Any) -> str:
    if isinstance(value, str | int | float | None):
        return json.dumps(value)  # allows NaN
    if isinstance(value, Decimal):  # DynamoDB's numbers
        return "NaN" if value.is_nan() else str(value)
    if isinstance(value, bytes):
        with contextlib.suppress(UnicodeDecodeError):
            return json.dumps(value.decode())
    if isinstance(value, tuple) and hasattr(value, "_asdict"):
        value = value._asdict()
    if isinstance(value, Mapping):
        members = (f"{_to_key(key)}:{_to_json(item)}" for key, item in value.items())
        return f"{{{','.join(members)}}}"
    if isinstance(value, list | tuple):
        return f"[{','.join(map(_to_json, value))}]"
    return _to_json(to_json_value(value))  # Lambda refuses these, such as dates


def _to_key(key: Any) -> str:
    text = _to_json(key)
    if text.startswith(("[", "{")):
        raise TypeError(f"a {type(key).__name__} can't be the key of a JSON object")
    return text if text.startswith('"') else f'"{text}"'
