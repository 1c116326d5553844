"""Recognizes named arguments in a body that would become the value of one parameter. Pure.

A body that isn't JSON or a matching form goes to the first parameter as a whole. So would arguments
with a misspelt name, broken JSON, or JSON under another content type.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from funker.protocol.messages import JSON
from funker_runtime.codec.arguments import FORM
from funker_runtime.codec.json_body import from_json, is_json

#: Longer bodies are documents, and aren't examined.
MAX_BODY_BYTES = 1024 * 1024
#: A body with more fields is a document, too.
_MAX_FIELDS = 100
#: How similar a misspelt name is at least, as `difflib` measures it. `nmae` for `name` has 0.75.
_MIN_SIMILARITY = 0.75
#: Matches the first key of an object, also if a shell has removed or kept quotes.
_FIRST_KEY = re.compile(rb"""(?:\xef\xbb\xbf)?\s*'?\{\s*\\?["']?([\w-]{1,100})\\?["']?\s*:""")
_NEXT_JSON_LINE = re.compile(rb"\}\r?\n\{")
_FORM_FIELD = re.compile(rb"([\w-]{1,100})=[^\n]*\n?")


def problem_of(body: bytes, body_type: str, names: Collection[str], *, is_binary: bool) -> str:
    """Return why the body can't be the value of one parameter, or "" if it can.

    `names` are the handler's parameters. `is_binary` tells whether it takes bytes or a file.
    """
    if len(body) > MAX_BODY_BYTES:
        return ""
    # `curl -d` labels everything as a form. Any other type, or a file, suggests a document.
    most = any if body_type == FORM and not is_binary else all
    if first_key := _FIRST_KEY.match(body):
        try:
            fields = [*from_json(body)]
        except ValueError as error:
            is_document = _NEXT_JSON_LINE.search(body)
            is_arguments = _is_meant(first_key[1].decode(), names) and not is_document
            return str(error) if is_arguments else ""
        expected_type = JSON
    else:
        matches = [_FORM_FIELD.fullmatch(field) for field in body.split(b"&", _MAX_FIELDS)]
        fields = [match[1].decode() for match in matches if match] if all(matches) else []
        expected_type = FORM
    if not 0 < len(fields) <= _MAX_FIELDS or not most(_is_meant(name, names) for name in fields):
        return ""
    if body_type in (FORM, expected_type) or is_json(body_type):
        unknown = [f"; {name:.100} is unknown" for name in fields if name not in names]
        return f"{next(iter(names))} is missing{''.join(unknown[:3])}"
    return f"the body has named arguments, so its Content-Type must be {expected_type}"


def _is_meant(field: str, names: Collection[str]) -> bool:
    """Whether a field has the name of a parameter, or a misspelling of it."""
    from difflib import get_close_matches

    lowered = [name.lower() for name in names]
    return bool(get_close_matches(field[:100].lower(), lowered, n=1, cutoff=_MIN_SIMILARITY))
