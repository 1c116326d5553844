"""The URLs of functions on the local backend."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from funker.backends.errors import ControllerFailed, NoController
from funker.deploy.keys import create_key, remove_key
from tests.command_line import Funker
from tests.integration.local.conftest import Machine, kill
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

ADD = "def handle(x, y): return x + y"


def up_with_http(machine: Machine, http: str) -> list[str]:
    return machine.backend.up({"FUNKER_HTTP": http})


def curl_add(port: int, *options: str) -> bytes:
    url = f"http://127.0.0.1:{port}/function/add"
    curl = ["curl", "-s", url, "-d", '{"x": 1, "y": 2}', *options]
    return subprocess.run(curl, capture_output=True, check=True).stdout


def test_a_function_has_a_url_from_up_until_down(machine: Machine) -> None:
    port, other = free_port(), free_port()
    assert up_with_http(machine, str(port))[1:] == [
        f"functions have URLs: http://127.0.0.1:{port}/function/NAME"
    ]
    machine.deploy(ADD, public=True)
    assert curl_add(port) == b"3"
    assert up_with_http(machine, f"127.0.0.1:{port}") == []
    kill(machine.status()["children"]["gateway"])
    assert curl_add(port) == b"3"  # the request waits for the next gateway
    assert up_with_http(machine, str(other)) == [
        f"functions have URLs: http://127.0.0.1:{other}/function/NAME"
    ]
    assert curl_add(other) == b"3"
    assert up_with_http(machine, "off") == ["functions have no URLs any more"]


def test_a_function_that_isn_t_public_is_called_with_the_token_of_a_key(machine: Machine) -> None:
    port = free_port()
    up_with_http(machine, str(port))
    machine.deploy(ADD)
    assert json.loads(curl_add(port))["error"] == "unauthorized"
    key = create_key(machine.backend, "shop", call=["add"], serve=[])
    assert curl_add(port, "-H", f"Authorization: Bearer {key.token}") == b"3"
    remove_key(machine.backend, "shop")
    refused = curl_add(port, "-H", f"Authorization: Bearer {key.token}")
    assert json.loads(refused)["error"] == "unauthorized"


def test_deploy_and_rollback_return_only_when_the_router_has_the_new_settings(
    machine: Machine,
) -> None:
    port = free_port()
    up_with_http(machine, str(port))
    funker = Funker(machine.environ)
    source = machine.write(ADD, "add")
    funker.ok("deploy", source)
    reconciler = machine.controller()["reconciler"]

    def curl_add_after(*words: str | Path) -> bytes:
        """Run a command while the reconciler is late, and call the function at once."""
        os.kill(reconciler, signal.SIGSTOP)
        resume = threading.Timer(1.5, os.kill, (reconciler, signal.SIGCONT))
        resume.start()
        try:
            funker.ok(*words)
            return curl_add(port)
        finally:
            resume.join()

    assert curl_add_after("deploy", "--public", source) == b"3"
    assert json.loads(curl_add_after("rollback", "add"))["error"] == "unauthorized"


def test_deploy_and_rollback_warn_if_the_router_keeps_the_old_settings(machine: Machine) -> None:
    port = free_port()
    up_with_http(machine, str(port))
    funker = Funker(machine.environ)
    source = machine.write(ADD, "add")
    funker.ok("deploy", "--public", source)
    funker.ok("deploy", "--no-public", source)
    reconciler = machine.controller()["reconciler"]
    warning = "the reconciler isn't responding, so the old settings of add"

    os.kill(reconciler, signal.SIGSTOP)
    try:
        assert warning in funker.ok("rollback", "add").stderr
        assert warning in funker.ok("deploy", "--public", "--retries", "2", source).stderr
        assert b"unauthorized" in curl_add(port)
    finally:
        os.kill(reconciler, signal.SIGCONT)
    until(lambda: curl_add(port) == b"3")


def test_a_404_names_the_reconciler_if_the_router_cannot_learn_of_the_function(
    machine: Machine,
) -> None:
    port = free_port()
    up_with_http(machine, str(port))
    token = create_key(machine.backend, "shop", call=["add"], serve=[]).token
    reconciler = machine.controller()["reconciler"]

    def hint() -> str:
        refused = json.loads(curl_add(port, "-H", f"Authorization: Bearer {token}"))
        assert refused["error"] == "function_not_found"
        return refused["hint"]

    os.kill(reconciler, signal.SIGSTOP)
    try:
        # Until its next report is overdue, the router may respond from the last one.
        until(lambda: hint().startswith("the reconciler isn't responding"))
    finally:
        os.kill(reconciler, signal.SIGCONT)


def test_options_stay_after_down_and_after_a_crash_until_they_are_reset(machine: Machine) -> None:
    port = free_port()
    machine.backend.up({"FUNKER_HTTP": str(port), "FUNKER_REMOTE_DEPLOY": "1"})
    for end in (machine.down, machine.kill_all):
        end()
        machine.backend.up({})
        assert machine.backend.gateway() == f"127.0.0.1:{port}"
        assert machine.status()["remote_deploy"]
    machine.backend.up({"FUNKER_HTTP": "off"}, reset=True)
    assert machine.backend.gateway() == ""
    assert not machine.status()["remote_deploy"]


def test_a_port_that_is_taken_is_an_error_and_leaves_the_urls_alone(machine: Machine) -> None:
    port, taken = free_port(), free_port()
    with socket.create_server(("127.0.0.1", taken)):
        with pytest.raises(ControllerFailed, match="functions have no URLs") as refused:
            up_with_http(machine, str(taken))
        assert f"`funker up --http {taken + 1}`" in refused.value.hint
        machine.deploy(ADD, public=True)
        assert machine.call(x=1, y=2) == 3  # the controller is up without URLs
        up_with_http(machine, str(port))
        with pytest.raises(ControllerFailed, match=f"stay at http://127.0.0.1:{port}"):
            up_with_http(machine, str(taken))
        assert curl_add(port) == b"3"
    assert up_with_http(machine, f"0.0.0.0:{port}") == [  # the gateway may keep its own port
        f"functions have URLs: http://0.0.0.0:{port}/function/NAME"
    ]
    assert curl_add(port) == b"3"


@pytest.mark.parametrize("is_released", [True, False], ids=["released", "never released"])
def test_replicas_keep_running_while_up_waits_for_the_port_of_the_previous_gateway(
    machine: Machine, is_released: bool
) -> None:
    port = free_port()
    up_with_http(machine, str(port))
    machine.deploy("import os\ndef handle(): return os.environ.get('FUNKER_URL', '')", public=True)
    assert curl_add(port)  # the gateway has started
    before = machine.status()
    gateway = before["children"]["gateway"]
    os.kill(gateway, signal.SIGSTOP)  # it keeps the port, as it does during a slow request
    with ThreadPoolExecutor() as threads:
        try:
            kill(before["pid"])
            restart = threads.submit(machine.backend.up, {})
            until(lambda: _is_port_refused(machine), "the next agent to find the port in use")
            first = machine.replicas()[0]
            if not is_released:
                with pytest.raises(ControllerFailed, match="functions have no URLs"):
                    restart.result(WAIT_TIMEOUT_S)
        finally:
            os.kill(gateway, signal.SIGCONT)
    if is_released:
        restart.result()
        assert machine.call() == f"http://127.0.0.1:{port}"
        assert [replica["pid"] for replica in machine.replicas()] == [first["pid"]]
    else:
        until(lambda: machine.call() == "", "a replica without the URL of a foreign port")


def _is_port_refused(machine: Machine) -> bool:
    try:
        return bool(machine.status()["http"]["refused"])
    except NoController:
        return False


def test_requests_and_the_calls_that_functions_make_survive_a_controller_restart(
    machine: Machine,
) -> None:
    port = free_port()
    up_with_http(machine, str(port))
    machine.deploy(ADD)
    machine.deploy(
        """
        import funker, time
        from pathlib import Path

        def handle(file, until):
            Path(file).touch()
            while not Path(until).exists():
                time.sleep(0.01)
            return funker.call("add", x=1, y=2)
        """,
        "outer",
        public=True,
    )
    begun, go_on = machine.sources / "begun", machine.sources / "go on"
    url = f"http://127.0.0.1:{port}/function/outer"
    body = json.dumps({"file": str(begun), "until": str(go_on)})
    with subprocess.Popen(["curl", "-s", url, "-d", body], stdout=subprocess.PIPE) as request:
        until(begun.exists, "the call to run")
        before = machine.status()["pid"]
        machine.backend.up({"FUNKER_REMOTE_DEPLOY": "1"})
        assert machine.status()["pid"] != before
        go_on.touch()
        assert request.communicate(timeout=WAIT_TIMEOUT_S)[0] == b"3"
