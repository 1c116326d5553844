"""The CLI connects to a router by address and key, without Docker."""

from __future__ import annotations

import json
import signal
import subprocess
import sys

import pytest
import zmq

from funker.protocol.key_files import client_keys, enable_curve
from funker.protocol.messages import Query, decode, encode
from tests.ports import free_port
from tests.waiting import until
from tests.warm_python import Popen

HANDLER = """
    import time

    from reporting import report

    def handle(x, y, wait=False):
        print("adding", x, "and", y)
        if wait:
            report("asleep")
            time.sleep(60)
        return x + y
"""


@pytest.fixture
def router_variables(tmp_path, environment):
    """Start a router, and return the variables for its address and key. No Docker engine."""
    pair, client = zmq.curve_keypair(), zmq.curve_keypair()
    keys = {
        "ROUTER_PUBLIC": pair[0],
        "ROUTER_SECRET": pair[1],
        "CLIENT_PUBLIC": client[0],
        "CLIENT_SECRET": client[1],
    }
    file = tmp_path / "keys"
    file.write_text("".join(f"{name}={key.decode()}\n" for name, key in keys.items()))
    address = f"127.0.0.1:{free_port()}"
    process = Popen(
        [sys.executable, "-m", "funker.router"],
        env={
            **environment,
            "FUNKER_LISTEN": f"tcp://{address}",
            "FUNKER_CONTROL": f"tcp://127.0.0.1:{free_port()}",
            "FUNKER_ROUTER_KEY_FILE": str(file),
        },
        stderr=subprocess.PIPE,
    )
    assert b"serving" in process.stderr.readline()
    yield {
        "FUNKER_ROUTER": address,
        "FUNKER_KEY_FILE": str(file),
        "DOCKER_HOST": f"unix://{tmp_path}/no-engine.sock",
    }
    process.send_signal(signal.SIGTERM)
    process.communicate(timeout=30)


@pytest.fixture
def run_funker(funker, router_variables):
    """Runs a command with the router's variables: run_funker("calls")."""
    return lambda *words, **options: funker(*words, env=router_variables, **options)


@pytest.fixture
def function_status(router_variables):
    """Returns the router's status of the function: function_status()."""
    with zmq.Context() as context, context.socket(zmq.DEALER) as sock:
        sock.setsockopt(zmq.LINGER, 0)
        enable_curve(sock, client_keys(router_variables))
        sock.connect(f"tcp://{router_variables['FUNKER_ROUTER']}")

        def query():
            sock.send_multipart(encode(Query(number=1, what="status")))
            assert sock.poll(30_000)
            return json.loads(decode(sock.recv_multipart()).body)["functions"].get("acts")

        yield query


@pytest.fixture
def acts_replica(start_replica, router_variables, function_status):
    replica = start_replica(HANDLER, name="acts", **router_variables)
    until(
        lambda: (function_status() or {}).get("free"), within=30
    )  # the router has no event for a free replica
    return replica


def test_call_calls_and_logs_work_with_only_a_router_address(run_funker, acts_replica):
    called = run_funker("call", "acts", "x=1", "y=2", "-v")
    assert (called.code, called.stdout) == (0, "3\n")
    id = called.stderr.split()[1]
    assert called.stderr == f"call {id} of acts, served by {called.stderr.split()[-1]}\n"

    (record,) = run_funker("calls", "acts", "--json").json
    assert (record["id"], record["outcome"]) == (id, "ok")
    acts_replica.next_exit()  # the router keeps the output of exited replicas

    logs = run_funker("logs", "acts", "--call", id[:8])
    assert (logs.code, logs.stdout) == (0, "adding 1 and 2\n")
    warning, summary = logs.stderr.splitlines()
    assert warning.startswith("warning: earlier calls are missing")  # without a job service
    assert summary.startswith(f"call {id} of acts: ok on ")


def test_logs_shows_that_a_call_is_still_running(
    run_funker, acts_replica, router_variables, function_status, reports, environment
):
    with Popen(
        [sys.executable, "-m", "funker.cli.main", "call", "acts", "x=1", "y=2", "wait=true"],
        env={**environment, **router_variables},
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    ) as caller:
        assert reports.wait() == "asleep"
        (replica,) = function_status()["replicas"]
        (id,) = replica["calls"]
        logs = run_funker("logs", "acts", "--call", id)
        assert (logs.code, logs.stdout) == (0, "")
        assert logs.stderr.startswith(f"call {id} of acts: running")
        caller.send_signal(signal.SIGINT)
        caller.communicate(timeout=30)


def test_the_router_flag_overrides_the_environment_variable(funker, router_variables, acts_replica):
    elsewhere = {**router_variables, "FUNKER_ROUTER": "127.0.0.1:9"}
    flag = ["--router", router_variables["FUNKER_ROUTER"]]
    called = funker("call", "acts", "x=1", "y=2", *flag, env=elsewhere)
    assert (called.code, called.stdout) == (0, "3\n")
    assert len(funker("calls", "--json", *flag, env=elsewhere).json) == 1


def test_a_misspelled_name_gets_a_suggestion(run_funker, acts_replica):
    assert run_funker("call", "acts", "x=1", "y=2").code == 0
    for words in (["calls", "act"], ["logs", "act", "--call", "a"]):
        missed = run_funker(*words)
        assert (missed.code, missed.stdout) == (127, "")
        assert missed.stderr.splitlines()[-1] == "hint: Did you mean acts?"


def test_an_invalid_key_file_is_named_and_exits_as_unauthorized(funker, router_variables, tmp_path):
    (tmp_path / "wrong").write_text("ROUTER_PUBLIC=short\n")
    refused = funker("calls", env={**router_variables, "FUNKER_KEY_FILE": str(tmp_path / "wrong")})
    assert (refused.code, refused.stdout) == (4, "")
    assert f"{tmp_path}/wrong is not a key file" in refused.stderr.splitlines()[0]


def test_an_unreachable_router_gives_one_error_line_and_a_hint(funker, router_variables):
    failed = funker("calls", env={**router_variables, "FUNKER_ROUTER": "127.0.0.1:9"})
    assert (failed.code, failed.stdout) == (125, "")
    error, hint = failed.stderr.splitlines()
    assert error.startswith("error: router_unavailable: no router at 127.0.0.1:9")
    assert hint.startswith("hint: ")
