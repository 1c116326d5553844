"""Storing and replacing the reconciler's registry credentials. No engine."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import docker.auth
import docker.errors
import pytest

from funker.backends.errors import BackendError
from funker.backends.swarm.control_plane.optional_secret import OptionalSecret
from funker.backends.swarm.control_plane.registry_auth import updated
from funker.spec import SpecError
from tests.unit.backends.controllers import controller_of
from tests.unit.backends.swarm.control_plane.test_secrets import Engine

Configure = Callable[..., None]


class EngineWithRegistry(Engine):
    """Accepts every password except `typo`, and keeps the content of the newest secret."""

    content = b""

    def login(self, _username: str, password: str, **_: object) -> None:
        if password == "typo":
            raise docker.errors.APIError("", explanation="401 Unauthorized")

    def create_secret(self, name: str, content: bytes, labels: Any) -> dict[str, Any]:
        self.content = content
        return super().create_secret(name, content, labels)


@pytest.fixture
def engine() -> Any:
    return EngineWithRegistry()


@pytest.fixture
def configure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Configure:
    """Write the operator's config.json."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))

    def write(**config: object) -> None:
        (tmp_path / "config.json").write_text(json.dumps(config))

    write(auths={"ghcr.io": login("first"), "other.example": login("private")})
    return write


def login(password: str) -> dict[str, str]:
    return {"auth": base64.b64encode(f"ann:{password}".encode()).decode()}


def up(engine: Any, hosts: str = "", *, reset: bool = False) -> OptionalSecret:
    with updated(engine, hosts, reset=reset) as auth:
        return auth


@pytest.mark.usefixtures("configure")
def test_only_the_named_login_is_stored_and_later_ups_keep_it(engine: Any) -> None:
    first = up(engine, "ghcr.io/me")
    assert first.changes == ["stored the login for ghcr.io"]
    assert json.loads(engine.content) == {"auths": {"ghcr.io": login("first")}}
    for again in (up(engine), up(engine, "ghcr.io")):
        assert (again.ids, again.changes) == (first.ids, [])


def test_a_new_login_replaces_the_old_one(engine: Any, configure: Configure) -> None:
    first = up(engine, "ghcr.io")
    configure(auths={"ghcr.io": login("second")})
    second = up(engine, "ghcr.io")
    assert engine.names() == {*second.ids} != {*first.ids}


@pytest.mark.usefixtures("configure")
@pytest.mark.parametrize(("hosts", "reset"), [("off", False), ("", True)])
def test_the_login_can_be_removed(engine: Any, hosts: str, reset: bool) -> None:
    up(engine, "ghcr.io")
    auth = up(engine, hosts, reset=reset)
    assert (auth.ids, auth.changes) == ({}, ["removed the login for ghcr.io"])
    assert engine.names() == set()


@pytest.mark.parametrize("hosts", ["ghcr.io", "off"])
def test_a_failed_up_keeps_the_old_login(engine: Any, configure: Configure, hosts: str) -> None:
    first = up(engine, "ghcr.io")
    configure(auths={"ghcr.io": login("second")})
    with pytest.raises(BackendError), updated(engine, hosts, reset=False):
        raise BackendError("the reconciler doesn't start")
    assert engine.names() == {*first.ids}


@pytest.mark.parametrize(
    ("config", "hosts", "problem"),
    [
        ({"auths": {"ghcr.io": login("typo")}}, "ghcr.io", "can't log in to ghcr.io as ann: 401"),
        ({"auths": {"ghcr.io": login("good")}}, "ghcr.io,quay.io", "no login for quay.io"),
        ({"credsStore": "not-installed"}, "ghcr.io", "can't read the login for ghcr.io"),
        ({}, "ann:typo@ghcr.io", "expected the hosts"),
        ({}, "ghcr.io,", "expected the hosts"),
    ],
)
@pytest.mark.filterwarnings("ignore:docker-credential-not-installed")
def test_an_unusable_login_changes_nothing(
    engine: Any, configure: Configure, config: dict[str, object], hosts: str, problem: str
) -> None:
    first = up(engine, "ghcr.io")
    configure(**config)
    with pytest.raises((SpecError, BackendError), match=problem) as refused:
        up(engine, hosts)
    assert "typo" not in f"{refused.value} {refused.value.hint}"
    assert engine.names() == {*first.ids}


@pytest.mark.parametrize(("username", "field"), [("ann", "password"), ("<token>", "IdentityToken")])
def test_a_credential_helper_runs_on_the_operator_s_machine(
    engine: Any,
    configure: Configure,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    username: str,
    field: str,
) -> None:
    helper = tmp_path / "docker-credential-vault"
    credentials = json.dumps({"Username": username, "Secret": "from-helper"})
    helper.write_text(f"#!/bin/sh\ncat > /dev/null\necho '{credentials}'\n")
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    configure(credsStore="vault")
    up(engine, "docker.io")
    reconcilers_config = docker.auth.load_config(config_dict=json.loads(engine.content))
    assert reconcilers_config.creds_store is None
    assert reconcilers_config.resolve_authconfig("docker.io")[field] == "from-helper"


def test_up_gives_the_login_to_the_reconciler_alone(configure: Configure, tmp_path: Path) -> None:
    configure(auths={"ghcr.io": {"identitytoken": "token"}})
    with controller_of("swarm") as controller:
        for command in (f"DOCKER_CONFIG={tmp_path} up --with-registry-auth ghcr.io", "up"):
            assert controller.run(command)["reconciler DOCKER_CONFIG"] == "/run/secrets"
            mounts = [
                (service["Spec"]["Name"], secret["File"]["Name"])
                for service in controller.services
                for secret in service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Secrets", ())
                if secret["SecretName"].startswith("funker-registry-auth-")
            ]
            assert mounts == [("funker_reconciler", "config.json")]
