"""Interpolates a stack file's variables, and marks where an unset one was. Pure.

The file may be deployed with other variables than those that are set now. So an unset variable
stands for an unknown value, and each field chooses a harmless one.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Mapping

from funker.spec.parse.interpolation import interpolate_variables
from funker.spec.parse.values import SpecError

#: A private-use character, which encloses the name of an unset variable.
_MARK = "\ue000"
_MARKED = re.compile(rf"{_MARK}\w+{_MARK}")
#: Matches the start of a password hash whose dollar signs weren't doubled.
_has_bare_hash = re.compile(r"(?<!\$)\$(?:apr1|2[abxy]?|[156y]|argon2\w*)\$").search


class StackVariables:
    def __init__(self, environ: Mapping[str, str]) -> None:
        self.environ = environ
        #: The names of the unset variables without a default.
        self.unset: set[str] = set()
        #: The texts with a `$` that is probably part of a password. Their names aren't in `unset`.
        self.unescaped: set[str] = set()

    def interpolate(self, text: str) -> str:
        """Return the text with its variables replaced. Never fails."""
        marks: dict[str, str] = {}
        while True:
            missing: list[str] = []
            variables = ChainMap[str, str](marks, self.environ)  # type: ignore[arg-type]  # only read
            try:
                result = interpolate_variables(text, variables, missing=missing.append)
            except SpecError as error:
                # For `${NAME?message}`, the field is the name.
                if error.field in marks or not re.fullmatch(r"\w+", error.field):
                    self.unescaped.add(text)
                    return _marked("INVALID")
                missing.append(error.field)
            if not missing:
                return result
            for name in missing:
                is_variable = _is_meant_as_variable(name, text)
                marks[name] = _marked(name if is_variable else "UNSET")
                if is_variable:
                    self.unset.add(name)
                else:
                    self.unescaped.add(text)


def is_unknown(text: str) -> bool:
    """Whether the whole text is an unset variable, or an expression of a template engine."""
    return bool(_MARKED.fullmatch(text) or re.fullmatch(r"\{\{[^{}]*\}\}", text))


def with_names(text: str) -> str:
    """Replace each unset variable with its name."""
    return text.replace(_MARK, "")


def without_unset(text: str) -> str:
    return _MARKED.sub("", text)


def _marked(name: str) -> str:
    return f"{_MARK}{name}{_MARK}"


def _is_meant_as_variable(name: str, text: str) -> bool:
    if f"${{{name}" in text:
        return True
    starts_word = re.search(rf"(?<!\w)\${name}", text)
    return name.isupper() and bool(starts_word) and not _has_bare_hash(text)
