"""Keeps the swarm's controller running from one test file to the next.

Starting and removing a controller takes ten seconds. Tests that can reuse the controller of earlier
tests are marked `controller`. All other tests start without a controller.
"""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Iterator

import pytest

from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.services import components
from funker.backends.swarm.volumes import store
from tests.command_line import Funker
from tests.ports import free_port

#: The host name of the dashboard.
DASHBOARD_HOST = "funker.example.com"
#: The same port for all tests, because another port would restart the gateway.
_port = functools.cache(free_port)
#: Whether the next test of this process has the mark.
_is_wanted = False


def before_teardown(next_test: pytest.Item | None) -> None:
    global _is_wanted
    _is_wanted = bool(next_test and next_test.get_closest_marker("controller"))


def forget_job_store() -> None:
    """Remove the record of a stopped controller's job store, so that deploys need no controller."""
    with contextlib.closing(connect()) as engine:
        if not components.services(engine) and (record := store.load(engine).of_component("jobs")):
            store.remove(engine, record)


@contextlib.contextmanager
def running() -> Iterator[None]:
    """Run the controller during the block, and afterwards if the next test can use it."""
    funker = Funker({**os.environ, "FUNKER_BACKEND": "swarm"})
    funker.ok("up", "--reset", "--http", str(_port()), "--dashboard-host", DASHBOARD_HOST)
    yield
    if not _is_wanted:
        down = funker.ok("down", "-y")
        assert "the keys stay" not in f"{down}", "later functions would take no direct calls"
