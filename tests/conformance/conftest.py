"""Replicas of the runtime under test, with callers and routers."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.protocol.key_files import make_keys, parse
from tests.conformance.peers import Connect, Peers, StartReplica, StartWithRouter
from tests.conformance.replica import Replica
from tests.conformance.runtimes import RUNTIMES, Runtime
from tests.conformance.wire import Caller, Router


class ReplicaPrestarter:
    """Starts the next plain replica while a test runs, because most tests need a plain replica."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._next: Replica | None = None

    def take(self) -> Replica:
        taken = self._next or Replica(self._runtime, {})
        self._next = Replica(self._runtime, {})
        return taken

    def close(self) -> None:
        if self._next is not None:
            self._next.stop()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test with each runtime of the table, unless the file restricts them.

    ISOLATION = "process" selects the runtimes with this isolation. TESTS_MAIN_PROCESS = True
    runs the tests once for each implementation of the replica's main process.
    """
    if "runtime" in metafunc.fixturenames:
        wanted = getattr(metafunc.module, "ISOLATION", None)
        tests_main_process = getattr(metafunc.module, "TESTS_MAIN_PROCESS", False)
        runtimes = [one for one in RUNTIMES if wanted in (None, one.isolation)]
        runtimes = [one for one in runtimes if not (tests_main_process and one.shares_main_process)]
        test = metafunc.function.__name__
        runtimes = [one for one in runtimes if not one.required_tests or test in one.required_tests]
        params = [pytest.param(one, id=one.id, marks=one.marks) for one in runtimes]
        metafunc.parametrize("runtime", params, indirect=True, scope="session")


@pytest.fixture(scope="session")
def runtime(request: pytest.FixtureRequest) -> Runtime:
    runtime: Runtime = request.param
    if missing := runtime.missing_program():
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)(missing)
    return runtime


@pytest.fixture(scope="session")
def prestarter(runtime: Runtime) -> Iterator[ReplicaPrestarter]:
    prestarter = ReplicaPrestarter(runtime)
    yield prestarter
    prestarter.close()


@pytest.fixture
def start_replica(runtime: Runtime, prestarter: ReplicaPrestarter) -> Iterator[StartReplica]:
    """Start a replica with these environment variables: start(FUNKER_TIMEOUT="1s", …)."""
    started: list[Replica] = []

    def start(*, pass_fds: tuple[int, ...] = (), **variables: str) -> Replica:
        plain = not variables and not pass_fds
        replica = prestarter.take() if plain else Replica(runtime, variables, pass_fds)
        started.append(replica)
        return replica

    yield start
    for replica in started:
        replica.stop()


@pytest.fixture
def replica(start_replica: StartReplica) -> Replica:
    """A replica without further variables."""
    return start_replica()


@pytest.fixture
def peers() -> Iterator[Peers]:
    peers = Peers()
    yield peers
    peers.close()


@pytest.fixture
def connect(peers: Peers) -> Connect:
    """Connect another caller: dial(replica)."""
    return peers.caller


@pytest.fixture
def caller(replica: Replica, connect: Connect) -> Caller:
    """A caller of `replica`."""
    return connect(replica)


@pytest.fixture
def start_with_router(peers: Peers, start_replica: StartReplica, tmp_path: Path) -> StartWithRouter:
    """A replica and its router, with keys: routed(FUNKER_TIMEOUT="1s", …)."""

    def start(*, secure: bool = True, **variables: str) -> tuple[Replica, Router]:
        if not secure:
            router = peers.router()
            return start_replica(FUNKER_ROUTER=router.address, **variables), router
        own, given = make_keys()
        fields = parse(own)
        keys = fields["ROUTER_PUBLIC"].encode(), fields["ROUTER_SECRET"].encode()
        router = peers.router(keys=keys)
        file = tmp_path / "client-key"
        file.write_text(given)
        told = {"FUNKER_ROUTER": router.address, "FUNKER_KEY_FILE": str(file), **variables}
        return start_replica(**told), router

    return start
