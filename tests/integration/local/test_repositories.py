"""Repositories without a handler serve their page, with no settings from the user."""

import subprocess

import pytest

from funker.backends import dev_discovery
from tests.integration.local.dev_process import FUNKER, dev_processes, request
from tests.ports import free_port

SERVER = "python3 -m http.server --bind 127.0.0.1"


def write(machine, files):
    root = machine.sources / "shop"
    root.mkdir()
    for name, text in {"index.html": "open", **files}.items():
        (root / name).write_text(text)
    return root


def test_dev_runs_a_procfile_as_a_private_app_and_follows_its_changes(machine):
    root = write(machine, {"Procfile": f"web: {SERVER} $PORT\r\n"})
    with dev_processes(machine.environ, machine.sources) as dev:
        server = dev(cwd=root)
        assert (server.call("shop"), request(server.url_of("shop"))[0]) == ("open", 401)
        (state,) = (each.root for each in dev_discovery.running(machine.environ))
        environ = {**machine.environ, "FUNKER_STATE_DIR": state}
        refused = subprocess.run(
            [FUNKER, "deploy"], cwd=root, env=environ, capture_output=True, check=False
        )
        assert (refused.returncode, b"deleted when it ends" in refused.stderr) == (2, True)
        with server.printing("shop is up again"):
            (root / "Procfile").write_text(f"web: {SERVER} -d / $PORT\n")
        assert "Directory listing" in server.call("shop")
        assert server.output.count("shop is an app with a Procfile") == 2


def test_the_server_of_a_dockerfile_runs_from_source(machine):
    port = free_port()
    dockerfile = (
        f"FROM python:3\nRUN false\nENV MODE=a\nEXPOSE {port}\nCMD python3 -m http.server {port} "
        "--bind 0.0.0.0\n"
    )
    root = write(machine, {"Dockerfile": dockerfile})
    machine.up()
    warnings = machine.funker.ok("deploy", cwd=root).stderr
    assert "command `python3 -m http.server $PORT --bind 127.0.0.1`" in warnings
    assert "variables aren't set: MODE" in warnings
    assert machine.backend.deployed()["shop"].port == port


@pytest.mark.parametrize(
    "access", [(), ("--public", "--allow-ip=192.0.2.7"), ("--public", "--login-proxy=sso")]
)
def test_a_restricted_app_that_other_machines_could_reach_is_refused(machine, access):
    root = write(machine, {"Procfile": "web: true && python3 -m http.server --bind $HOST $PORT"})
    machine.funker.ok("init", cwd=root)
    machine.up()

    def deploy(host, *options):
        return machine.funker("deploy", "--reset", "-e", f"HOST={host}", *options, cwd=root)

    refused = deploy("0.0.0.0", *access)
    assert refused.code
    assert "Make it listen on 127.0.0.1" in refused.stderr
    assert not machine.backend.deployed()

    assert deploy("0.0.0.0", "--public").code == 0
    refused = deploy("0.0.0.0", *access)
    assert refused.code
    assert "Make it listen on 127.0.0.1" in refused.stderr
    assert not machine.backend.deployed()["shop"].is_restricted_app

    assert deploy("127.0.0.1", *access).code == 0


def test_dev_starts_a_worker_only_once_the_release_command_has_succeeded(machine):
    marker = machine.sources / "migrated"
    procfile = f"web: {SERVER} $PORT\nworker: test -e {marker} && exec sleep 600\nrelease: "
    root = write(machine, {"Procfile": f"{procfile}sleep 1; touch {marker}"})
    with dev_processes(machine.environ, machine.sources) as dev:
        server = dev(cwd=root)
        server.wait_for("shop-worker is up")
        with server.printing("shop-worker wasn't changed, because shop failed"):
            (root / "Procfile").write_text(f"{procfile}false")
        with server.printing("shop-worker is up again"):
            (root / "Procfile").write_text(f"{procfile}true")
