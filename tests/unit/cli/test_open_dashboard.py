"""`funker open` and the dashboard's host name, against the in-memory backend."""

from __future__ import annotations

import pytest

from funker.backends.errors import NoController
from funker.cli import main
from funker.cli.exit_codes import USAGE
from funker.cli.sign_in import new_key
from funker.protocol.key_permissions import Key
from tests.unit.cli.fake_backend import FakeBackend


def usage_error(capsys: pytest.CaptureFixture[str], *words: str) -> str:
    assert main.run([*words]) == USAGE
    return capsys.readouterr().err


def test_the_dashboard_needs_the_gateway(fake_backend: FakeBackend, capsys) -> None:
    assert "`funker up --http 8080` starts it" in usage_error(capsys, "open")


def test_no_function_shares_the_dashboard_s_host_name(fake_backend: FakeBackend, capsys) -> None:
    fake_backend.address = "127.0.0.1:8080"
    fake_backend.specs["add"] = fake_backend.specs["add"].model_copy(
        update={"http_host": "localhost"}
    )
    assert "the function add has this host name" in usage_error(capsys, "open", "--no-browser")
    assert "add has it" in usage_error(capsys, "up", "--dashboard-host", "LOCALHOST")


def test_only_generated_keys_are_removed_when_they_have_expired(fake_backend: FakeBackend) -> None:
    for name in ("page-editor", "page-ada-1a2b3c"):
        fake_backend.add_key(Key(name, "public", expires=1.0))
    with pytest.raises(NoController):  # this backend can't create the new key
        new_key(fake_backend, "page-", ["*"], 60)
    (remaining,) = fake_backend.keys()
    assert remaining.name == "page-editor"
