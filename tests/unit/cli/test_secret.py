"""`funker secret create` with a value where it expects a file."""

from __future__ import annotations

import pytest


@pytest.mark.parametrize(
    "words",
    [
        ["token", "hunter2"],
        ["token", "hunter2" * 100],
        ["token", "hunter2/\udcff"],
        ["token", "my", "hunter2"],
        ["token=hunter2"],
        ["token", "--from-literal=hunter2"],
    ],
)
def test_a_value_on_the_command_line_is_refused_and_not_repeated(run_cli, fake_backend, words):
    code, out, err = run_cli("secret", "create", *words)
    assert (code, out) == (2, "")
    assert "on stdin: printf %s 'VALUE' | " in err
    assert "hunter2" not in err


def test_a_file_that_cannot_be_read_is_named(run_cli, fake_backend, tmp_path):
    assert f"can't read {tmp_path}: " in run_cli("secret", "create", "token", str(tmp_path))[2]
