"""Reading the router's settings from environment variables."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.protocol.errors import FunkerError
from funker.protocol.key_files import make_keys
from funker.router.core.state.queue import Limits
from funker.router.settings import settings

INSECURE = {"FUNKER_INSECURE": "1"}


def test_without_variables_all_settings_have_defaults() -> None:
    chosen = settings(INSECURE)
    assert (chosen.listen, chosen.control) == ("tcp://*:5571", "tcp://*:5572")
    assert (chosen.keys, chosen.limits) == (None, Limits())
    assert chosen.limits.body == 256 << 20


def test_each_setting_has_a_variable(tmp_path: Path) -> None:
    file = tmp_path / "key"
    file.write_text(make_keys()[0])
    environ = {
        "FUNKER_LISTEN": "ipc:///a",
        "FUNKER_CONTROL": "ipc:///b",
        "FUNKER_ROUTER_KEY_FILE": str(file),
        "FUNKER_MAX_BODY": "1000",
        "FUNKER_QUEUE_LIMIT": "10",
        "FUNKER_QUEUE_BYTES": "5000",
    }
    chosen = settings(environ)
    assert chosen.keys is not None
    assert chosen[:2] == ("ipc:///a", "ipc:///b")
    assert chosen.limits == Limits()._replace(queue=10, queued_bytes=5000, body=1000)


@pytest.mark.parametrize("value", ["-1", "0", "16m", "1.5", "\N{SUPERSCRIPT TWO}"])
@pytest.mark.parametrize("name", ["FUNKER_MAX_BODY", "FUNKER_QUEUE_LIMIT", "FUNKER_QUEUE_BYTES"])
def test_invalid_numbers_are_refused(name: str, value: str) -> None:
    with pytest.raises(FunkerError, match=f"{name}: expected a number above 0"):
        settings({**INSECURE, name: value})


def test_the_router_refuses_to_start_without_keys(tmp_path: Path) -> None:
    with pytest.raises(FunkerError, match="no router key") as caught:
        settings({"FUNKER_ROUTER_KEY_FILE": str(tmp_path / "none")})
    assert "funker up" in caught.value.hint


@pytest.mark.parametrize("value", ["funker-anchor", ":5573", "funker-anchor:", "funker-anchor:0"])
def test_anchors_without_a_host_or_a_port_are_refused(value: str) -> None:
    with pytest.raises(FunkerError, match="FUNKER_ANCHORS: expected HOST:PORT, got"):
        settings({**INSECURE, "FUNKER_ANCHORS": value})
    assert settings({**INSECURE, "FUNKER_ANCHORS": "funker-anchor:5573"}).anchors
