"""The command line on a real swarm, used like after a new installation.

tests/integration covers the output for calls, functions and errors, because all backends share it.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
import threading

import docker.errors
import pytest

from funker.backends.swarm.relay.process import RELAY_LABEL
from funker.spec.access import LABEL as RESTRICTED_ACCESS
from tests.command_line import FUNKER
from tests.image_names import local_image

SLEEPER = """\
import time

def handle():
    print("asleep", flush=True)
    time.sleep(60)
"""


def test_access_changes_at_once_without_a_controller(funker, engine, write_function, name):
    source = write_function("def handle():\n    return 1\n", name=name)
    for options, label in (((), "false"), (("--public",), "true"), (("--no-public",), "false")):
        funker.ok("deploy", source, "--replicas", "1", *options)
        labels = engine.services.get(name).attrs["Spec"]["Labels"]
        assert (labels.get("funker.http.public"), labels.get(RESTRICTED_ACCESS)) == (label, None)


def test_ctrl_c_cancels_the_call_and_leaves_no_relay(funker, engine, write_function, name):
    def relays():
        return set(engine.containers.list(filters={"label": RELAY_LABEL}, ignore_removed=True))

    funker.ok("deploy", write_function(SLEEPER, name=name))
    others = relays()
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [FUNKER, "call", name], stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe
    ) as call:
        until_logged("asleep", name)
        (sleeper,) = engine.containers.list(filters={"name": f"{name}."})
        ours = relays() - others
        assert ours
        call.send_signal(signal.SIGINT)
        out, err = call.communicate(timeout=60)
    assert (call.returncode, out, err) == (130, b"", b"")
    assert sleeper.wait(timeout=30)["StatusCode"] == 0  # before the end of its 60 s of sleep
    for relay in ours:
        with contextlib.suppress(docker.errors.NotFound):  # the container is already gone
            relay.wait(condition="removed", timeout=60)


def until_logged(text: str, name: str) -> None:
    """Run `funker logs --follow` until a line with this text appears."""
    with subprocess.Popen([FUNKER, "logs", name, "--follow"], stdout=subprocess.PIPE) as log:
        assert log.stdout is not None
        timer = threading.Timer(60, log.kill)
        timer.start()
        next(line for line in log.stdout if text.encode() in line)
        log.terminate()
        timer.cancel()
    assert log.returncode == 130


def test_an_image_that_exists_is_deployed_by_its_name(funker, examples, name):
    image = funker.ok("build", examples / "add", "--name", name).stdout.strip()
    deployed = funker.ok("deploy", "--image", image, name, "--json")
    assert (deployed.json["name"], deployed.json["outcome"]) == (name, "created")
    assert funker.ok("call", name, "x=2", "y=2").stdout == "4\n"

    missing = funker("deploy", "--image", local_image(name), name)
    assert missing.code == 125
    assert f"no image {local_image(name)}" in missing.stderr


@pytest.mark.parametrize(
    ("words", "code", "error"),
    [
        (["call", "--context", "no-such"], 2, "funker call: missing argument"),
        (["ls", "--context", "no-such"], 125, "no-such"),
        (["deploy"], 2, "the source is missing"),
        (["deploy", "./no-such-directory"], 2, "no such directory"),
    ],
)
def test_usage_errors_print_one_line_and_at_most_a_hint(funker, words, code, error):
    finished = funker(*words)
    assert (finished.code, finished.stdout) == (code, "")
    assert error in finished.stderr.splitlines()[0]
    assert len(finished.stderr.splitlines()) <= 2


def test_without_an_engine_deploy_fails_before_it_builds(funker, write_function, tmp_path):
    directory = write_function("def handle(): ...\n")
    finished = funker("deploy", directory, env={"DOCKER_HOST": f"unix://{tmp_path}/none.sock"})
    assert finished.code == 125
    assert [line.partition(":")[0] for line in finished.stderr.splitlines()] == ["error", "hint"]
