"""Variable interpolation in configuration files."""

from __future__ import annotations

import pytest

from funker.spec import SpecError
from funker.spec.parse.interpolation import interpolate_variables


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("${REG}/a:${TAG:-latest}", "here/a:latest"),
        ("${TAG-${REG:-x}}", "here"),
        ("${EMPTY-x}${EMPTY:-y}", "y"),
        ("${REG:+set}${EMPTY:+set}", "set"),
        ("${TAG}.", "."),
        ("$REG/$TAG.", "here/."),
        ("$${REG} pa$$word", "${REG} pa$word"),
        ("5 $ or $5", "5 $ or $5"),
    ],
)
def test_variables_are_filled_in(text: str, expected: str) -> None:
    assert interpolate_variables(text, {"REG": "here", "EMPTY": ""}) == expected


def test_without_bare_names_only_braced_variables_are_replaced() -> None:
    assert interpolate_variables("$REG ${REG}", {"REG": "here"}, bare=False) == "$REG here"


def test_missing_variables_are_reported_and_invalid_expressions_are_errors() -> None:
    missing: list[str] = []
    assert interpolate_variables("${A}$B${C:-}", {}, missing=missing.append) == ""
    assert missing == ["A", "B"]
    with pytest.raises(SpecError, match="TOKEN: ask the operator"):
        interpolate_variables("${TOKEN:?ask the operator}", {})
    with pytest.raises(SpecError, match=r"\$\{REG/a/b\}"):
        interpolate_variables("${REG/a/b}", {})
    with pytest.raises(SpecError, match="the closing } is missing"):
        interpolate_variables("a ${REG b", {})
