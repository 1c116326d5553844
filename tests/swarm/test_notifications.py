"""`funker up --notify` and `--heartbeat` on a swarm."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from docker import DockerClient

from funker.backends.labelled_store import ALERTS_LABEL
from funker.notifications.alerts import FIRING_DELAY_S
from funker.notifications.messages import TEST_BODY
from tests.notification_servers import SECRET, address_for_containers, webhook
from tests.swarm.conftest import Names
from tests.waiting import WAIT_TIMEOUT_S, until

if TYPE_CHECKING:
    from tests.command_line import Funker


def test_a_failed_run_is_reported_and_the_urls_stay_secret(
    funker: Funker, engine: DockerClient, names: Names, tmp_path: Path
) -> None:
    def url_secrets() -> list[str]:
        return [
            secret.name
            for label in ("funker.notify", "funker.heartbeat")
            for secret in engine.secrets.list(filters={"label": label})
        ]

    name = names("nightly")
    (tmp_path / "handler.py").write_text("def handle(): raise OSError('no room')")
    with webhook(address_for_containers(engine)) as server:
        options = ("--notify", server.url, "--heartbeat", server.heartbeat_url)
        try:
            first = funker.ok("up", "--reset", *options)
            assert "sent a test message to a webhook" in first.stdout
            assert server.messages == [TEST_BODY]
            until(lambda: server.heartbeats >= 2, "the reconciler's heartbeat")

            before = url_secrets(), engine.api.inspect_service("funker_reconciler")["Spec"]
            with webhook(address_for_containers(engine)) as revoked:
                revoked.status = 404
                refused = funker("up", "--notify", revoked.url)
            assert "a webhook responded with HTTP status 404" in refused.stderr
            again = funker.ok("up")
            assert (
                url_secrets(),
                engine.api.inspect_service("funker_reconciler")["Spec"],
            ) == before

            funker.ok("deploy", tmp_path, name, "--schedule", "@daily")
            funker.ok("jobs", "run", name)
            until(
                lambda: server.messages[1:], "the message", within=FIRING_DELAY_S + WAIT_TIMEOUT_S
            )
            assert server.messages[1].startswith(f"Problem: {name}: 1 failed job")

            configs = engine.api.configs()
            assert any(ALERTS_LABEL in config["Spec"]["Labels"] for config in configs)
            log = b"".join(engine.api.service_logs("funker_reconciler", stdout=True, stderr=True))
            visible = json.dumps([engine.api.services(), engine.api.secrets(), configs])
            assert SECRET not in f"{first}{refused}{again}{log!r}{visible}"

            funker.ok("up", "--notify", "off", "--heartbeat", "off")
            assert url_secrets() == []
        finally:
            funker("rm", "-y", name)
            funker("up", "--reset")
            funker.ok("down", "-y")
            for config in engine.configs.list(filters={"label": ALERTS_LABEL}):
                config.remove()
