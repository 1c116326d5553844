"""Detecting web server images and adding the runtime to them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from funker.images.dockerfiles import replica_user
from funker.images.dockerfiles.runtime_dockerfile import (
    RELOCATABLE_ENTRYPOINT,
    RELOCATABLE_PYTHON,
    plan_runtime,
)
from funker.images.plan import LABEL_RUNTIME
from funker.images.web_image import (
    implied_port,
    plan_directory,
    plan_image,
    server_lines,
    startup_options,
)

CONFIG = {"Entrypoint": None, "Cmd": ["fwatchdog"], "User": "app", "Labels": None}
OURS = {"Labels": {LABEL_RUNTIME: "1"}}
WATCHDOG = ["ENV FUNKER_SERVER_PORT=8080"]


@pytest.mark.parametrize(
    ("config", "port", "expected"),
    [
        ({"Cmd": ["fwatchdog"]}, None, WATCHDOG),
        ({"Entrypoint": ["/usr/bin/fwatchdog"], "Cmd": None}, None, WATCHDOG),
        ({"Cmd": ["python3", "fwatchdog.py"]}, None, []),
        ({}, None, []),
        ({"Cmd": ["fwatchdog"], **OURS}, None, []),
        (OURS, 3000, []),
        ({"Cmd": ["x"]}, 80, ["ENV FUNKER_SERVER_PORT=80 PORT=80 FUNKER_ISOLATION=none"]),
    ],
)
def test_a_server_is_known_by_its_port_or_by_the_watchdog_s_name(
    config: dict[str, Any], port: int | None, expected: list[str]
) -> None:
    assert server_lines(config, port) == expected


@pytest.mark.parametrize(
    ("config", "port", "expected"),
    [
        ({}, None, ["--port PORT"]),
        ({"ExposedPorts": {"80/tcp": {}, "53/udp": {}}}, None, ["--port 80"]),
        ({"ExposedPorts": {"80/tcp": {}}}, 80, ["--user root"]),
        ({"ExposedPorts": {"80/tcp": {}}, "User": "app"}, 3000, ["--port 80"]),
        ({"ExposedPorts": {"80/tcp": {}}, "User": "app"}, 80, []),
        ({"ExposedPorts": {"80/tcp": {}}, **OURS}, None, []),
    ],
)
def test_missing_options_are_derived_from_the_image_s_config(
    config: dict[str, Any], port: int | None, expected: list[str]
) -> None:
    assert [*startup_options(config, port)] == expected


def planned(script: str = "", image: str = "sha256:1", **config):
    runtime = plan_runtime(base_id="sha256:aa", platform="linux/amd64", runtime={"a.py": b""})
    directory = plan_directory(runtime, {"a.py": script.encode()})
    original = {"Id": image, "Config": {**CONFIG, **config}}
    return plan_image("greet", original, directory, ["ENV PORT=80"]), directory


def test_the_runtime_starts_the_original_command() -> None:
    plan, directory = planned(Entrypoint=["/init"], StopSignal="SIGQUIT")
    assert plan.tag.startswith("funker/greet:")
    assert plan.dockerfile.splitlines() == [
        "FROM sha256:1",
        f"COPY --from={directory.tag} /opt/funker /opt/funker",
        "ENV PORT=80",
        "ENV FUNKER_STOP_SIGNAL=SIGQUIT",
        "USER app",
        "STOPSIGNAL SIGTERM",
        "HEALTHCHECK NONE",
        f"ENTRYPOINT {json.dumps([*RELOCATABLE_ENTRYPOINT, '/init'])}",
        'CMD ["fwatchdog"]',
    ]


def commands_of(**config):
    """Return the ENTRYPOINT and CMD of the image that is planned for this configuration."""
    lines = planned(**config)[0].dockerfile.splitlines()[-2:]
    return [json.loads(line.partition(" ")[2]) for line in lines]


SHELL = ["/bin/sh", "-c", "setup && serve"]


@pytest.mark.parametrize(
    ("entrypoint", "cmd", "expected"),
    [
        (["/init", "-v"], ["serve"], ["/init", "-v"]),
        (["/init"], SHELL, ["/init"]),
        (SHELL, None, SHELL),
        (["/usr/bin/fwatchdog"], [], ["/usr/bin/fwatchdog"]),
        (None, ["fwatchdog"], []),
        ([], SHELL, []),
        ([""], ["serve"], []),
        (["/opt/funker/their-own"], None, ["/opt/funker/their-own"]),
    ],
)
def test_entrypoint_and_cmd_stay_apart_in_a_build_and_a_rebuild(entrypoint, cmd, expected):
    built = commands_of(Entrypoint=entrypoint, Cmd=cmd)
    assert built == [[*RELOCATABLE_ENTRYPOINT, *expected], cmd or []]
    assert commands_of(Entrypoint=built[0], Cmd=built[1], **OURS) == built


@pytest.mark.parametrize("runtime", [RELOCATABLE_ENTRYPOINT, ["/opt/funker/tini", "--", "ld.so"]])
def test_a_rebuild_keeps_the_complete_command_of_an_earlier_release_in_cmd(runtime):
    rebuilt = commands_of(Entrypoint=runtime, Cmd=["/init", "serve"], **OURS)
    assert rebuilt == [RELOCATABLE_ENTRYPOINT, ["/init", "serve"]]


def test_an_unprivileged_user_replaces_root() -> None:
    lines = planned(User="root")[0].dockerfile.splitlines()
    added = json.dumps([*RELOCATABLE_PYTHON, "/opt/funker/replica_user.py", "10001"])
    assert lines[3:5] == [f"RUN {added}", "USER 10001:10001"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (None, "funker:x:7:7:funker:/tmp:/usr/sbin/nologin\n"),
        ("root:x:0:0::/:/sh", "root:x:0:0::/:/sh\nfunker:x:7:7:funker:/tmp:/usr/sbin/nologin\n"),
        ("app:x:7:7::/app:/sh\n", "app:x:7:7::/app:/sh\n"),
    ],
)
def test_the_user_has_a_name_in_every_image(tmp_path: Path, before: str | None, after: str) -> None:
    table = tmp_path / "etc" / "passwd"
    if before is not None:
        table.parent.mkdir()
        table.write_text(before)
    replica_user.main(tmp_path, "7")
    assert table.read_text() == after
    assert (tmp_path / "tmp").stat().st_mode & 0o7777 == 0o1777


def test_the_image_s_name_depends_on_all_its_inputs() -> None:
    plans = [planned(), planned("script"), planned(image="sha256:2"), planned(Cmd=["x"])]
    assert len({plan.tag for plan, _ in plans}) == len(plans)


@pytest.mark.parametrize(
    ("ports", "config", "expected"),
    [
        ("80/tcp", {}, 80),
        ("80 53/udp", {}, 80),
        ("", {}, None),
        ("80/tcp 443/tcp", {}, None),
        ("80/tcp", OURS, None),
        ("8000/tcp", {"Cmd": ["fwatchdog"]}, None),
        ("5570/tcp", {}, None),
        ("9000/tcp", {"Cmd": ["python3", "-m", "funker_runtime"]}, None),
        ("9000/tcp", {"Env": ["FUNKER_HANDLER=a:b"]}, None),
    ],
)
def test_the_exposed_port_is_only_used_if_the_image_needs_a_port(ports, config, expected):
    exposed = {port: {} for port in ports.split()}
    assert implied_port({"Cmd": ["serve"], "ExposedPorts": exposed, **config}) == expected
