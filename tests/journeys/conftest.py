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


class Platform:
    """A backend with a running controller, a directory for sources, the CLI and an HTTP client."""

    url: str
    sources: Path
    funker: Funker
    backend: Backend

    write = Machine.write

    def no_writes(self) -> contextlib.AbstractContextManager[None]:
        """Suspend processes in this block. One that has the local write lock blocks all others."""
        return self.state.write_lock() if isinstance(self, Machine) else contextlib.nullcontext()

    def request(
        self, path: str, body: str | bytes | None = None, content_type: str = "", *, token: str = ""
    ) -> tuple[int, str]:
        """Send a request like curl, and return the response's status and text.

        Without a `content_type`, the body has curl's default content type.
        """
        data = body.encode() if isinstance(body, str) else body
        headers = (
            {"Content-Type": content_type or "application/x-www-form-urlencoded"} if data else {}
        )
        if token:
            headers["Authorization"] = f"Bearer {token}"
        request = urllib.request.Request(self.url + path, data, headers)
        try:
            with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()


class LocalPlatform(Platform, Machine):
    """A controller on this machine, only for the tests of one module."""


@pytest.fixture(scope="module")
def local_platform() -> Iterator[LocalPlatform]:
    """A local controller, which `funker.call` in this process also finds."""
    with _local() as platform:
        yield platform


@pytest.fixture(scope="module", params=["local"])
def platform(request: pytest.FixtureRequest) -> Iterator[Platform]:
    """The backend that the test has chosen with `tests.backend_cases`."""
    with {"local": _local, "swarm": _swarm}[request.param]() as platform:
        yield platform


@contextlib.contextmanager
def _local() -> Iterator[LocalPlatform]:
    directory = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))  # a short path for sockets
    platform = LocalPlatform(directory / "state", directory)
    port = free_port()
    platform.url = f"http://127.0.0.1:{port}"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FUNKER_STATE_DIR", str(platform.root))
        patch.setenv("FUNKER_ROUTER", platform.state.router_endpoint)
        try:
            platform.backend.up({"FUNKER_HTTP": str(port)})
            yield platform
            platform.down()
            assert platform.is_clean(), platform.processes()
        finally:
            platform.kill_all()
            remove_tree(directory)


@contextlib.contextmanager
def _swarm() -> Iterator[Platform]:
    from funker.backends.swarm.backend import Swarm
    from funker.backends.swarm.engine.client import connect

    if reason := os.environ.get("FUNKER_NO_ENGINE", ""):
        pytest.skip(reason)
    if "FUNKER_LAB_DIR" not in os.environ:
        pytest.skip("functions have the names that people give them, which others here may have")
    platform = Platform()
    platform.funker = Funker({**os.environ, "FUNKER_BACKEND": "swarm"})
    with (
        tempfile.TemporaryDirectory() as directory,
        contextlib.closing(connect()) as engine,
        kept_controller.running(),
    ):
        platform.sources, platform.backend = Path(directory), Swarm(engine)
        platform.url = f"http://{platform.backend.gateway()}"
        yield platform
        if remaining := platform.funker.ok("ls", "-q").stdout.split():
            platform.funker.ok("rm", "-y", *remaining)
