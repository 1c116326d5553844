"""Owners and visitors of web apps that use the settings for production."""

from __future__ import annotations

import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor

from tests.journeys.day.user import User
from tests.journeys.echo_app import EchoApp

#: All nodes are on this machine, so each has the apps' directories.
ON_ANY_NODE = ("--label", "funker.shared-volumes=true")


class GitServerOwner(User):
    """Updates an app that locks and migrates its data, while a webhook keeps arriving."""

    interval_s = 90.0
    callers = 2
    OPTIONS = (
        *("-e", "LOCK=1", "--update-order", "stop-first", "--public-path", "/hooks"),
        *("--release-command", "python3 app.py migrate", "--health-path", "/"),
    )

    def set_up(self) -> None:
        self.uses("forge")
        self._app = EchoApp(self.soak.hosting.platform, "forge")
        self._app.arguments += ON_ANY_NODE if "--mount" in self._app.arguments else ()
        self._versions = itertools.count(1)
        self._deploy(next(self._versions))

    def step(self) -> None:
        version = next(self._versions)
        with ThreadPoolExecutor(1) as thread:
            deploying = thread.submit(self._update, version)
            while not deploying.done():
                with self.operation(runs=0):
                    self.request(self._app, "POST", "/hooks/push", b"{}")
                time.sleep(1)

    def _update(self, version: int) -> None:
        with self.operation(runs=0):
            self._deploy(version)
            served = json.loads(self.request(self._app, "GET", "/hooks").body)["version"]
            assert served == str(version), f"version {served} serves instead of {version}"
            assert self._app.events().count(f"migrate {version}") == 1, self._app.events()
            self.request(self._app, "GET", "/admin", statuses=(401,))

    def _deploy(self, version: int) -> None:
        self._app.edit()
        self.run(
            "deploy", "--reset", *self._app.arguments, *self.OPTIONS, "-e", f"VERSION={version}"
        )


class StickyVisitor(User):
    """Keeps a sticky session, which may only move together with its cookie."""

    interval_s = 5.0

    def set_up(self) -> None:
        self.uses("salon")
        self._app = EchoApp(self.soak.hosting.platform, "salon")
        self._app.arguments += ON_ANY_NODE if "--mount" in self._app.arguments else ()
        self.run("deploy", *self._app.arguments, "--public", "--sticky", "--replicas", "2")
        self._cookie = self._server = ""

    def step(self) -> None:
        with self.operation(runs=0):
            response = self.request(self._app, "GET", "/", Cookie=self._cookie)
            server = json.loads(response.body)["server"]
            if cookie := response.headers["set-cookie"]:
                self._cookie, self._server = cookie.partition(";")[0], server
            assert server == self._server, f"the session moved from {self._server} to {server}"
