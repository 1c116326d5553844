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
        replica = self._next or Replica(self._runtime, {})
        self._next = Replica(self._runtime, {})
        return replica

    def close(self) -> None:
        if self._next is not None:
            self._next.stop()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test with each runtime of the table, unless the file restricts them.

    ISOLATION = "process" selects the runtimes with this isolation. TESTS_MAIN_PROCESS = True
    runs the tests once for each implementation of the replica's main process.
    """
    if "runtime" in metafunc.fixturenames:
        isolation = getattr(metafunc.module, "ISOLATION", None)
        tests_main_process = getattr(metafunc.module, "TESTS_MAIN_PROCESS", False)
        runtimes = [candidate for candidate in RUNTIMES if isolation in (None, candidate.isolation)]
        runtimes = [
            candidate
            for candidate in runtimes
            if not (tests_main_process and candidate.shares_main_process)
        ]
        test = metafunc.function.__name__
        runtimes = [
            candidate
            for candidate in runtimes
            if not candidate.required_tests or test in candidate.required_tests
        ]
        params = [pytest.param(candidate, id=candidate.id) for candidate in runtimes]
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
    """Start a replica with these environment variables: start_replica(FUNKER_TIMEOUT="1s", …)."""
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
    """Connect another caller: connect(replica)."""
    return peers.caller


@pytest.fixture
def caller(replica: Replica, connect: Connect) -> Caller:
    """A caller of `replica`."""
    return connect(replica)


@pytest.fixture
def start_with_router(peers: Peers, start_replica: StartReplica, tmp_path: Path) -> StartWithRouter:
    """A replica and its router, with keys: start_with_router(FUNKER_TIMEOUT="1s", …)."""

    def start(*, secure: bool = True, **variables: str) -> tuple[Replica, Router]:
        if not secure:
            router = peers.router()
            return start_replica(FUNKER_ROUTER=router.address, **variables), router
        router_key, client_key = make_keys()
        fields = parse(router_key)
        keys = fields["ROUTER_PUBLIC"].encode(), fields["ROUTER_SECRET"].encode()
        router = peers.router(keys=keys)
        file = tmp_path / "client-key"
        file.write_text(client_key)
        environment = {"FUNKER_ROUTER": router.address, "FUNKER_KEY_FILE": str(file), **variables}
        return start_replica(**environment), router

    return start
