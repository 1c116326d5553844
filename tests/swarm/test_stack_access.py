"""The access of a stack's function, whose labels and replicas change at the same time."""

from __future__ import annotations

import base64
import json

import pytest

from tests.image_names import local_image
from tests.journeys.access import APP, App
from tests.waiting import until


@pytest.fixture
def stack(funker, control_plane, names, docker_command):
    """Yields the app of a stack, and a function that deploys a version of it."""
    name, key = names("shop"), names("key")
    image = local_image(name)
    funker.ok(
        "build", APP, "--name", name, "--port", "8000", "--command", "python3 app.py", "-t", image
    )
    token = funker.ok("keys", "create", key, "--call", "*", "--json").json["token"]

    def deploy(version, access, **variables):
        labels = {"funker.function": "true", "funker.port": "8000"}
        network = "funker" if access == "wide" else "funker-private"
        service = {
            "image": image,
            "environment": {"VERSION": str(version), "ACCESS": access, **variables},
            "networks": [network],
            "secrets": ["funker-client-key"],
            "stop_grace_period": "105s",
            "deploy": {
                "endpoint_mode": "dnsrr",
                "labels": labels | ({"funker.http.public": "true"} if access == "wide" else {}),
                "restart_policy": {"condition": "any", "delay": "0s"},
                "update_config": {"order": "start-first"},
            },
        }
        file = {
            "version": "3.8",
            "services": {"web": service},
            "networks": {network: {"external": True}},
            "secrets": {"funker-client-key": {"external": True}},
        }
        docker_command("stack", "deploy", "-c", "-", name, stdin=json.dumps(file))

    yield App(funker, control_plane, f"{name}_web", "public", token), deploy
    docker_command("stack", "rm", name)
    funker.ok("keys", "rm", key)


def test_wider_access_waits_for_the_old_replicas(stack):
    app, deploy = stack
    deploy(1, "narrow")
    app.until_settled(1, is_wide=False)
    with app.under_load():
        deploy(2, "wide", START_S="2")
        app.until_settled(2, is_wide=True)


def test_an_automatic_rollback_keeps_the_narrower_access(stack, engine, funker):
    app, deploy = stack
    deploy(1, "wide")
    app.until_settled(1, is_wide=True)

    def is_known_to_work():
        configs = engine.configs.list(filters={"label": f"funker.rollout-of={app.name}"})
        return any(
            json.loads(base64.b64decode(config.attrs["Spec"]["Data"]))["last_good"]
            for config in configs
        )

    until(is_known_to_work, "the first version's record")
    with app.under_load():
        deploy(2, "narrow", FAULT="crash after 5")
        note = "Rolled back: the narrower access stays, without `--public`"
        until(lambda: note in funker.ok("ls").stderr, "the rollback")
        app.until_settled(1, is_wide=False)
    assert funker.ok("inspect", app.name, "--json").json[0]["networks"] == ["funker-private"]
