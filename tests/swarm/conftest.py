"""The engine under test, and unique names for all that the tests create there.

scripts/test and `scripts/lab env` set the engine in the environment. Without an engine, every test
here is skipped with the reason, or fails with CI=true.
"""

from __future__ import annotations

import gc
import itertools
import json
import os
import secrets
import shutil
import subprocess
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import docker
import docker.errors
import pytest
from docker.models.containers import Container

from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import connect
from tests.cluster import Cluster, new_lab, require_lab
from tests.swarm import kept_controller
from tests.swarm.shared_lab import NODES, SharedLab

if TYPE_CHECKING:
    from tests.command_line import Funker

ROOT = Path(__file__).resolve().parents[2]
#: Part of every name of this run, so that the cleanup removes nothing else.
RUN = secrets.token_hex(3)
#: Seconds to wait for an engine. A removal may take as long as a container's grace period.
API_TIMEOUT_S = 120
#: The fixtures that start further engines. Tests that depend on one get the mark `nodes`.
LAB_FIXTURES = {"shared_lab", "separate_lab"}
_SHARED_LAB = pytest.StashKey[SharedLab]()

Names = Callable[..., str]
#: Each takes ten minutes or more. At the end of a run, the other processes would idle meanwhile.
LONG_FILES = {
    "test_adopted.py",
    "test_adopted_safety.py",
    "test_https_nodes.py",
    "test_rolling_update.py",
    "test_volumes.py",
}


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests, and begin with the files that share a controller, and the long ones."""
    indexes = [
        index for index, item in enumerate(items) if item.path.is_relative_to(Path(__file__).parent)
    ]
    ours = [items[index] for index in indexes]
    for item in ours:
        item.add_marker(pytest.mark.swarm)
        fixtures = set(getattr(item, "fixturenames", ()))
        if "control_plane" in fixtures:
            item.add_marker(pytest.mark.controller)
        if fixtures & LAB_FIXTURES:
            item.add_marker(pytest.mark.nodes)
    first = {item.path for item in ours if item.get_closest_marker("controller")}
    first |= {item.path for item in ours if item.path.name in LONG_FILES}
    for index, item in zip(
        indexes, sorted(ours, key=lambda item: item.path not in first), strict=True
    ):
        items[index] = item


@pytest.fixture(scope="session", autouse=True)
def _an_engine_with_a_swarm() -> None:
    reason = os.environ.get("FUNKER_NO_ENGINE") or _why_unavailable()
    if not reason:
        return
    if os.environ.get("CI", "").lower() == "true":
        pytest.fail(f"no engine to test on: {reason}", pytrace=False)
    pytest.skip(f"no engine to test on: {reason}")


@pytest.fixture(scope="module", autouse=True)
def _no_job_store_without_a_controller(_an_engine_with_a_swarm: None) -> None:
    kept_controller.forget_job_store()


@pytest.fixture(scope="session")
def engine(_an_engine_with_a_swarm: None) -> Iterator[docker.DockerClient]:
    """A client of the engine under test, which is a manager of its swarm."""
    client = docker.from_env(timeout=API_TIMEOUT_S)
    try:
        yield client
    finally:
        client.close()


@pytest.fixture(scope="session")
def _used_names(engine: docker.DockerClient) -> Iterator[list[str]]:
    """All names of this run. At the end, everything with these names is removed."""
    used_names: list[str] = []
    yield used_names
    if used_names:
        _remove_all_of(engine, used_names)


@pytest.fixture
def names(engine: docker.DockerClient, _used_names: list[str]) -> Iterator[Names]:
    """Make unique names: names("add") → "add-3f9c21-001".

    After the test, the services with these names are removed and their containers killed. Images,
    secrets, configs, volumes and networks stay until all tests are over, because the swarm takes
    seconds to remove a container.
    """
    yield from _name_factory(engine, _used_names)


@pytest.fixture(scope="module")
def module_names(engine: docker.DockerClient, _used_names: list[str]) -> Iterator[Names]:
    """Like `names`, but the services stay until the last test of the module."""
    yield from _name_factory(engine, _used_names)


@pytest.fixture
def name(names: Names) -> str:
    """A single name, like those of `names`."""
    return names()


@pytest.fixture
def events(engine: docker.DockerClient) -> Iterator[Callable[..., Iterator[dict[str, Any]]]]:
    """Open a stream of the engine's events from now on: events(event=["die"], label="a=b")."""
    opened = []

    def watch(**filters: str | list[str]) -> Iterator[dict[str, Any]]:
        now = time.time()
        stream = engine.events(decode=True, filters=filters, since=now, until=now + API_TIMEOUT_S)
        opened.append(stream)
        return stream

    yield watch
    for stream in opened:
        stream.close()
        stream._response.close()  # stream.close() leaves the response to the garbage collector


