"""The lab's swarm under fault injection. Its engines and containers are processes of this machine.

The containers of functions and callers mount the ledger's directory.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from docker import DockerClient
from docker.errors import APIError, NotFound
from docker.models.containers import Container

from funker.backends.models import PreparedImage
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import Engine
from funker.images.source.reader import read_source
from tests.faults import processes
from tests.faults.harness import CGROUPS, PROGRAM, Harness, as_argument
from tests.faults.judge.excuses import MIN_PARTITION_S
from tests.faults.kinds import PARTITION
from tests.faults.processes import Process
from tests.faults.schedule import KINDS
from tests.waiting import WAIT_TIMEOUT_S, until

LAB = Path(__file__).parents[2] / "scripts" / "lab"
#: A variable in the environment of the lab's engines and their child processes.
NODE_VARIABLE = "FUNKER_LAB_NODE"
#: The ledger's directory in containers.
LEDGER_MOUNT = "/ledger"
KEY_FILE = "client-key"
#: Seconds until the first engine declares a silent engine dead, and until all engines have.
DECLARED_DEAD_S, NOTICED_S = 4.0, 5.0
#: Gives a node's containers about half of the CPU time beside two other busy swarms.
CPU_WEIGHT_FACTOR = 8
#: Fails unless each address in the arguments refuses a connection, which shows that it is reached.
REACH = """
import contextlib, socket, sys
for address in sys.argv[1:]:
    with contextlib.suppress(ConnectionRefusedError):
        socket.create_connection((address, 1), 1)
