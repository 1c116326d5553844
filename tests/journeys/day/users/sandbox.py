"""Users of the sandbox."""

from __future__ import annotations

import json
import os
import secrets
from pathlib import Path

from tests.journeys.day.user import User
from tests.journeys.sandbox import copy_example
from tests.journeys.website import Website

REVERSE = "open('out', 'w').write(open('in').read()[::-1])"


class SandboxUser(User):
    """Uploads a file to a session, runs code on it, and downloads the result a step later."""

    interval_s = 45.0

    def set_up(self) -> None:
        deployment = self.soak.deployment
        self.uses("sandbox")
        storage = deployment.harness.ledger_path  # all nodes have the ledger's directory
        options = ("--min=0", "--idle=20s", "--slots=1", "-e", f"SESSION_DIRECTORY={storage}")
        if deployment.backend.name == "local":
            options += ("--writable", storage)
        self.run(
            "deploy",
            copy_example(deployment.sources / "sandbox"),
            *deployment.ledger_options,
            *options,
        )
        self._session = json.loads(self.call("sandbox", code="", session="new"))["session"]
        #: The content of the file `out`. None if a failed run may have changed it.
        self._expected: bytes | None = None

    def step(self) -> None:
        with self.operation(runs=0):
            if self._expected is not None:
                assert self._transfer("GET", "out") == self._expected
            self._expected = None
            text = secrets.token_hex(8).encode()
            self._transfer("PUT", "in", text)
            result = json.loads(self.call("sandbox", code=REVERSE, session=self._session))
            assert [*result["downloads"]] == ["out"], result
            self._expected = text[::-1]

    def _transfer(self, method: str, name: str, body: bytes | None = None) -> bytes:
        site = Website("sandbox", self.soak.deployment.address, ledger=Path(os.devnull))
        path = f"/function/sandbox/files/{self._session}/{name}"
        return self.request(site, method, path, body, statuses=(200, 201)).body
