"""Parses URL-encoded forms, and whatever else `curl -d` labels as a form."""

from __future__ import annotations

from typing import Any
from urllib.parse import unquote_plus

from funker.protocol.arguments import form_fields, from_form
from funker_runtime.codec.json_body import from_json
from funker_runtime.codec.parameters import Parameters


def read(body: bytes, parameters: Parameters) -> Any:
    """Return a form's fields as keyword arguments, or the value of JSON mislabelled as a form.

    Returns None if the body is neither or lacks the only required parameter, in which case the
    whole body is one argument. Raises `ValueError` for a malformed form or malformed JSON.
    """
    sole_required = parameters.sole_required
    try:
        text = body.decode("utf-8-sig")
    except UnicodeDecodeError:
        if parameters.takes_positional:
            return None
        raise ValueError("the form isn't UTF-8") from None
    if text.lstrip()[:1] in ("{", "["):  # forms never begin like this
        try:
            value = from_json(body)
        except ValueError:
            if sole_required:
                return None
            raise
        if isinstance(value, dict):
            return None if sole_required and sole_required not in value else value
        first = parameters.plain_types.get(parameters.first)
        return None if first and first.cls in (str, bytes) else value
    names = _names(text)
    if not parameters.takes_positional:
        is_form = True
    elif parameters.first in parameters.stored_files:  # `curl --data-binary` may send any file
        is_form = "=" in text and not names.isdisjoint(parameters.names)
    elif "=" in text:
        is_form = bool(names) and (not sole_required or sole_required in names)
    else:  # a single word may be a flag or plain text
        is_form = bool(names) and names <= {*parameters.names}
    return parameters.from_fields(form_fields(text)) if is_form else None


def flags(body: bytes) -> dict[str, Any]:
    """Return the arguments of a form that has names but no values, such as `verbose`."""
    text = body.decode("utf-8-sig", errors="replace")
    return from_form(text) if "=" not in text and _names(text) else {}


def _names(text: str) -> set[str]:
    """Return the names of a form's fields, or an empty set if the text isn't a form.

    Whitespace in a name rules out a form. Values aren't checked: users often leave them unescaped.
    """
    names = [field.partition("=")[0] for field in text.split("&") if field]
    if not all(names) or any(name.split() != [name] for name in names):
        return set()
    return {unquote_plus(name) for name in names}