@dataclass(frozen=True)
class Caller:
    """A container with Python, pyzmq and the `funker` client, on networks with functions."""

    container: Container

    def run(self, code: str, *arguments: object):
        """Run a program in the container, and return the JSON that the program prints.

        `arguments` are in `sys.argv`, as JSON.
        """
        argv = [json.dumps(argument) for argument in arguments]
        code_and_output = self.container.exec_run(["python3", "-c", code, *argv], demux=True)
        stdout, stderr = (stream or b"" for stream in code_and_output.output)
        assert code_and_output.exit_code == 0, stderr.decode()
        return json.loads(stdout)


def task_of(engine: docker.DockerClient, service: str) -> Caller:
    """Wait for the container of a service with one replica."""
    deadline = time.monotonic() + API_TIMEOUT_S
    pause = threading.Event()
    while time.monotonic() < deadline:
        if containers := engine.containers.list(filters={"name": f"{service}."}):
            return Caller(containers[0])
        pause.wait(0.1)
    raise TimeoutError(f"{service} doesn't run")


@pytest.fixture(scope="module")
def start_caller(
    engine: docker.DockerClient, funker: Funker, examples: Path, module_names: Names
) -> Callable[..., Caller]:
    """Start a `Caller` on these networks: start_caller("funker", "another", VARIABLE="value")."""
    built = funker.ok("build", examples / "add", "--name", module_names("caller"))
    image = built.stdout.strip()

    def start(*networks: str, **variables: str) -> Caller:
        first, *others = networks
        container = engine.containers.create(
            image,
            name=module_names("caller"),
            entrypoint=["sleep", "infinity"],
            environment=variables,
            network=first,
            init=True,
        )
        for network in others:
            engine.networks.get(network).connect(container)
        container.start()
        return Caller(container)

    return start


@pytest.fixture(scope="session")
def own_lab(engine: docker.DockerClient) -> Cluster:
    """The lab of the engine under test. Tests with it may remove what other tests have left."""
    lab = Cluster(require_lab(engine))
    lab.read_env()
    return lab


@pytest.fixture(scope="session")
def lab_registry(own_lab: Cluster) -> str:
    """HOST:PORT of a registry that the engine under test trusts."""
    return own_lab.lab("registry").strip()


@pytest.fixture(scope="session")
def shared_lab(request: pytest.FixtureRequest, engine: docker.DockerClient) -> SharedLab:
    """Further engines with a registry, on which `shared_lab.swarm(nodes)` forms a new swarm."""
    # Each module that imports this fixture gets its own instance, so the session keeps the lab.
    session = request.session
    if _SHARED_LAB not in session.stash:
        require_lab(engine)
        stack = ExitStack()
        session.addfinalizer(stack.close)
        lab = stack.enter_context(new_lab(nodes=NODES, registry=True))
        session.stash[_SHARED_LAB] = SharedLab(lab, engine)
    return session.stash[_SHARED_LAB]


@pytest.fixture(scope="module")
def cluster(shared_lab: SharedLab) -> Iterator[Cluster]:
    """A second swarm for all tests of a module, with two nodes and a registry."""
    with shared_lab.swarm(nodes=2) as cluster:
        yield cluster


