"""Unusual contents in a project's secret file and `env_file`, against the in-memory backend.

`tests/integration/input/test_settings_files.py` deploys one of each kind to a controller.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests import command_tree
from tests.integration.input.bad_values import CONTENTS, NAMES_WITHOUT_A_VALUE

PROJECT = """\
secrets: {token: {file: token}}
functions:
  a:
    {source: src, isolation: none, secrets: [token], env_file: variables.env,
     env: {B: "${A:-}"}}
"""


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    command_tree.reuse_parser(monkeypatch)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("A", raising=False)
    Path("funker.yaml").write_text(PROJECT)
    Path("src").mkdir()
    Path("src/handler.py").write_text("def handle(): return 1\n")
    Path("variables.env").touch()
    Path("token").write_text("s3cret")


@pytest.mark.parametrize("case", [case for case in CONTENTS if case != "empty"])  # that is refused
def test_a_secret_file_is_stored_unchanged_whatever_it_contains(run_cli, fake_backend, case):
    Path("token").write_bytes(CONTENTS[case])
    code, _, err = run_cli("deploy")
    assert code == 0, err[-300:]
    (secret,) = fake_backend.specs["a"].secrets
    stored = {item.name: item.content for item in fake_backend._contents("secret").values()}
    assert stored == {secret.source: CONTENTS[case]}


@pytest.mark.parametrize("case", NAMES_WITHOUT_A_VALUE)
def test_a_stray_line_of_an_env_file_is_refused_and_not_shown(run_cli, fake_backend, case):
    Path("variables.env").write_bytes(CONTENTS[case])
    code, _, err = run_cli("deploy")
    assert code == 2
    assert "variables.env:1: expected a variable" in err
    assert CONTENTS[case][:20].decode() not in err
    assert "a" not in fake_backend.specs
