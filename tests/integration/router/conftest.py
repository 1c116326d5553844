"""A router process, and replicas that register with the router."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.router.router_process import WORK, RouterProcess


@pytest.fixture
def router(tmp_path, environment, monkeypatch):
    """A router for the calls of this process."""
    router = RouterProcess(tmp_path, environment)
    for name, value in router.variables.items():
        monkeypatch.setenv(name, value)
    yield router
    router.close()


@pytest.fixture
def start_replicas(start_replica, router):
    """Start replicas of a function: start_replicas(2)."""

    def start(number=1, code=WORK, name="work"):
        return [start_replica(code, name=name, **router.variables) for _ in range(number)]

    return start


@pytest.fixture
def threads():
    with ThreadPoolExecutor(32) as threads:
        yield threads
