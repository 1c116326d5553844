"""Deploys `examples/sandbox`, and uses it like a caller and like a person with a link."""

from __future__ import annotations

import hashlib
import http.client
import json
import secrets
import shutil
from contextlib import closing
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import urlsplit

from tests.command_line import COMMAND_TIMEOUT_S
from tests.journeys.conftest import Platform

EXAMPLE = Path(__file__).resolve().parents[2] / "examples/sandbox"


class Response(NamedTuple):
    status: int
    body: bytes
    headers: http.client.HTTPMessage


def send(method: str, url: str, body: bytes | None = None, content_type: str = "") -> Response:
    """Send a request without a token."""
    parts = urlsplit(url)
    headers = {"Content-Type": content_type} if content_type else {}
    with closing(http.client.HTTPConnection(parts.netloc, timeout=COMMAND_TIMEOUT_S)) as connection:
        connection.request(method, url.partition(parts.netloc)[2], body, headers)
        response = connection.getresponse()
        return Response(response.status, response.read(), response.headers)


def copy_example(target: Path, *, with_packages: bool = False) -> Path:
    """Copy the example. Installing its packages takes minutes on a busy machine."""
    ignored = () if with_packages else ("requirements.txt",)
    patterns = shutil.ignore_patterns("__pycache__", *ignored)
    return shutil.copytree(EXAMPLE, target, ignore=patterns, dirs_exist_ok=True)


class Sandbox:
    """A deployed sandbox. With sessions, it has the options that the guide gives."""

    def __init__(
        self,
        platform: Platform,
        name: str,
        *options: str,
        with_sessions: bool = False,
        with_packages: bool = False,
    ) -> None:
        self.platform = platform
        self.name = name
        #: SESSION_DIRECTORY, as the function sees it.
        self.storage = Path("/var/tmp")
        if with_sessions:
            options += self._storage_options()
        source = copy_example(platform.sources / name, with_packages=with_packages)
        self._deploy = ("deploy", "--reset", source, "--no-internet", *options)
        self.deploy()
        key = platform.funker.ok("mcp", name, "--json").json
        self._key_name = key["name"]
        self.token = key["token"]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.platform.funker.ok("keys", "rm", self._key_name)

    def deploy(self, *options: str) -> None:
        done = self.platform.funker.ok(*self._deploy, *options, timeout=10 * COMMAND_TIMEOUT_S)
        self.deploy_output = done.stderr

    def run(self, code: str, **arguments: object) -> dict:
        body = json.dumps({"code": code, **arguments})
        path = f"/function/{self.name}"
        status, text = self.platform.request(path, body, "application/json", token=self.token)
        assert status == 200, text
        return json.loads(text)

    def mcp_request(self, method: str, **params: object) -> dict:
        message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        status, text = self.platform.request("/mcp", message, "application/json", token=self.token)
        assert status == 200, text
        return json.loads(text)["result"]

    def call_tool(self, code: str, **arguments: object) -> dict:
        return self.mcp_request("tools/call", name=self.name, arguments={"code": code, **arguments})

    def new_session(self) -> tuple[str, str]:
        """Return the handle and the upload URL of a new session."""
        result = self.run("", session="new")
        return result["session"], result["upload_url"]

    def directory_of(self, handle: str) -> Path:
        return self.storage / "funker-sandbox" / hashlib.sha256(handle.encode()).hexdigest()

    def _storage_options(self) -> tuple[str, ...]:
        if self.platform.backend.name == "local":
            self.storage = self.platform.sources / f"{self.name}-sessions"
            self.storage.mkdir()
            options = ("--writable", str(self.storage))
        else:
            mount = f"source=sandbox-{secrets.token_hex(4)},target={self.storage}"
            options = (
                "--mount",
                mount,
                "-e",
                f"SANDBOX_URL={self.platform.url}/function/{self.name}",
            )
        return (*options, "-e", f"SESSION_DIRECTORY={self.storage}")
