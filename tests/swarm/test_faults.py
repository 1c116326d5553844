"""If a container or a caller is killed, the call ends soon, and the next call succeeds.

Each test runs with direct calls and with calls through the router. Calls that harm their own
process are tested in tests/conformance (direct calls), and in tests/contract (through the router,
on every backend).
"""

from __future__ import annotations

import json
import secrets
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient

from funker.backends.interfaces.connections import Transport
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import connect
from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.protocol import errors
from funker.protocol.values import decode_value
from tests.command_line import FUNKER
from tests.limits import NEVER_S
from tests.waiting import result_of

PROGRAMS = Path(__file__).parent / "programs"
#: Seconds until a wait fails the test. Replacing a lone replica takes about 1 s.
STEP_TIMEOUT_S = 60.0

#: Calls through the router if the variable KEY has a client's key file, otherwise directly.
CALL = """
import json, os, sys, funker

if os.environ.get("KEY"):
    os.environ["FUNKER_KEY_FILE"] = "/tmp/client-key"
    with open("/tmp/client-key", "w") as file:
        file.write(os.environ["KEY"])
name, arguments = map(json.loads, sys.argv[1:])
print(json.dumps(funker.call(name, **arguments)))
"""

Names = Callable[..., str]
Events = Callable[..., Iterator[dict[str, Any]]]


class Function:
    """A deployed function. All tests of this module call it over the same relay.

    `key` is the text of the client's key file, or empty for direct calls.
    """

    def __init__(
        self, name: str, transport: Transport, engine: DockerClient, *, key: str = ""
    ) -> None:
        self.name = name
        self.transport = transport
        self.key = key
        self._engine = engine

    def __call__(self, *, idempotent: bool = False, **arguments):
        """Call the function with these arguments."""
        content_type, body = encode_value(arguments)
        options: dict[str, Any] = {"deadline": STEP_TIMEOUT_S, "idempotent": idempotent}
        result = invoke(self.transport, self.name, body, content_type, **options)
        return decode_value(result.content_type, result.body or b"")

    def assert_serves(self) -> None:
        number = secrets.randbelow(1000)
        assert self(act="echo", number=number)["number"] == number

    def container_running(self, mark: str) -> str:
        """Wait until the call with this `mark` runs, and return the ID of its container."""
        label = f"com.docker.swarm.service.name={self.name}"
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while time.monotonic() < deadline:
            for container in self._engine.containers.list(
                filters={"label": label}, ignore_removed=True
            ):
                if f"{mark} in {container.id[:12]}".encode() in container.logs():
                    return str(container.id)
            threading.Event().wait(0.05)
        raise TimeoutError(f"no replica runs {mark}")


@pytest.fixture(
    scope="module",
    params=["direct", pytest.param("routed", marks=pytest.mark.controller)],
)
def function(
    request: pytest.FixtureRequest, funker, engine: DockerClient, module_names: Names
) -> Iterator[Function]:
    key = ""
    if request.param == "routed":  # pytest runs all tests with direct calls before
        request.getfixturevalue("control_plane")
        key = funker.ok("keys", "shared").stdout
    name = module_names("faults")
    funker.ok("deploy", PROGRAMS / "faults", name, "--replicas", "3", "--timeout", "5m")
    with closing(connect()) as connected, Swarm(connected).transport(name) as transport:
        yield Function(name, transport, engine, key=key)
    if key:
        recorded = funker.ok("calls", name, "--json").json
        assert recorded, "nothing went through the router"
    funker.ok("rm", name, "-y")  # before `funker down`, because the function may use the keys


@pytest.fixture
def background() -> Iterator[Callable[..., Future[Any]]]:
    """Run a function in a thread. Returns a future."""
    with ThreadPoolExecutor() as threads:
        yield threads.submit


def test_killing_the_container_during_a_call_raises_replica_lost(
    function: Function, engine: DockerClient, background: Callable[..., Future[Any]]
) -> None:
    call = background(function, act="sleep", seconds=STEP_TIMEOUT_S, mark="doomed")
    engine.containers.get(function.container_running("doomed")).kill()

    error = call.exception(timeout=STEP_TIMEOUT_S)

    assert isinstance(error, errors.ReplicaLost)
    assert not error.retry_safe
    function.assert_serves()


def test_an_idempotent_call_is_retried_when_its_container_is_killed(
    function: Function, engine: DockerClient, background: Callable[..., Future[Any]]
) -> None:
    call = background(function, act="sleep", seconds=3, mark="twice", idempotent=True)
    first = function.container_running("twice")
    engine.containers.get(first).kill()

    assert call.result(timeout=STEP_TIMEOUT_S)["where"] != first[:12]


@pytest.mark.parametrize("kind", ["container", "command"])
def test_a_call_is_cancelled_when_its_caller_is_killed(
    function: Function, start_caller: Callable[..., Any], events: Events, kind: str
) -> None:
    label = f"com.docker.swarm.service.name={function.name}"
    ends = events(event="die", label=label)
    with killable_caller(kind, function, start_caller) as kill_caller:
        container = function.container_running(f"{kind}'s call")
        kill_caller()

    # The function's timeout and the caller's deadline would end the call much later.
    ended = result_of(
        lambda: next(event for event in ends if event["id"] == container), within=STEP_TIMEOUT_S
    )

    assert ended["Actor"]["Attributes"]["exitCode"] == "0", "it was not left to be killed"
    function.assert_serves()


@contextmanager
def killable_caller(
    kind: str, function: Function, start_caller: Callable[..., Any]
) -> Iterator[Callable[[], None]]:
    """Start a caller whose call sleeps, and yield a function that kills the caller."""
    arguments = {"act": "sleep", "seconds": NEVER_S, "mark": f"{kind}'s call"}
    if kind == "container":
        caller = start_caller("funker").container
        words = [json.dumps(word) for word in (function.name, arguments)]
        command = ["python3", "-c", CALL, *words]
        caller.exec_run(command, environment={"KEY": function.key}, detach=True)
        yield caller.kill
    else:
        words = [f"{name}={value}" for name, value in arguments.items()]
        command = [str(FUNKER), "call", function.name, *words]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
            yield process.kill
