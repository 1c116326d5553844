"""The right to call a function includes neither other keys' calls nor the right to debug."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from funker.backends.local.install import lifecycle
from funker.deploy.keys import create_key
from funker.jobs.api.jobs_function import REQUESTS as JOB_REQUESTS
from funker.jobs.dashboard.dashboard_function import REQUESTS as DASHBOARD_REQUESTS
from funker.protocol.key_files import read_client_keys
from funker.protocol.key_permissions import DASHBOARD_FUNCTION, FLEET, JOBS, METRICS
from tests.integration.local.conftest import TemporaryMachine
from tests.integration.local.test_hidden_errors import SECRET, Gateway
from tests.waiting import until

GRANTS = {
    "ada": ["shop", JOBS],
    "bob": ["*", JOBS],
    "admin": ["*", JOBS, FLEET],
    "prometheus": [METRICS],
}


class Shop(Gateway):
    """A function whose only call, which is Ada's, has the secret in its path, output and error."""

    def __init__(self, machine):
        super().__init__(machine)
        self.deploy("shop", "--isolation=none")
        self.tokens = {}
        for name, grants in GRANTS.items():
            key = create_key(machine.backend, name, call=grants, serve=[])
            self.tokens[name] = key.token
            (machine.sources / f"{name}.key").write_text(key.file)
        response = self.request(f"/function/shop/{SECRET}?way=raise", token=self.tokens["ada"])
        self.call_id = re.search(r"x-call-id: (\S+)", response)[1]
        until(lambda: SECRET in self.send("admin", JOBS, do="calls"))
        until(lambda: SECRET in self.send("admin", DASHBOARD_FUNCTION, do="functions"))

    def send(self, key, function, **fields):
        path = f"/function/{function}"
        body = json.dumps(fields)
        return self.request(path, "POST", self.tokens[key], body, content_type="application/json")

    def command(self, key, *words):
        file = self.machine.sources / f"{key}.key"
        done = self.machine.funker(*words, env={"FUNKER_KEY_FILE": str(file)})
        return done.stdout + done.stderr

    def leaks(self, key):
        """Return the requests to built-in functions whose results have the secret."""
        return {
            f"{function} {operation}"
            for function, requests in (
                (JOBS, JOB_REQUESTS),
                (DASHBOARD_FUNCTION, DASHBOARD_REQUESTS),
            )
            for operation in requests
            for fields in ({}, {"id": self.call_id}, {"name": "shop"})
            if SECRET in self.send(key, function, do=operation, **fields)
        }


@pytest.fixture(scope="module")
def shop():
    with TemporaryMachine() as machine:
        yield Shop(machine)


def test_built_in_functions_show_a_call_only_to_its_key_and_to_the_fleet_s(shop):
    records = {"funker.jobs calls", "funker.jobs tree", "funker.page calls", "funker.page call"}
    assert shop.leaks("ada") == records
    assert shop.leaks("admin") == records | {"funker.page functions", "funker.page function"}
    assert shop.leaks("bob") == shop.leaks("prometheus") == set()


@pytest.mark.smoke
@pytest.mark.parametrize(("key", "is_shown"), [("ada", True), ("admin", True), ("bob", False)])
def test_commands_show_a_call_only_to_its_key_and_to_the_fleet_s(shop, key, is_shown):
    assert (SECRET in shop.command(key, "logs", "shop", "--call", shop.call_id)) == is_shown
    assert (SECRET in shop.command(key, "calls", "shop", "-o", "json")) == is_shown


@pytest.mark.parametrize("key", ["ada", "admin"])
def test_the_router_s_status_quotes_an_error_only_for_the_fleet_s_key(shop, key):
    keys = read_client_keys(str(shop.machine.sources / f"{key}.key"))
    with lifecycle.connected(shop.machine.state, keys) as router:
        status = router.query("status")
    assert status["functions"]["shop"]["recent"]["errors"] == 1
    assert (SECRET in json.dumps(status)) == (key == "admin")


def test_a_token_for_metrics_sees_all_functions_and_calls_none(shop):
    token = shop.tokens["prometheus"]
    shop.deploy("blog", "--public", "--isolation=none")
    metrics = shop.request("/metrics", token=token)
    assert 'funker_calls_total{function="shop",outcome="function_error"} 1' in metrics
    assert 'funker_failed_jobs{function="shop"} 0' in metrics
    for function in ("shop", "blog"):
        for prefix in ("function", "async-function"):
            assert shop.request(f"/{prefix}/{function}", "POST", token).startswith("403")


@pytest.mark.parametrize(
    "words",
    [
        ("keys", "create", "plain", "--call=shop"),
        ("keys", "create", "json", "--call=shop", "--json"),
        ("keys", "shared"),
        ("mcp", "shop"),
    ],
    ids=" ".join,
)
def test_only_its_owner_can_read_a_file_that_a_key_is_printed_to(shop, tmp_path, words):
    file = tmp_path / "output"
    file.touch(0o644)
    with file.open("w") as stdout:
        command = [Path(sys.executable).with_name("funker"), *words]
        subprocess.run(command, env=shop.machine.environ, stdout=stdout, check=True)
    assert (file.stat().st_mode & 0o777, bool(file.read_text())) == (0o600, True)