@pytest.fixture
def single_node(shared_lab: SharedLab) -> Iterator[Cluster]:
    """A second swarm, with one node. Tests may restart the node."""
    with shared_lab.swarm(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def two_nodes(shared_lab: SharedLab) -> Iterator[Cluster]:
    """A second swarm, with two nodes and a registry. Tests may take a node down."""
    with shared_lab.swarm(nodes=2) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def docker_command() -> Callable[..., None]:
    """Run docker's own command: docker_command("stack", "rm", name, stdin="", VARIABLE="value")."""
    if shutil.which("docker") is None:
        pytest.skip("needs the docker command")

    def run(*arguments: str | Path, stdin: str = "", **variables: str) -> None:
        done = subprocess.run(
            ["docker", *arguments],
            input=stdin,
            env={**os.environ, "DOCKER_BUILDKIT": "0", **variables},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr

    return run


@pytest.fixture(scope="module")
def control_plane(engine: docker.DockerClient) -> Iterator[str]:
    """Run the controller during the tests of this module, and yield the URL of its gateway.

    Functions deployed meanwhile have its key, and their calls go through the router. So a module
    with this fixture can't test direct calls.
    """
    with kept_controller.running(), closing(connect()) as connection:
        yield f"http://{Swarm(connection).gateway()}"


#: Names have leading zeros, because the engine's name filters match prefixes.
_numbers = itertools.count(1)


def _name_factory(engine: docker.DockerClient, used_names: list[str]) -> Iterator[Names]:
    created: list[str] = []

    def new_name(stem: str = "function") -> str:
        created.append(f"{stem}-{RUN}-{next(_numbers):03}")
        return created[-1]

    yield new_name
    used_names += created
    if created:
        _stop_all_of(engine, created)


def _why_unavailable() -> str:
    """Return why the tests can't run on the environment's engine, or an empty string."""
    hint = 'run scripts/test, or eval "$(scripts/lab env)" first'
    with warnings.catch_warnings():
        # Without an engine, docker's client leaves its socket to the garbage collector.
        warnings.simplefilter("ignore", ResourceWarning)
        try:
            client = docker.from_env(timeout=API_TIMEOUT_S)
        except docker.errors.DockerException as error:
            return f"{error}; {hint}"
        finally:
            gc.collect()
    try:
        swarm = client.info()["Swarm"]
    finally:
        client.close()
    if swarm["LocalNodeState"] == "active" and swarm["ControlAvailable"]:
        return ""
    return f"the engine doesn't manage a swarm; {hint}"


def _stop_all_of(engine: docker.DockerClient, names: list[str]) -> list[Container]:
    """Remove the services with these names and kill their containers. Returns the containers."""
    named = {"name": names}
    for service in engine.services.list(filters=named):
        service.remove()
    containers: list[Container] = engine.containers.list(
        all=True, filters=named, ignore_removed=True
    )
    for container in containers:
        _kill(container)
    return containers


def _remove_all_of(engine: docker.DockerClient, names: list[str]) -> None:
    """Remove everything with these names. Services go first, because they use the rest."""
    # The swarm may still be creating a container in the place of an ended replica, and has no
    # events for tasks.
    while (ended := _stop_all_of(engine, names)) or engine.api.tasks(filters={"name": names}):
        for container in ended:
            if "com.docker.swarm.task" in container.labels:
                _await_removal(container)
            else:
                _remove(container)
        time.sleep(0.05)
    for collection in (engine.secrets, engine.configs, engine.volumes):
        for resource in collection.list(filters={"name": names}):
            resource.remove()
    for network in engine.networks.list():  # the filter would miss `STACK_default`
        if any(network.name.startswith(name) for name in names):
            network.remove()
    repositories = tuple(f"/{name}:" for name in names)
    for image in engine.images.list(filters={"reference": [f"*{part}*" for part in repositories]}):
        for tag in image.tags:
            # Another function may use the same image under another name.
            if any(repository in tag for repository in repositories):
                engine.images.remove(tag)


def _kill(container: Container) -> None:
    """Kill a container, even of a task: after the service's removal, no grace period is needed."""
    try:
        container.kill()
    except docker.errors.APIError as error:
        if error.status_code not in (404, 409):  # the container is gone or has ended
            raise


def _await_removal(container: Container) -> None:
    """Wait until the swarm has removed the container of an ended task."""
    try:
        container.wait(condition="removed", timeout=API_TIMEOUT_S)
    except docker.errors.NotFound:
        return  # the container is already gone


def _remove(container: Container) -> None:
    try:
        container.remove(force=True)
    except docker.errors.NotFound:
        return  # some containers remove themselves, such as relays
