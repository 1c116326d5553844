"""Variable interpolation with the syntax of Docker Compose. Pure.

${NAME}  $NAME      the variable's value, or nothing if it is unset
${NAME:-default}    the default if it is unset or empty; without the colon, only if it is unset
${NAME:?message}    an error if it is unset or empty
${NAME:+text}       the text if it is set and not empty
$$                  a literal `$`
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from funker.spec.parse.values import SpecError

#: Limit on the text that a file's variables and aliases expand to, in characters. Stops exponential
#: growth, as in `B=$A$A`, `C=$B$B` and so on.
MAX_EXPANDED_CHARS = 16 * 1024 * 1024

#: Matches `$$`, `${...}`, `$NAME` or an unclosed `${`, with one group for each.
_EXPRESSION = re.compile(r"\$(?:(\$)|\{([^{}]*(?:\{[^{}]*\}[^{}]*)*)\}|([A-Za-z_]\w*)|(\{))", re.A)
#: Splits the inside of `${NAME:-default}` into name, optional colon, operator and operand.
_VARIABLE = re.compile(r"(\w+)(?:(:?)([-=?+])(.*))?", re.DOTALL | re.A)
#: Matches `$$`, or the start of an expression, whose name it captures.
_REFERENCE = re.compile(r"\$(?:\$|\{?(\w+))", re.A)


def interpolate_variables(
    text: str,
    variables: Mapping[str, str],
    *,
    bare: bool = True,
    missing: Callable[[str], object] = str,
) -> str:
    """Interpolate variables into the text. Raises `SpecError` for an invalid expression.

    If `bare` is false, `$NAME` without braces is left as is. `missing` is called for each unset
    variable.
    """

    def replacement(match: re.Match[str]) -> str:
        escaped_dollar, braced, name, unclosed = match.groups()
        if unclosed and bare:
            raise SpecError(
                match[0], "the closing } is missing", hint="For a literal `${`, write `$${`."
            )
        if unclosed:
            return match[0]
        if escaped_dollar:
            return "$"
        if name:
            return lookup(name) if bare else match[0]
        expression = _VARIABLE.fullmatch(braced)
        if expression is None:
            hint = "Write ${NAME} or ${NAME:-default}."
            raise SpecError(match[0], "unknown expression", hint=hint)
        name, colon, operator, operand = expression.groups()
        if operator is None:
            return lookup(name)
        is_set = bool(variables.get(name)) if colon else name in variables
        if operator == "+":
            return expand(operand) if is_set else ""
        if is_set:
            return variables[name]
        if operator == "?":
            raise SpecError(name, expand(operand) or "it isn't set", hint="Set this variable.")
        return expand(operand)

    def lookup(name: str) -> str:
        if name not in variables:
            missing(name)
        return variables.get(name, "")

    def expand(operand: str) -> str:
        return interpolate_variables(operand, variables, bare=bare, missing=missing)

    expanded_chars = 0

    def counted_replacement(match: re.Match[str]) -> str:
        nonlocal expanded_chars
        value = replacement(match)
        expanded_chars += len(value)
        check_expansion(expanded_chars, field=match[0])
        return value

    return _EXPRESSION.sub(counted_replacement, text)


def variable_names(text: str) -> list[str]:
    """Return the names of the variables that a text refers to, also within defaults."""
    return [name for name in _REFERENCE.findall(text) if name]


def escape_variable(text: str, name: str) -> str:
    """Return a text in which interpolation leaves the references to one variable as they are."""
    return _REFERENCE.sub(lambda match: f"${match[0]}" if match[1] == name else match[0], text)


class ExpansionTooLarge(SpecError):
    """Raised if variables expand to more text than any file of settings needs."""


def check_expansion(chars: int, *, field: str) -> None:
    """Raise `SpecError` if so many characters exceed `MAX_EXPANDED_CHARS`."""
    if chars > MAX_EXPANDED_CHARS:
        problem = f"the file expands to more than {MAX_EXPANDED_CHARS:,} characters"
        raise ExpansionTooLarge(
            field, problem, hint="Look for variables or aliases that repeat each other."
        )
