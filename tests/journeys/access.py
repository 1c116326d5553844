"""A web app whose versions have wide or narrow access, and clients that request it all the time."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import threading
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import docker

from tests.waiting import WAIT_TIMEOUT_S, until

APP = Path(__file__).parent / "access_app"
ORIGIN, OTHER_ORIGIN = "https://site.example", "https://other.example"
OFFICE = "198.51.100.1"
#: By setting and then by access, the fields of a function in `funker.yaml`.
SETTINGS = {
    "public": {"wide": {"public": True}, "narrow": {}},
    "path": {
        "wide": {"public_paths": ["/hook", "/other"]},
        "narrow": {"public_paths": ["/other"]},
    },
    "origin": {
        "wide": {"public": True, "allow_origins": [ORIGIN, OTHER_ORIGIN]},
        "narrow": {"public": True, "allow_origins": [OTHER_ORIGIN]},
    },
    "address": {"wide": {"public": True}, "narrow": {"public": True, "allow_ips": [OFFICE]}},
    "identity": {"wide": {"public": True, "login_proxy": "tester"}, "narrow": {"public": True}},
}
#: The variable of `funker up` with which the gateway takes the tests for a proxy.
TRUSTED_PROXIES = {"FUNKER_TRUSTED_PROXIES": "127.0.0.0/8,10.0.0.0/8,172.16.0.0/12"}


class Response(NamedTuple):
    status: int
    #: The version that has responded, and its own access. 0 and "" if the gateway has.
    version: int = 0
    access: str = ""
    #: Whether the client got what only wide access allows.
    is_wide: bool = False


class App:
    def __init__(self, funker, url, name, setting, token):
        self.funker, self.name, self.setting = funker, name, setting
        self.address = url.removeprefix("http://")
        self._token = token
        #: How often each response was seen, by clients without and with a token.
        self.anonymous, self.authorized = Counter(), Counter()

    def fields(self, version, access, **variables):
        env = {"VERSION": str(version), "ACCESS": access, **variables}
        server = {"port": 8000, "command": "python3 app.py", "env": env}
        return server | SETTINGS[self.setting][access]

    def deploy_command(self, version, access, *options, keep=False, **variables):
        words = ["deploy", APP, self.name, *options, *([] if keep else ["--reset"])]
        for name, value in self.fields(version, access, **variables).items():
            flag = f"--{name.replace('_', '-').removesuffix('s')}"
            if isinstance(value, dict):
                value = [f"{variable}={text}" for variable, text in value.items()]
            values = value if isinstance(value, list) else [value]
            words += [flag] if value is True else [f"{flag}={item}" for item in values]
        return words

    def deploy(self, version, access, *options, **variables):
        return self.funker(*self.deploy_command(version, access, *options, **variables))

    def request(self, *, with_token=False, name="", client=""):
        headers = {"Origin": ORIGIN, "X-Forwarded-Email": "ann@site.example", "X-Timeout": "60"}
        if client or self.setting == "address":
            headers["X-Forwarded-For"] = client or (OFFICE if with_token else "192.0.2.1")
        if with_token or self.setting == "identity":  # only the proxy's token names a user
            headers["Funker-Authorization"] = f"Bearer {self._token}"
        connection = http.client.HTTPConnection(self.address, timeout=WAIT_TIMEOUT_S)
        try:
            connection.request("GET", f"/function/{name or self.name}/hook", headers=headers)
            response = connection.getresponse()
            body = json.loads(response.read())
        except OSError, http.client.HTTPException:
            return Response(0)
        finally:
            connection.close()
        if "version" not in body:
            return Response(response.status)
        is_wide = {
            "origin": response.getheader("Access-Control-Allow-Origin") == ORIGIN,
            "identity": body["email"] is not None,
        }.get(self.setting, True)
        return Response(response.status, body["version"], body["access"], is_wide)

    @contextlib.contextmanager
    def under_load(self, pause_s=0.04):
        """Request the app during the block, and check that no version was served too widely."""
        done = threading.Event()

        def run(responses, with_token):
            while not done.wait(pause_s):
                responses[self.request(with_token=with_token)] += 1

        clients = [
            threading.Thread(target=run, args=arguments)
            for arguments in ((self.anonymous, False), (self.authorized, True))
        ]
        for client in clients:
            client.start()
        try:
            yield
        finally:
            done.set()
            for client in clients:
                client.join()
        assert self.anonymous
        forbidden = [
            response
            for response in self.anonymous
            if response.is_wide and response.access == "narrow"
        ]
        assert not forbidden, self.anonymous

    def until_served_by(self, version):
        """Wait until a client has had a response from this version."""
        until(
            lambda: any(
                response.version == version for response in [*self.authorized, *self.anonymous]
            ),
            (f"a response of version {version}", self.authorized),
        )

    def until_more_requests(self, times):
        count = self.anonymous.total() + times
        until(lambda: self.anonymous.total() >= count, "more requests")

    def until_settled(self, version, *, is_wide):
        """Wait until this version serves, and clients without a token get wide access or not."""

        def is_settled():
            served = self.request(with_token=True)
            return served.version == version and self.request().is_wide == is_wide

        until(is_settled, (f"version {version} with is_wide={is_wide}", self.anonymous))
        assert {self.request().is_wide for _ in range(5)} == {is_wide}


class Reconciler:
    """Stops and continues the reconciler of a controller."""

    def __init__(self, platform):
        self._platform = platform
        self._resume = None

    def pause(self):
        if self._platform.backend.name == "local":
            pid = self._platform.controller()["reconciler"]
        else:
            with contextlib.closing(docker.from_env()) as engine:
                (container,) = engine.containers.list(filters={"name": "funker_reconciler"})
                (pid,) = [
                    int(process[1])
                    for process in container.top()["Processes"]
                    if "tini" not in process[-1] and "docker-init" not in process[-1]
                ]
        with self._platform.no_writes():
            os.kill(pid, signal.SIGSTOP)
        self._resume = pid

    def resume(self, how=signal.SIGCONT):
        """With SIGKILL, a new reconciler takes over."""
        if self._resume is not None:
            os.kill(self._resume, how)
            self._resume = None
