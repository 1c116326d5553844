"""After changes by other clients, the reconciler corrects each function, and logs this once.

The functions are services whose replicas handle no calls, because the tests check only the number
of replicas. The reconciler gets its metrics from an idle router, which the tests start. The
controller isn't running, because its own reconciler would sometimes act first.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import docker
import docker.errors
import pytest
import requests
from docker import DockerClient
from docker.types import EndpointSpec, RestartPolicy, SecretReference, ServiceMode

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.services.network import ensure_network
from funker.images.languages.language_versions import DEFAULT_BASE
from tests.ports import free_port
from tests.swarm.forwarder import forwarding

if TYPE_CHECKING:
    from tests.swarm.conftest import Cluster

Docker = Callable[..., None]

#: Seconds until a wait fails the test.
STEP_TIMEOUT_S = 60.0
#: Seconds in which a repeated log line would appear.
QUIET_S = 2.5


class Reconciler:
    """A reconciler's process and its log."""

    def __init__(self, **variables: str) -> None:
        self.lines: list[str] = []
        self._process = subprocess.Popen(
            [sys.executable, "-m", "funker.reconciler"],
            env={**os.environ, "FUNKER_INSECURE": "1", **variables},
            stderr=subprocess.PIPE,
            text=True,
        )
        self._new_line = threading.Condition()
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def wait_for_log(self, text: str, *, times: int = 1) -> str:
        """Wait until the log has `times` lines with this text. Returns the last such line."""
        until = time.monotonic() + STEP_TIMEOUT_S
        while len(matches := self.lines_with(text)) < times:
            assert time.monotonic() < until, f"{text!r} is not in {self.lines}"
            with self._new_line:
                self._new_line.wait(0.5)
        assert len(matches) == times, matches
        return matches[-1]

    def lines_with(self, text: str) -> list[str]:
        return [line for line in self.lines if text in line]

    def close(self) -> None:
        self._process.terminate()
        assert self._process.wait(STEP_TIMEOUT_S) == 0
        self._reader.join()
        assert self._process.stderr is not None
        self._process.stderr.close()

    def _read(self) -> None:
        assert self._process.stderr is not None
        for line in self._process.stderr:
            self.lines.append(line.strip())
            with self._new_line:
                self._new_line.notify_all()


@pytest.fixture(scope="module")
def control() -> Iterator[str]:
    """The control socket of a router without calls."""
    control = f"tcp://127.0.0.1:{free_port()}"
    router = subprocess.Popen(
        [sys.executable, "-m", "funker.router"],
        env={
            **os.environ,
            "FUNKER_INSECURE": "1",
            "FUNKER_LISTEN": f"tcp://127.0.0.1:{free_port()}",
            "FUNKER_CONTROL": control,
        },
        stderr=subprocess.PIPE,
        text=True,
    )
    assert router.stderr is not None
    assert "serving" in router.stderr.readline()
    yield control
    router.terminate()
    assert router.communicate(timeout=STEP_TIMEOUT_S)[1] == ""


@contextmanager
def function(host: str, name: str, **labels: str) -> Iterator[DockerClient]:
    """Create a function with these labels and one replica. Yields a client of its engine."""
    connection = Engine(Endpoint(host))
    client = docker.DockerClient(base_url=host, timeout=120)
    try:
        network = ensure_network(connection, subnet=None)
        secret = client.secrets.create(name=name, data=b"ROUTER_PUBLIC=no\n")
        client.services.create(
            os.environ.get("FUNKER_BASE") or DEFAULT_BASE,
            command=["sleep", "infinity"],
            init=True,
            stop_grace_period=95_000_000_000,
            name=name,
            labels={"funker.function": "true", **labels},
            networks=[network],
            mode=ServiceMode("replicated", 1),
            endpoint_spec=EndpointSpec(mode="dnsrr"),
            restart_policy=RestartPolicy(condition="any", delay=0),
            secrets=[SecretReference(secret.id, name, filename="funker-client-key")],
        )
        yield client
        for left in client.services.list(filters={"name": name}):
            left.remove()
        _until(lambda: not client.api.tasks(filters={"name": name}))
        secret.remove()
    finally:
        client.close()
        connection.close()


def _until(condition: Callable[[], Any]) -> None:
    until = time.monotonic() + STEP_TIMEOUT_S
    while not condition():
        assert time.monotonic() < until
        time.sleep(0.05)


def _wanted(client: DockerClient, name: str) -> int:
    spec = client.api.inspect_service(name)["Spec"]
    return int(spec["Mode"]["Replicated"]["Replicas"])


def _running(client: DockerClient, name: str) -> set[str]:
    """Return the IDs of the running tasks, or nothing while the engine is down."""
    try:
        tasks = client.api.tasks(filters={"service": name, "desired-state": "running"})
    except docker.errors.APIError, requests.exceptions.ConnectionError:
        return set()
    return {task["ID"] for task in tasks if task["Status"]["State"] == "running"}


def test_the_reconciler_corrects_external_changes_and_logs_each_once(
    engine: DockerClient, name: str, control: str, docker_command: Docker
) -> None:
    host = os.environ["DOCKER_HOST"]
    labels = {"funker.scale.min": "1", "funker.scale.max": "4"}
    with forwarding(host.removeprefix("unix://")) as socket, function(host, name, **labels):
        reconciler = Reconciler(FUNKER_CONTROL=control, DOCKER_HOST=f"unix://{socket.path}")
        try:
            reconciler.wait_for_log("found ")
            _scale_manually(reconciler, engine, name, docker_command)
            _edit_labels(reconciler, engine, name, docker_command)
            _update_concurrently(reconciler, engine, name)
            _disconnect_engine(reconciler, engine, name, docker_command, socket)
            engine.services.get(name).remove()
            reconciler.wait_for_log(f"{name} is gone")
            time.sleep(QUIET_S)
        finally:
            reconciler.close()
        lines = [line for line in reconciler.lines if name in line or "engine" in line]
        assert len(lines) == len(set(lines)), lines
        assert not reconciler.lines_with("Traceback"), reconciler.lines


