"""Fixtures: a router process that tests can stop and start, and replicas."""

from __future__ import annotations

import asyncio
import json
import shutil
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.client.transport import direct, event_loop, threaded
from funker.protocol.key_files import make_keys, router_keys
from funker.reconciler.router_link import Link
from tests.limits import without_limits
from tests.warm_python import Popen

WORK = """
    import os, time
    from reporting import report

    def handle(n=0, wait=False):
        with open("../ledger", "a") as ledger:
            ledger.write(f"{n}\\n")
        report(f"started {n} {os.getpid()}")
        while wait:
            time.sleep(1)
        return n
"""


#: The functions that tests start.
NAMES = ("count", "digest", "size", "stuck", "work")


def run_in_thread(coroutine):
    """Like `asyncio.run`, but also while Playwright's event loop occupies this thread."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, coroutine).result()


class RouterProcess:
    """A router's process that can stop and start, and its key files."""

    def __init__(self, directory, environment, endpoint):
        self.endpoint = endpoint
        router, client_key = make_keys(address=endpoint)
        self.client_file = directory / "client-key"
        self.client_file.write_text(client_key)
        (directory / "router-key").write_text(router)
        self.environment = environment | {
            "FUNKER_LISTEN": endpoint,
            "FUNKER_CONTROL": f"ipc://{directory}/control",
            "FUNKER_ROUTER_KEY_FILE": str(directory / "router-key"),
            "FUNKER_HANDOUTS": str(directory / "handouts"),
        }
        self.process = None

    def start(self, *, with_catalogue=True, without=()):
        """`without` names time limits, as for `without_limits`."""
        self.process = Popen(
            without_limits("funker.router", *without),
            env=self.environment,
            stderr=subprocess.PIPE,
        )
        first = self.process.stderr.readline().decode()
        assert "serving" in first, first + self.process.stderr.read().decode()
        if with_catalogue:
            run_in_thread(self._send_catalogue())

    def restart_without_state(self):
        """Start the router on another node, without its dispatch log and its catalogue."""
        self.stop()
        shutil.rmtree(self.environment["FUNKER_HANDOUTS"])
        self.start(with_catalogue=False)

    async def _send_catalogue(self):
        """Send the router's first SNAPSHOT. Before that, a router refuses no key.

        Calls of these functions wait for a replica, however long its start takes.
        """
        own = router_keys(self.environment["FUNKER_ROUTER_KEY_FILE"]).as_client
        link = Link(self.environment["FUNKER_CONTROL"], own)
        await link.report(
            json.dumps({"functions": {name: {"names": []} for name in NAMES}}).encode()
        )
        link.close()

    def stop(self):
        if self.process is not None:
            self.process.send_signal(signal.SIGKILL)
            self.process.communicate()
            self.process = None


@pytest.fixture
def router(tmp_path, environment, monkeypatch, request):
    """A router for the calls of this process. `start` starts the router."""
    router = RouterProcess(
        tmp_path, environment, getattr(request, "param", None) or f"ipc://{tmp_path}/router"
    )
    monkeypatch.setenv("FUNKER_KEY_FILE", str(router.client_file))
    set_router_wait(monkeypatch, 30)  # on a busy machine, connecting takes seconds
    yield router
    router.stop()


@pytest.fixture
def short_router_wait(router, monkeypatch):
    """Let queries, and calls that don't wait until their deadline, fail soon without a router."""
    set_router_wait(monkeypatch, 0.3)


def set_router_wait(monkeypatch, seconds):
    monkeypatch.setattr(threaded, "ROUTER_WAIT_S", seconds)
    monkeypatch.setattr(event_loop.LoopTransport, "wait_s", seconds)


@pytest.fixture
def start_replicas(start_replica, router, monkeypatch):
    """Start replicas that join the router. With FUNKER_KEY_FILE="", they take direct calls."""
    known = {}
    resolve = direct._addresses

    def addresses(name):
        return resolve(name) if ":" in name else tuple(known.get(name, ()))

    monkeypatch.setattr(direct, "_addresses", addresses)

    def start(number=1, code=WORK, name="work", **variables):
        variables = {"FUNKER_KEY_FILE": str(router.client_file), **variables}
        replicas = [start_replica(code, name=name, **variables) for _ in range(number)]
        known[name] = [*known.get(name, []), *(replica.address for replica in replicas)]
        return replicas

    return start
