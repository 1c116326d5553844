"""A router process, and replicas that register with the router."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.integration.router.hub import WORK, Hub


@pytest.fixture
def hub(tmp_path, environment, monkeypatch):
    """A router for the calls of this process."""
    hub = Hub(tmp_path, environment)
    for name, value in hub.variables.items():
        monkeypatch.setenv(name, value)
    yield hub
    hub.close()


@pytest.fixture
def pool(serve, hub):
    """Start replicas of a function: pool(2)."""

    def start(number=1, code=WORK, name="work"):
        return [serve(code, name=name, **hub.variables) for _ in range(number)]

    return start


@pytest.fixture
def threads():
    with ThreadPoolExecutor(32) as threads:
        yield threads