def _scale_manually(
    reconciler: Reconciler, engine: DockerClient, name: str, docker_command: Docker
) -> None:
    """Run `docker service scale` on a function with autoscaling."""
    docker_command("service", "scale", "--detach", f"{name}=3")
    line = reconciler.wait_for_log(f"{name}: its number of replicas was set to 3")
    assert f"back to 1. `funker scale {name}=3` pins a number" in line
    _until(lambda: _wanted(engine, name) == 1)


def _edit_labels(
    reconciler: Reconciler, engine: DockerClient, name: str, docker_command: Docker
) -> None:
    docker_command("service", "update", "--detach", "--label-add", "funker.scale.min=2", name)
    reconciler.wait_for_log(f"{name}: it is scaled automatically, from 2 to 4")
    reconciler.wait_for_log(f"{name}: 1 → 2 replicas: its minimum is 2")
    _until(lambda: _wanted(engine, name) == 2)


def _update_concurrently(reconciler: Reconciler, engine: DockerClient, name: str) -> None:
    """Update the service again and again, while the reconciler sets its number of replicas."""
    for number in range(20):
        newest = engine.api.inspect_service(name)
        spec = newest["Spec"]
        spec["Labels"] |= {"stir": str(number), "funker.scale.min": "3"}
        url = engine.api._url("/services/{0}/update", newest["ID"])
        version = {"version": newest["Version"]["Index"]}
        response = engine.api._post_json(url, data=spec, params=version)
        assert response.status_code == 200 or "out of sequence" in response.text
    reconciler.wait_for_log(f"{name}: it is scaled automatically, from 3 to 4")
    _until(lambda: _wanted(engine, name) == 3)


def _disconnect_engine(
    reconciler: Reconciler, engine: DockerClient, name: str, docker_command: Docker, socket
) -> None:
    """The reconciler loses the engine, while other clients still change the service."""
    socket.stop()
    reconciler.wait_for_log("can't reach")
    docker_command("service", "update", "--detach", "--label-add", "funker.scale.min=4", name)
    time.sleep(QUIET_S)
    assert _wanted(engine, name) == 3
    socket.start()
    reconciler.wait_for_log("the engine is reachable again")
    _until(lambda: _wanted(engine, name) == 4)


def test_a_replica_that_dies_during_an_update_gets_only_one_replacement(
    engine: DockerClient, name: str, control: str, docker_command: Docker
) -> None:
    """The swarm both restarts the replica and updates its slot, so there are two successors.

    The swarm removes one at the end of the update, but not if another update comes first.
    """
    slowly = ("--update-order=start-first", "--update-parallelism=1", "--update-delay=3s")
    with function(os.environ["DOCKER_HOST"], name):
        docker_command("service", "scale", "--detach", f"{name}=2")
        _until(lambda: len(_running(engine, name)) == 2)
        old = _running(engine, name)
        docker_command("service", "update", "--detach", "--env-add=VERSION=2", *slowly, name)
        _until(lambda: _running(engine, name) - old and len(_running(engine, name)) == 2)
        (not_yet,) = _running(engine, name) & old
        container = engine.api.inspect_task(not_yet)["Status"]["ContainerStatus"]["ContainerID"]
        engine.containers.get(container).kill()
        _until(lambda: len(_running(engine, name) - old) == 3)
        docker_command("service", "update", "--detach", name)
        reconciler = Reconciler(FUNKER_CONTROL=control, DOCKER_HOST=os.environ["DOCKER_HOST"])
        try:
            _until(lambda: len(_running(engine, name)) == 2)
        finally:
            reconciler.close()
        assert not reconciler.lines_with("Traceback"), reconciler.lines


def test_functions_return_after_an_engine_s_restart(
    single_node: Cluster, control: str, docker_command: Docker
) -> None:
    """The engine is killed with its containers. The swarm's state is on disk."""
    name, host = "restarted", single_node.hosts[0]
    with function(host, name, **{"funker.scale.min": "2"}) as client:
        reconciler = Reconciler(FUNKER_CONTROL=control, DOCKER_HOST=host)
        try:
            _until(lambda: len(_running(client, name)) == 2)
            before = _running(client, name)
            single_node.lab("restart", "1")
            _until(lambda: len(_running(client, name) - before) == 2)
            docker_command("service", "scale", "--detach", f"{name}=5", DOCKER_HOST=host)
            reconciler.wait_for_log(f"{name}: its number of replicas was set to 5")
            _until(lambda: _wanted(client, name) == 2)
        finally:
            reconciler.close()
        assert not reconciler.lines_with("Traceback"), reconciler.lines
        # The engine may return before the reconciler notices, or respond for a moment without its
        # swarm. If the kill resets a request in flight, that is a cause with a line of its own.
        outages = {*reconciler.lines_with("can't reach")} - {
            *reconciler.lines_with("reset by peer")
        }
        assert len(outages) <= 1, reconciler.lines
        assert len(reconciler.lines) == len(set(reconciler.lines)), reconciler.lines
