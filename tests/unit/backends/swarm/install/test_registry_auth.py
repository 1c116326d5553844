"""Reading the reconciler's registry credentials. No engine."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Callable
from pathlib import Path

import docker.auth
import docker.errors
import pytest

from funker.backends.errors import BackendError
from funker.backends.swarm.install.registry_auth import read_logins
from funker.spec import SpecError
from tests.unit.backends.swarm.install.test_secrets import Engine

Configure = Callable[..., None]


class EngineWithRegistry(Engine):
    """Accepts every password except `typo`."""

    def login(self, _username: str, password: str, **_: object) -> None:
        if password == "typo":
            raise docker.errors.APIError("", explanation="401 Unauthorized")


@pytest.fixture
def engine():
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


@pytest.mark.usefixtures("configure")
def test_only_the_named_login_is_read(engine) -> None:
    secret = read_logins(engine, "ghcr.io/me")
    assert json.loads(secret.content) == {"auths": {"ghcr.io": login("first")}}
    assert secret.detail == "ghcr.io"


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
def test_an_unusable_login_is_refused(
    engine, configure: Configure, config: dict[str, object], hosts: str, problem: str
) -> None:
    configure(**config)
    with pytest.raises((SpecError, BackendError), match=problem) as refused:
        read_logins(engine, hosts)
    assert "typo" not in f"{refused.value} {refused.value.hint}"


@pytest.mark.parametrize(("username", "field"), [("ann", "password"), ("<token>", "IdentityToken")])
def test_a_credential_helper_runs_on_the_operator_s_machine(
    engine,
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
    secret = read_logins(engine, "docker.io")
    reconcilers_config = docker.auth.load_config(config_dict=json.loads(secret.content))
    assert reconcilers_config.creds_store is None
    assert reconcilers_config.resolve_authconfig("docker.io")[field] == "from-helper"
