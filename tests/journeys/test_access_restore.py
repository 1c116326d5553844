"""A restore serves no version too widely, even from a backup that was made during a deploy."""

from __future__ import annotations

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.backends.local.process import remove_tree
from tests.integration.local.conftest import TemporaryMachine
from tests.journeys import test_backup
from tests.journeys.access import TRUSTED_PROXIES, App
from tests.ports import free_port
from tests.waiting import until

engine = test_backup.engine
DIRECTIONS = (("narrow", "wide"), ("wide", "narrow"))


@pytest.fixture(
    params=["local", pytest.param("swarm", marks=[pytest.mark.swarm, pytest.mark.nodes])]
)
def installation(request):
    """Yields the command, the gateway's address, and a function that destroys everything."""
    if request.param == "swarm":
        with test_backup.swarm(request.getfixturevalue("engine"), nodes=1) as (swarm, _, manager):
            swarm.funker.ok("up", "--http", "8080", env=TRUSTED_PROXIES)
            yield swarm.funker, f"{swarm.host}:8080", lambda: test_backup.wipe(swarm, manager)
        return
    with TemporaryMachine() as machine:
        machine.environ["FUNKER_BACKEND"] = "local"
        address = f"127.0.0.1:{free_port()}"
        machine.funker.ok("up", "--http", address, env=TRUSTED_PROXIES)

        def destroy():
            machine.down()
            remove_tree(machine.root)

        yield machine.funker, address, destroy


def test_no_restored_version_is_served_with_wider_access_than_its_settings_allow(
    installation, tmp_path
):
    funker, address, destroy = installation
    token = funker.ok("keys", "create", "tester", "--call", "*", "--json").json["token"]
    funker.ok("backup", "--new-key", tmp_path / "key")
    changes = {
        App(funker, address, f"public-{new}", "public", token): (old, new)
        for old, new in DIRECTIONS
    }
    for app, (old, _) in changes.items():
        assert (done := app.deploy(1, old)).code == 0, done

    with contextlib.ExitStack() as clients, ThreadPoolExecutor(len(changes)) as threads:
        for app in changes:
            clients.enter_context(app.under_load(pause_s=0.05 * len(changes)))
        deploys = [
            threads.submit(app.deploy, 2, new, START_S="5") for app, (_, new) in changes.items()
        ]
        until(lambda: "once its new replicas" in funker.ok("ls").stderr, "versions that overlap")
        funker.ok("backup", tmp_path / "backup")
        assert [deploy.result().code for deploy in deploys] == [0] * len(changes)
        destroy()
        funker.ok("restore", tmp_path / "backup", "--key", tmp_path / "key")

        for app in changes:
            served = until(lambda app=app: _served(app), f"a response of {app.name}")
            # A deploy that had narrowed the access before the backup leaves the old version closed.
            if served.version == 2:
                app.until_settled(2, is_wide=served.access == "wide")
            app.until_more_requests(10)


def _served(app):
    response = app.request(with_token=True)
    return response.version and response
