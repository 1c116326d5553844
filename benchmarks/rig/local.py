"""The local backend for benchmarks: a dedicated controller, and bare processes for comparison.

    with LocalRig() as rig:
        rig.function("add", replicas=1)
        rig.run("load.py", "add", 16, 20, env=rig.environment)

Functions, bare processes and callers run on the same interpreter with the same modules, and with
the environment variables that the agent sets for replicas. The controller is temporary, as with
`funker run`, and never touches the user's controller. All processes are stopped when the block
exits. They also stop if this process dies for any reason, except that a running program continues
until its own time limit.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from benchmarks.rig.events import until
from benchmarks.rig.processes import free_port
from benchmarks.rig.swarm import PROGRAMS
from funker.backends.local import agent_api
from funker.backends.local.builder import runtime_files
from funker.backends.local.builder.python_environment import python_with
from funker.backends.local.fleet import notify_agent
from funker.backends.local.state import StateDirectory
from funker.backends.local.temporary import temporary_controller
from funker.client.call_encoding import decode_result, encode_value
from funker.client.transport.base import invoke
from funker.deploy.keys import create_key
from funker.images.source.reader import read_source
from funker.protocol.key_permissions import FLEET, JOBS
from funker.protocol.messages import BYTES
from funker.protocol.status import RouterStatus
from funker.spec import FunctionSpec
from funker.spec.policies.scale_policy import ScalePolicy
from funker.util import linux_calls

#: Seconds for a replica to start or end.
REPLICA_TIMEOUT_S = 30.0
#: The least that every replica needs, as a program.
IMPORT_ZMQ = "import zmq"
#: The installed command.
FUNKER = str(Path(sys.executable).with_name("funker"))


@dataclass(frozen=True)
class Replica:
    name: str
    pid: int


class LocalRig:
    """The controller, the functions and the programs of one benchmark."""

    def __init__(self) -> None:
        self._cleanup = contextlib.ExitStack()

    def __enter__(self) -> Self:
        # Leave out the user's own routers and keys.
        own = {name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")}
        with contextlib.ExitStack() as stack:
            cache = tempfile.TemporaryDirectory(prefix="funker-bench-")
            own["XDG_CACHE_HOME"] = stack.enter_context(cache)
            controller = stack.enter_context(temporary_controller(own))
            #: Variables with which the command line and the library use this controller.
            self.user_environment = {**own, **controller.variables, "FUNKER_BACKEND": "local"}
            self._backend = controller.backend
            self._state = StateDirectory.of(controller.variables)
            # The interpreter for functions without requirements.
            bare = read_source(PROGRAMS, name="bare")
            self._python = python_with(bare, environ=own)
            self._bare = runtime_files.environment(
                runtime_files.install(self._state).directory, self._python, PROGRAMS, own
            )
            self._transport = stack.enter_context(self._backend.transport())
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    # The command line, for a controller and functions with the defaults that users get

    def start_gateway(self) -> str:
        """Turn on the controller's gateway, and return its address."""
        port = free_port()
        self._command("up", "--http", str(port))
        return f"127.0.0.1:{port}"

    def deploy(self, name: str, handler: str, *options: str) -> None:
        """Run `funker deploy` for a `handler.py` with this text."""
        source = self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="funker-bench-"))
        Path(source, "handler.py").write_text(handler)
        self._command("deploy", *options, source, name)

    def _command(self, *words: str) -> None:
        process = subprocess.run(
            [FUNKER, *words], env=self.user_environment, capture_output=True, text=True, check=False
        )
        if process.returncode:
            raise RuntimeError(f"funker {' '.join(words)} failed:\n{process.stderr}")

    # Functions

    def function(
        self,
        name: str,
        *,
        replicas: int,
        command: str | None = None,
        source: Path = PROGRAMS,
        **isolation: Any,
    ) -> None:
        """Deploy the function in `programs`, or this command. Returns when its replicas are up.

        `isolation` has fields of the function's spec, such as `isolation` and `slots`.
        """
        prepared = self._backend.prepare(read_source(source, name=name, command=command))
        image: dict[str, Any] = {"image": prepared.image, "image_name": prepared.image_name}
        self._backend.deploy(FunctionSpec(name=name, replicas=replicas, **image, **isolation))

    def sleeping_functions(self, count: int) -> None:
        """Add autoscaled functions without replicas, and wait until the router knows them all.

        They are copies of one function's record, because each deploy would start a replica.
        """
        self.function("sleeping-0", replicas=0)
        record = self._state.existing("sleeping-0")
        for number in range(count):
            spec = record.spec.changed(name=f"sleeping-{number}", scale=ScalePolicy(min=0))
            self._state.put(replace(record, spec=spec))
        notify_agent(self._state)

        def are_all_asleep() -> bool:
            with self._backend.controller() as controller:
                functions = RouterStatus.from_json(controller.query("status")).functions
            agent = agent_api.send_request(self._state, "status")["functions"]
            return all(
                name in functions and not agent[name]["replicas"]
                for name in (f"sleeping-{number}" for number in range(count))
            )

        until(are_all_asleep, "the sleeping functions")

    def scale(self, name: str, replicas: int) -> None:
        """Change the number of replicas. With 0, wait until all replicas have ended."""
        self._backend.scale(name, replicas)
        for function in self._status_changes(name):
            if replicas or not function["replicas"]:
                return

    def call(self, name: str, body: bytes, content_type: str = BYTES) -> bytes:
        """Call the function with these bytes, and return its result."""
        return (
            invoke(self._transport, name, body, content_type, deadline=REPLICA_TIMEOUT_S).body
            or b""
        )

    def request_jobs(self, **fields: Any) -> Any:
        content_type, body = encode_value(fields)
        return decode_result(
            invoke(self._transport, JOBS, body, content_type, deadline=REPLICA_TIMEOUT_S)
        )

    def consume(self, name: str, replica: Replica) -> float:
        """Call the function's only replica, and return the time of the replica's end
        (`perf_counter`).
        """
        content_type, body = encode_value({"x": 1, "y": 2})
        descriptor = linux_calls.pidfd_open(replica.pid)
        try:
            invoke(self._transport, name, body, content_type, deadline=REPLICA_TIMEOUT_S)
            if not select.select([descriptor], [], [], REPLICA_TIMEOUT_S)[0]:
                raise TimeoutError(f"{replica.name} doesn't end")
            return time.perf_counter()
        finally:
            os.close(descriptor)

    def idle(self, name: str, *, after: Replica | None = None) -> Replica:
        """Wait for an idle replica other than `after`, and return it."""
        for function in self._status_changes(name):
            for status in function["replicas"]:
                replica = Replica(status["replica"], status["pid"])
                if status["state"] == "ready" and replica != after:
                    return replica
        raise AssertionError

    @property
    def agent_pid(self) -> int:
        return int(agent_api.send_request(self._state, "status")["pid"])

    @property
    def router_pid(self) -> int:
        return int(agent_api.send_request(self._state, "status")["children"]["router"])

    def calls(self, name: str, limit: int) -> list[dict[str, Any]]:
        """Return the last calls that the router remembers."""
        with self._backend.controller() as controller:
            records: list[dict[str, Any]] = controller.query("calls", function=name, limit=limit)
        return records

    def _status_changes(self, name: str) -> Any:
        """Yield the agent's status of the function after each change."""
        generation = -1
        while True:
            status = agent_api.send_request(
                self._state, "wait", of="generation", since=generation, seconds=REPLICA_TIMEOUT_S
            )
            if status["generation"] == generation:
                raise TimeoutError(f"nothing happens to {name}")
            generation = status["generation"]
            yield status["functions"][name]

    # Programs

    @property
    def environment(self) -> dict[str, str]:
        """Variables for a caller."""
        return {
            "FUNKER_ROUTER": self._state.router_endpoint,
            "FUNKER_KEY_FILE": str(self._state.client_key),
        }

    def token(self) -> str:
        """Create a key that may do everything, and return the token for the gateway."""
        rights = ("*", JOBS, FLEET)
        return create_key(self._backend, "all", call=rights, serve=()).token

    def forwarder(self, name: str, *, peers: int, secure: bool) -> dict[str, str]:
        """Start a bare forwarder in place of a router, with fresh processes behind: see
        `forwarder.py`.

        Uses the router's keys if `secure`. Returns the variables for callers.
        """
        callers, behind = (f"ipc://{self._state.sockets}/{name}-{side}" for side in ("in", "out"))
        own = {"FUNKER_ROUTER_KEY_FILE": str(self._state.router_key)} if secure else {}
        theirs = {"FUNKER_KEY_FILE": str(self._state.client_key)} if secure else {}
        self.keep(1, PROGRAMS / "forwarder.py", callers, behind, env=own)
        self.keep(peers, PROGRAMS / "peer.py", behind, env=theirs)
        return {"FUNKER_ROUTER": callers, **theirs}

    def run(self, program: str, *arguments: object, env: Mapping[str, str] | None = None) -> Any:
        """Run one of `programs` to its end, and return its output, parsed as JSON."""
        command = [self._python, str(PROGRAMS / program), *map(str, arguments)]
        process = subprocess.run(
            command, env={**self._bare, **(env or {})}, stdout=subprocess.PIPE, check=True
        )
        return json.loads(process.stdout)

    def keep(
        self, number: int, *arguments: str | Path, env: Mapping[str, str] | None = None
    ) -> ProcessPool:
        """Keep so many Python processes with these arguments running: see `keep.py`."""
        command = [self._python, str(PROGRAMS / "keep.py"), str(number), *map(str, arguments)]
        pool = ProcessPool(command, {**self._bare, **(env or {})})
        self._cleanup.callback(pool.end)
        return pool

    def start_python(self) -> float:
        """Return the milliseconds from the start of a process until it has imported zmq."""
        began = time.perf_counter()
        command = [self._python, "-c", f"{IMPORT_ZMQ}, os; os.write(1, b'.')"]
        with subprocess.Popen(
            command, env=self._bare, stdout=subprocess.PIPE, start_new_session=True
        ) as process:
            assert process.stdout is not None
            if process.stdout.read(1) != b".":
                raise RuntimeError("zmq can't be imported")
            return (time.perf_counter() - began) * 1000


class ProcessPool:
    """Processes that restart whenever they end."""

    def __init__(self, command: list[str], environment: Mapping[str, str]) -> None:
        self._process = subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.PIPE,  # when this pipe closes, also by our death, keep.py ends
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self._starts: list[float] | None = None

    def end(self) -> list[float]:
        """End all processes, and return the Unix times of their starts. Can be called again."""
        if self._starts is None:
            output, _ = self._process.communicate()
            if self._process.returncode:
                raise RuntimeError(f"keep.py ended with status {self._process.returncode}")
            self._starts = json.loads(output)
        return self._starts
