"""Functions with `--isolation none`, and the replacement of running containers."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient

from funker.backends.swarm.services.service_reader import unix_time
from tests.swarm.conftest import Names

HANDLER = """
import os
from pathlib import Path

{first}
calls = 0

def handle(version=None):
    global calls
    calls += 1
    return {{"calls": calls, "host": os.uname().nodename, "version": {version}}}
"""
#: All units of this resource on the private engine. Only one replica fits.
ALL_UNITS = "made-up=2"


def write(source: Path, *, version: int, first: str = "") -> None:
    source.mkdir(exist_ok=True)
    (source / "handler.py").write_text(HANDLER.format(version=version, first=first))


def call(funker, name: str) -> dict[str, Any]:
    result: dict[str, Any] = json.loads(funker.ok("call", name).stdout)
    return result


def test_without_isolation_one_process_serves_consecutive_calls(
    funker, names: Names, tmp_path: Path
) -> None:
    name = names("stays")
    write(tmp_path / name, version=1)
    funker.ok("deploy", "--isolation", "none", "--replicas", "1", tmp_path / name)
    first, second = call(funker, name), call(funker, name)
    assert (first["calls"], second["calls"]) == (1, 2)
    assert first["host"] == second["host"]


def test_the_old_version_stops_first_if_two_versions_do_not_fit(
    funker, engine: DockerClient, names: Names, tmp_path: Path
) -> None:
    if not any(
        "GenericResources" in node.attrs["Description"]["Resources"] for node in engine.nodes.list()
    ):
        pytest.skip("this engine counts nothing; that of scripts/lab does")
    name = names("counted")
    source = tmp_path / name
    deploy = (
        "deploy", "--isolation", "none", "--replicas", "1", "--generic-resource", ALL_UNITS, source
    )  # fmt: skip
    write(source, version=1)
    funker.ok(*deploy)
    write(source, version=2)
    assert "the old one stops first" in funker.ok(*deploy).stderr
    assert call(funker, name)["version"] == 2
    assert "unchanged" in funker.ok(*deploy).stderr

    write(source, version=3, first="raise ImportError('no luck')")
    failed = funker(*deploy)
    assert "no luck" in failed.stderr
    assert call(funker, name)["version"] == 2


def test_an_idle_container_stays_until_its_replacement_has_loaded(
    funker, engine: DockerClient, names: Names, tmp_path: Path
) -> None:
    name = names("loads")
    write(tmp_path / name, version=1)
    funker.ok("deploy", "--replicas", "1", tmp_path / name)
    write(tmp_path / name, version=2, first="import time; time.sleep(5)")
    funker.ok("deploy", "--replicas", "1", tmp_path / name)
    tasks = sorted(engine.services.get(name).tasks(), key=lambda task: task["CreatedAt"])
    old, new = (unix_time(task["Status"]["Timestamp"]) for task in tasks)
    assert new - unix_time(tasks[1]["CreatedAt"]) > 5, "it counts as running too early"
    assert old > new, "it had ended before"
