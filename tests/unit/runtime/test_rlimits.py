"""The syntax of FUNKER_ULIMITS."""

from __future__ import annotations

import pytest

from funker_runtime import rlimits


def test_limits_are_read() -> None:
    assert rlimits.parse("") == {}
    assert rlimits.parse("as=268435456, cpu=10,nofile=64,") == {
        "as": 268435456,
        "cpu": 10,
        "nofile": 64,
    }


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("memory=1", "expected NAME=NUMBER with a NAME of as, cpu, fsize, nofile, nproc"),
        ("cpu", "got 'cpu'"),
        ("cpu=1.5", "cpu: expected a positive whole number, got '1.5'"),
        ("cpu=0", "got '0'"),
        ("cpu=-1", "got '-1'"),
        ("as=9223372036854775808", "got '9223372036854775808'"),
        ("as=²", "got '²'"),
    ],
)
def test_the_error_for_an_unknown_limit_names_it(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match="expected") as refused:
        rlimits.parse(text)
    assert reason in str(refused.value)
