"""Deploys the app in `websites/echo` from source on either backend, and sends it requests."""

from __future__ import annotations

import contextlib
import json
import shutil
import threading
import time
from collections.abc import Iterator
from typing import Any

from funker.backends.local.backend import Local
from funker.gateway.proxy.reservations import IDLE_TIMEOUT_S
from tests.command_line import Finished
from tests.journeys.conftest import Platform
from tests.journeys.hosting import APPS
from tests.journeys.website import PAUSE_S, Website
from tests.ports import free_port
from tests.waiting import until


class EchoApp(Website):
    """The app has the host name NAME.test, and keeps its data in a directory of this machine."""

    def __init__(self, platform: Platform, name: str, *, website: str = "echo") -> None:
        host, _, port = platform.url.removeprefix("http://").partition(":")
        self.platform = platform
        self.data = platform.sources / f"{name}-data"
        self.data.mkdir()
        self.data.chmod(0o777)
        super().__init__(name, (host, int(port)), self.data / "events")
        self.source = shutil.copytree(APPS / website, platform.sources / name)
        #: For `funker deploy`.
        self.arguments = [str(self.source), "--http-host", self.host, "--port", str(free_port())]
        self.arguments += ["--command", "python3 app.py"]
        if isinstance(platform.backend, Local):
            self.arguments += ["-e", f"DATA={self.data}"]
        else:
            mount = f"type=bind,source={self.data},target=/data"
            self.arguments += ["-e", "DATA=/data", "--mount", mount]

    def try_deploy(self, *options: str) -> Finished:
        return self.platform.funker("deploy", "--reset", *self.arguments, *options)

    def deploy(self, *options: str) -> Finished:
        finished = self.try_deploy(*options)
        assert finished.code == 0, finished
        return finished

    def edit(self) -> None:
        """Change the source, so that the next deploy has a new image."""
        with (self.source / "app.py").open("a") as file:
            file.write("# edited\n")

    def echo(self, path: str = "/", method: str = "GET", **headers: str) -> dict[str, Any]:
        """Send a request, and return what the app has received."""
        response = self.request(method, path, **headers)
        assert response.status == 200, response.body
        return json.loads(response.body)

    def servers(self) -> set[str]:
        """Return the servers that respond to a few requests, each over a new reservation."""
        servers = set()
        for _ in range(4):
            servers.add(self.echo()["server"])
            time.sleep(2 * IDLE_TIMEOUT_S + 0.1)
        return servers

    def events(self) -> list[str]:
        """Return what the app's processes have done so far, such as `migrate 2` or `serve 2`."""
        return self.ledger.read_text().splitlines()


@contextlib.contextmanager
def continuous_requests(app: EchoApp) -> Iterator[None]:
    """Send requests during the block, and check that the app has responded to all of them."""
    until(lambda: app.request("GET", "/").status == 200)
    results, is_done = [], threading.Event()

    def send_requests() -> None:
        while not is_done.wait(PAUSE_S):
            try:
                response = app.request("GET", "/")
                results.append(response.status == 200 or response.body)
            except OSError as error:
                results.append(error)

    thread = threading.Thread(target=send_requests)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()
    assert set(results) == {True}
