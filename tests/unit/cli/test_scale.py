"""`funker scale`."""

from __future__ import annotations

import pytest

from funker.cli.commands.scaling import scale
from funker.cli.exit_codes import UsageError


@pytest.mark.parametrize(
    ("words", "wanted"),
    [
        (["add=3"], [("add", 3)]),
        (["add=3", "echo=0"], [("add", 3), ("echo", 0)]),
        (["add", "3"], [("add", 3)]),
    ],
)
def test_scale_takes_pairs_or_one_name_and_its_number(words, wanted):
    assert scale.parse_counts(words) == wanted


@pytest.mark.parametrize("words", [["add", "3", "echo"], ["add=3", "echo"], ["=3"], ["add="]])
def test_scale_refuses_anything_else(words):
    with pytest.raises(UsageError):
        scale.parse_counts(words)


def test_scale_changes_all_or_nothing(run_cli, fake_backend):
    code, out, err = run_cli("scale", "add=3", "echo=0")
    assert (code, out) == (0, "add\necho\n")
    assert "add scaled to 3 replicas\n" in err
    assert "echo scaled to 0 replicas\n" in err
    assert [function.wanted for function in fake_backend.functions()] == [3, 0]
    code, out, err = run_cli("scale", "add=1", "eco=1")
    assert (code, out) == (127, "")
    assert err.splitlines()[1] == "hint: Did you mean echo?"
    assert fake_backend.find("add").wanted == 3
    assert run_cli("scale", "add", "1")[0] == 0
    assert fake_backend.find("add").wanted == 1