"""


class NoLab(Exception):
    """The engine belongs to no lab, so the tests may not kill its processes."""


class SwarmHarness(Harness):
    """Raises `NoLab`."""

    #: The engine starts about three containers a second on two cores.
    callers = 6
    pause = 1.0
    replicas = 3
    rate = 1.0

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._node = Path(os.environ.get("DOCKER_HOST", "").removeprefix("unix://")).parent
        self._dockerd()
        self._registry = self._lab("registry").strip() if self._workers() else ""
        super().__init__(Swarm(engine))
        settings = {
            "FUNKER_BASE": os.environ.get("FUNKER_BASE", ""),
            "FUNKER_REGISTRY": self._registry,
        }
        self._was_up = not self.backend.up(settings)
        (self.directory / KEY_FILE).write_text(self.backend.client_key())
        (self.directory / KEY_FILE).chmod(0o644)
        self._callers: Container | None = None

    def _workers(self) -> list[str]:
        """Return all nodes except the first, which is the only manager."""
        hosts = os.environ.get("FUNKER_LAB_NODES", "").split()[1:]
        return [Path(host).parent.name for host in hosts]

    def _lab(self, *arguments: str) -> str:
        """Run `scripts/lab` and return its output."""
        return subprocess.run(
            [LAB, *arguments],
            env={**os.environ, "FUNKER_LAB_DIR": str(self._node.parent)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        ).stdout

    def _dockerd(self) -> Process:
        for process in processes.all_processes().values():
            if (
                process.variables.get(NODE_VARIABLE) == str(self._node)
                and process.words[0] == "dockerd"
            ):
                return process
        raise NoLab(f"no engine of a lab listens in {self._node}")

    def _prepare(self, name: str) -> PreparedImage:
        return self.backend.prepare(
            read_source(PROGRAM, name=name),
            base=os.environ.get("FUNKER_BASE"),
            registry=self._registry or None,
        )

    @property
    def settings(self) -> dict[str, Any]:
        mount = {"type": "bind", "source": str(self.directory), "target": LEDGER_MOUNT}
        # All nodes are on this machine, so they have the same files.
        return {"mounts": [mount], "labels": {"funker.shared-volumes": "true"}}

    @property
    def ledger_path(self) -> str:
        return LEDGER_MOUNT

    def start_callers(self, workload: dict[str, Any]) -> None:
        prepared = next(iter(self._prepared.values()))
        self._discard_callers()
        self._callers = self._engine.client.containers.run(
            prepared.image,
            ["-W", "error", f"{LEDGER_MOUNT}/load.py", as_argument(workload)],
            name=f"callers-{secrets.token_hex(4)}",
            entrypoint=["python3"],
            network="funker",
            environment={"FUNKER_KEY_FILE": f"{LEDGER_MOUNT}/{KEY_FILE}"},
            volumes={str(self.directory): {"bind": LEDGER_MOUNT, "mode": "rw"}},
            detach=True,
        )

    def gateway(self) -> contextlib.AbstractContextManager[str]:
        """The gateway always runs, and the callers are on its network."""
        return contextlib.nullcontext("funker-gateway:8080")

    @contextlib.contextmanager
    def cpu_priority(self) -> Iterator[None]:
        options = dict(word.partition("=")[::2] for word in self._dockerd().words)
        cgroup = options["--cgroup-parent"].lstrip("/")
        files = CGROUPS / "cpu" / cgroup / "cpu.shares", CGROUPS / cgroup / "cpu.weight"  # v1, v2
        with contextlib.ExitStack() as restore:
            for file in filter(Path.exists, files):
                weight = file.read_text()
                file.write_text(str(int(weight) * CPU_WEIGHT_FACTOR))
                restore.callback(file.write_text, weight)
            yield

    def callers_output(self) -> str | None:
        assert self._callers is not None
        self._callers.reload()
        if self._callers.status == "running":
            return None
        return self._callers.logs().decode(errors="replace")

    def processes(self, node: str = "") -> dict[int, Process]:
        """Return the processes of the lab's engines and of all containers, with the callers."""
        running_processes = processes.all_processes()
        lab = self._node.parent
        engines = {str(lab / each) for each in ([node] if node else ["node1", *self._workers()])}
        roots = {
            pid
            for pid, each in running_processes.items()
            if each.variables.get(NODE_VARIABLE) in engines
        }
        return processes.with_descendants(running_processes, roots)

    def keep_down(self, seconds: float, *modules: str) -> None:
        """Scale the services to zero, because the swarm would restart killed tasks at once."""
        ends_at = time.monotonic() + seconds
        self.kill_modules(*modules)
        try:
            for module in modules:
                self._scale(module, 0)
            while time.monotonic() < ends_at:
                self.kill_modules(*modules)  # the swarm may have started a new task
                time.sleep(0.05)
        finally:
            for module in modules:
                self._scale(module, 1)

    def _scale(self, module: str, replicas: int) -> None:
        name = f"funker_{module.rpartition('.')[2]}"
        while True:
            try:
                services: Any = self._engine.client.services
                services.get(name).scale(replicas)
                return
            except APIError as error:
                if "out of sequence" not in str(error):  # another client has changed the service
                    raise

    def stop_engine(self, seconds: float) -> None:
        """Suspend the engine. Its containers go on.

        With several nodes, the pause is shorter. The other engines would declare this engine dead
        and remove its containers from the network, like in a partition.
        """
        if self._workers():
            seconds = min(seconds, DECLARED_DEAD_S)
        engine = self._dockerd()
        os.kill(engine.pid, signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:
            os.kill(engine.pid, signal.SIGCONT)

    @property
    def kinds(self) -> Sequence[str]:
        return (*KINDS, PARTITION) if self._workers() else KINDS

    def node(self, pick: float) -> str:
        return self._workers()[int(pick * len(self._workers()))]

    def partition(self, node: str, seconds: float) -> float:
        """Take the node's link down, and return when its containers can be reached again.

        After 5 s, the engines have removed each other's containers from the network. When the link
        is up again, adding the containers takes about 20 s.
        """
        number = node.removeprefix("node")
        self._lab("link", number, "down")
        cut_at = time.time()
        try:
            time.sleep(seconds)
        finally:
            self._lab("link", number, "up")
        time.sleep(NOTICED_S)  # the engines may still be removing containers
        hosts = os.environ["FUNKER_LAB_NODES"].split()
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while any(self._peers(host) < len(hosts) for host in hosts):
            assert time.monotonic() < deadline, f"the network never got {node} back"
            time.sleep(0.2)  # engines have no events for this
        # Engines that know each other may need up to 30 s more to exchange their containers.
        # The check takes time, and must not turn a short partition into one that excuses errors.
        if time.time() >= cut_at + MIN_PARTITION_S:
            until(lambda: _are_connected(hosts), f"traffic to and from {node}")
        return cut_at

    def _peers(self, host: str) -> int:
        """Count the engines that this engine knows on the functions' network, including itself."""
        with contextlib.closing(DockerClient(base_url=host)) as engine:
            network: dict[str, Any] = engine.api.inspect_network("funker")
        return len(network.get("Peers") or ())

    def stop_a_replica(self, function: str) -> None:
        """Stop a container like `docker stop`, with a grace period of `WAIT_TIMEOUT_S` seconds."""
        while True:
            label = f"com.docker.swarm.service.name={function}"
            running_processes = self._engine.client.containers.list(
                filters={"label": label}, ignore_removed=True
            )
            for container in running_processes:
                with contextlib.suppress(NotFound):  # the container has just ended by itself
                    container.stop(timeout=round(WAIT_TIMEOUT_S))
                    return

    def drain(self, seconds: float, node: str = "node1") -> None:
        """Drain a node for this many seconds. Its functions and parts of the controller stop."""
        _change(self._engine.client, node, Availability="drain")
        try:
            time.sleep(seconds)
        finally:
            _change(self._engine.client, node, Availability="active")

    @contextlib.contextmanager
    def without_node(self, node: str) -> Iterator[tuple[float, dict[int, Process]]]:
        """Cut a node off and kill its engine and containers, until the end of the block.

        Yields the Unix time at which the node was cut off, and the processes that it had then.
        """
        number = node.removeprefix("node")
        self._lab("link", number, "down")
        cut_at = time.time()
        running = self.processes(node)
        self._lab("kill", number)
        try:
            yield cut_at, running
        finally:
            self._lab("link", number, "up")
            self._lab("restart", number)

    def is_leader(self, node: str) -> bool:
        return bool(_node(self._engine.client, node).attrs.get("ManagerStatus", {}).get("Leader"))

    def _discard_callers(self) -> None:
        if self._callers is not None:
            self._callers.remove(force=True)
            self._callers = None

    def close(self) -> None:
        with contextlib.ExitStack() as stack:
            stack.callback(super().close)
            stack.callback(self._engine.close)
            stack.callback(self._discard_callers)
            if not self._was_up:
                self.backend.down()


def share_management() -> None:
    """Make all nodes managers, and let another than the first lead.

    The swarm then goes on whichever node is lost, except the first, which takes our commands.
    """
    first, second, *_ = os.environ["FUNKER_LAB_NODES"].split()
    with (
        contextlib.closing(DockerClient(base_url=first)) as ours,
        contextlib.closing(DockerClient(base_url=second)) as other,
    ):

        def views() -> set[bool]:
            """Whether the first node manages, for the swarm and (later) for the node."""
            is_listed = "ManagerStatus" in _node(other, "node1").attrs
            return {is_listed, ours.info()["Swarm"]["ControlAvailable"]}

        for node in ("node2", "node3"):
            _change(ours, node, Role="manager")
        _change(other, "node1", Role="worker")
        until(lambda: views() == {False}, "node1 as a worker", within=WAIT_TIMEOUT_S)
        _change(other, "node1", Role="manager")
        until(lambda: views() == {True}, "node1 as a manager", within=WAIT_TIMEOUT_S)


def _change(engine: DockerClient, name: str, **fields: str) -> None:
    while True:
        node = _node(engine, name)
        try:
            node.update({**node.attrs["Spec"], **fields})
            return
        except APIError as error:
            if "out of sequence" not in str(error):  # another client has changed the node
                raise


def _node(engine: DockerClient, name: str):
    """Return a node. Waits for an election, and for the engine to become a manager."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while True:
        try:
            (node,) = engine.nodes.list(filters={"name": name})
            return node
        except APIError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def _are_connected(hosts: Sequence[str]) -> bool:
    """Whether each of these engines has an anchor that reaches the anchors of the others."""
    with contextlib.ExitStack() as stack, contextlib.suppress(APIError):  # an anchor is replaced
        anchors: list[Container] = []
        for host in hosts:
            engine = stack.enter_context(contextlib.closing(DockerClient(base_url=host)))
            anchors += engine.containers.list(filters={"label": "funker.control=anchor"})[:1]
        addresses = [
            anchor.attrs["NetworkSettings"]["Networks"]["funker"]["IPAddress"] for anchor in anchors
        ]
        command = ["python3", "-c", REACH, *addresses]
        return len(anchors) == len(hosts) and all(
            anchor.exec_run(command).exit_code == 0 for anchor in anchors
        )
    return False
