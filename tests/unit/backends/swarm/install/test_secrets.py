"""The controller's and functions' keys and secrets, as a swarm stores them. No engine."""

from __future__ import annotations

import itertools
import sys
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import docker.errors
import pytest

from funker.backends.errors import MissingResource, NameTaken
from funker.backends.swarm import function_secrets
from funker.backends.swarm.install import secrets
from funker.backends.swarm.install.secrets import STORE_SECRET, ensure_store_secret
from funker.backends.swarm.services import function_keys
from funker.backends.swarm.services.function_keys import ROUTER_LABEL
from funker.spec import SpecError


class Engine:
    """Stores secrets and configs like a swarm: never changes one, and never shows a secret."""

    def __init__(self) -> None:
        self.api = self
        self._numbers = itertools.count(1)
        self._stored: dict[str, dict[str, dict[str, Any]]] = {"secret": {}, "config": {}}

    @contextmanager
    def errors(self) -> Iterator[None]:
        yield

    def containers(self, **_):
        return []

    def services(self) -> list[dict[str, Any]]:
        return []

    def secrets(self, *, filters: Mapping[str, str] | None) -> list[dict[str, Any]]:
        return self._list("secret", filters)

    def configs(self, *, filters: Mapping[str, str] | None) -> list[dict[str, Any]]:
        return self._list("config", filters)

    def create_secret(self, name: str, _: bytes, labels: Mapping[str, str]) -> dict[str, Any]:
        return self._create("secret", {"Name": name, "Labels": labels})

    def create_config(self, name: str, data: bytes, labels: Mapping[str, str]) -> dict[str, Any]:
        return self._create(
            "config", {"Name": name, "Labels": labels, "Data": b64encode(data).decode()}
        )

    def remove_secret(self, id: str) -> None:
        del self._stored["secret"][id]

    def remove_config(self, id: str) -> None:
        del self._stored["config"][id]

    def names(self) -> set[str]:
        return {item["Spec"]["Name"] for kind in self._stored.values() for item in kind.values()}

    def _create(self, kind: str, spec: dict[str, Any]) -> dict[str, Any]:
        if spec["Name"] in {item["Spec"]["Name"] for item in self._stored[kind].values()}:
            raise docker.errors.APIError("", response=Conflict())
        number = next(self._numbers)
        created = {
            "ID": f"id{number}",
            "Version": {"Index": number},
            "CreatedAt": "2026-01-31T12:00:00.123456789Z",
            "Spec": spec,
        }
        self._stored[kind][created["ID"]] = created
        return created

    def _list(self, kind: str, filters: Mapping[str, str] | None) -> list[dict[str, Any]]:
        label, _, value = (filters or {"label": ""})["label"].partition("=")
        return [
            item
            for item in self._stored[kind].values()
            if not label or value in ("", item["Spec"]["Labels"].get(label))
            if not label or label in item["Spec"]["Labels"]
        ]


class Conflict:
    status_code = 409


@pytest.fixture
def engine():
    return Engine()


def test_another_database_than_the_stored_one_is_an_error(engine) -> None:
    first = "postgresql://funker:one@db/jobs"
    ensure_store_secret(engine, first)
    ensure_store_secret(engine, first)
    assert secrets.all_ids(engine) == {STORE_SECRET: "id1"}
    with pytest.raises(SpecError, match="differs from the secret funker-store"):
        ensure_store_secret(engine, "postgresql://funker:two@db/jobs")
    with pytest.raises(SpecError, match="PostgreSQL"):
        ensure_store_secret(engine, "sqlite:///jobs.db")


def test_the_controllers_keys_are_created_once(engine) -> None:
    created = secrets.ensure(engine)
    assert len(created) == 5
    assert engine.names() == {
        *("funker-router-key", "funker-client-key", "funker-gateway-key"),
        *("funker-gateway-funker-key", "funker-caddy-key", "funker-anchor-key"),
    }
    assert secrets.ensure(engine) == []
    assert secrets.dependents(engine) == []
    assert len(secrets.remove(engine)) == 5
    assert engine.names() == set()


def test_keys_that_dont_belong_together_are_an_error(engine) -> None:
    engine.create_secret("funker-router-key", b"", {ROUTER_LABEL: "one"})
    engine.create_secret("funker-client-key", b"", {ROUTER_LABEL: "two"})
    with pytest.raises(MissingResource, match="don't belong together"):
        secrets.ensure(engine)


def test_a_function_has_two_keys_only_during_a_rotation(engine) -> None:
    (first,) = function_keys.ensure(engine, "add", "router")
    assert function_keys.ensure(engine, "add", "router") == [first]
    newest, other = function_keys.ensure(engine, "add", "router", add_second=True)
    assert (other, newest.id) == (first, "id2")
    function_keys.remove(engine, "add", keep=newest.id)
    assert function_keys.ensure(engine, "add", "router") == [newest]
    function_keys.remove_unused(engine, ["add"], min_age_s=1)
    assert function_keys.ensure(engine, "add", "router") == [newest]
    function_keys.remove_unused(engine, [], min_age_s=1)
    assert engine.names() == set()


def test_a_secret_is_replaced_under_the_same_name(engine) -> None:
    function_secrets.put(engine, "token", b"one", replace=False)
    with pytest.raises(NameTaken):
        function_secrets.put(engine, "token", b"two", replace=False)
    function_secrets.put(engine, "token", b"two", replace=True)
    assert engine.names() == {"token"}
    ((name, (item,)),) = function_secrets.managed_secrets(engine).items()
    assert (name, item.id) == ("token", "id3")
    function_secrets.remove(engine, "token")
    with pytest.raises(MissingResource):
        function_secrets.remove(engine, "token")


@pytest.mark.parametrize("name", ["token", "true"])
def test_the_next_replacement_completes_one_that_was_killed(
    engine, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    function_secrets.put(engine, name, b"one", replace=False)
    with monkeypatch.context() as killed:
        killed.setattr(function_secrets, "_remove", lambda *_: sys.exit())
        with pytest.raises(SystemExit):
            function_secrets.put(engine, name, b"two", replace=True)
    assert len(engine.names()) == 2
    assert function_secrets.names(engine, deployer_owned=False) == [name]
    function_secrets.put(engine, name, b"three", replace=True)
    assert engine.names() == {name}


def test_deployers_have_only_secrets_with_their_own_value(engine) -> None:
    engine.create_secret("old", b"one", {"funker.secret": "old"})
    function_secrets.put(engine, "token", b"one", replace=False)
    for deployer_owned in (True, False, True):
        function_secrets.put(engine, "token", b"two", replace=True, deployer_owned=deployer_owned)
        assert function_secrets.names(engine, deployer_owned=False) == ["old", "token"]
        names = function_secrets.names(engine, deployer_owned=True)
        assert names == (["token"] if deployer_owned else [])
