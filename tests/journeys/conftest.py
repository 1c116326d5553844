"""Backends with a running controller: on this machine, and on a swarm."""

from __future__ import annotations

import contextlib
import os
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.backends.base import Backend
from funker.backends.local.process import remove_tree
from tests.command_line import Funker
from tests.integration.local.conftest import Machine
from tests.ports import free_port
from tests.swarm import kept_controller
from tests.waiting import WAIT_TIMEOUT_S


class Home:
    """The tools of a user: a directory for sources, the command line and an HTTP client."""

    url: str
    sources: Path
    funker: Funker
    backend: Backend

    write = Machine.write

    def ask(
        self, path: str, body: str | bytes | None = None, kind: str = "", *, token: str = ""
    ) -> tuple[int, str]:
        """Send a request like curl, and return the answer's status and text.

        Without a `kind`, the body has curl's default content type.
        """
        data = body.encode() if isinstance(body, str) else body
        headers = {"Content-Type": kind or "application/x-www-form-urlencoded"} if data else {}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        request = urllib.request.Request(self.url + path, data, headers)
        try:
            with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()


class LocalHome(Home, Machine):
    """A controller on this machine, only for the tests of one module."""


@pytest.fixture(scope="module")
def local_home() -> Iterator[LocalHome]:
    """A local controller, which `funker.call` in this process also finds."""
    with _local() as home:
        yield home


@pytest.fixture(
    scope="module",
    params=["local", pytest.param("swarm", marks=[pytest.mark.swarm, pytest.mark.controller])],
)
def home(request: pytest.FixtureRequest) -> Iterator[Home]:
    """Each backend in turn."""
    with {"local": _local, "swarm": _swarm}[request.param]() as home:
        yield home


@contextlib.contextmanager
def _local() -> Iterator[LocalHome]:
    place = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))  # a short path for sockets
    home = LocalHome(place / "state", place)
    port = free_port()
    home.url = f"http://127.0.0.1:{port}"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FUNKER_STATE_DIR", str(home.root))
        patch.setenv("FUNKER_ROUTER", home.state.router_endpoint)
        try:
            home.backend.up({"FUNKER_HTTP": str(port)})
            yield home
            home.down()
            assert home.is_clear(), home.processes()
        finally:
            home.kill_all()
            remove_tree(place)


@contextlib.contextmanager
def _swarm() -> Iterator[Home]:
    from funker.backends.swarm.backend import Swarm
    from funker.backends.swarm.engine.client import connect

    if reason := os.environ.get("FUNKER_NO_ENGINE", ""):
        pytest.skip(reason)
    if "FUNKER_LAB_DIR" not in os.environ:
        pytest.skip("functions have the names that people give them, which others here may have")
    home = Home()
    home.funker = Funker({**os.environ, "FUNKER_BACKEND": "swarm"})
    with (
        tempfile.TemporaryDirectory() as place,
        contextlib.closing(connect()) as engine,
        kept_controller.running(),
    ):
        home.sources, home.backend = Path(place), Swarm(engine)
        home.url = f"http://{home.backend.gateway()}"
        yield home
        if left := home.funker.ok("ls", "-q").stdout.split():
            home.funker.ok("rm", "-y", *left)
