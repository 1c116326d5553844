"""The process definitions of the local controller. The tests start no processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker import packaged
from funker.backends.local.install.controller_process import controller_processes
from funker.backends.local.state import StateDirectory


def test_the_processes_are_the_services_of_compose_yaml(tmp_path: Path) -> None:
    processes = controller_processes(StateDirectory(tmp_path), {})
    assert [(process.name, process._module) for process in processes] == [
        ("router", "funker.router"),
        ("reconciler", "funker.reconciler"),
        ("jobs", "funker.jobs"),
        ("gateway", "funker.gateway"),
    ]


def test_another_service_becomes_another_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    more = "  mail: {entrypoint: [python3, -m, funker.mail], deploy: {}}\n\nnetworks:\n"
    text = packaged.text("compose.yaml").replace("\nnetworks:\n", more, 1)
    monkeypatch.setattr(packaged, "text", lambda _: text)
    *_, last = controller_processes(StateDirectory(tmp_path), {})
    assert (last.name, last._module) == ("mail", "funker.mail")


def test_processes_ignore_the_users_own_variables_for_calls(tmp_path: Path) -> None:
    shell = {"PATH": "/bin", "FUNKER_ROUTER": "elsewhere:1", "FUNKER_LOG": "json"}
    state = StateDirectory(tmp_path)
    router, reconciler, *_ = (
        process._environment for process in controller_processes(state, shell)
    )
    assert (router["PATH"], router["FUNKER_LOG"]) == ("/bin", "json")
    assert router["FUNKER_ROUTER"] == router["FUNKER_LISTEN"] == state.router_endpoint
    assert "FUNKER_LISTEN" not in reconciler
