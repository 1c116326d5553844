"""Keys on a swarm: where the swarm stores them, and which functions they give access to."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient

CALL = """
import os, sys
os.environ["FUNKER_KEY_FILE"] = "/tmp/key"
with open("/tmp/key", "w") as file:
    file.write(os.environ["KEY"])
import funker
try:
    print(funker.function(sys.argv[1], deadline=20)(x=1, y=2))
except funker.CallError as error:
    print(error.code, error.message)
"""
SHOP = "import funker\ndef handle(name): return funker.call(name, x=1, y=2)\n"

Names = Callable[..., str]

pytestmark = pytest.mark.usefixtures("control_plane")


@pytest.fixture
def add(funker, examples: Path, name: str) -> str:
    funker.ok("deploy", examples / "add", name, "--replicas", "1")
    return name


@pytest.fixture
def call(start_caller: Callable[..., Any]) -> Callable[[str, str], str]:
    """Call a function with this key, from a container on the network."""
    container = start_caller("funker").container

    def run(key: str, function: str) -> str:
        code, output = container.exec_run(
            ["python3", "-c", CALL, function], environment={"KEY": key}
        )
        assert code == 0, output.decode()
        return str(output.decode().strip())

    return run


def secrets_of(engine: DockerClient, name: str) -> list[Any]:
    return list(engine.api.secrets(filters={"label": f"funker.function={name}"}))


def test_a_functions_key_is_a_secret_that_stays_until_it_is_removed(
    funker, engine: DockerClient, examples: Path, add: str
) -> None:
    (secret,) = secrets_of(engine, add)
    spec = engine.services.get(add).attrs["Spec"]
    (mounted,) = spec["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert (mounted["SecretID"], mounted["File"]["Name"]) == (secret["ID"], "funker-client-key")
    assert spec["Labels"]["funker.key"] == secret["Spec"]["Labels"]["funker.key"]
    funker.ok("deploy", examples / "add", add, "--replicas", "1", "--may-call", "")
    now = engine.services.get(add).attrs["Spec"]
    assert now["TaskTemplate"] == spec["TaskTemplate"]
    assert now["Labels"]["funker.may-call"] == "-"
    funker.ok(
        "deploy", examples / "add", add, "--reset", "--replicas", "1", "-e", "A=1"
    )  # a preflight
    assert secrets_of(engine, add)[0]["ID"] == secret["ID"]
    assert funker.ok("call", add, "x=1", "y=2").stdout == "3\n"
    funker.ok("rm", add, "-y")
    assert secrets_of(engine, add) == []


def test_rotating_a_functions_key_loses_no_call(
    funker, engine: DockerClient, add: str, call: Callable[[str, str], str]
) -> None:
    shared = funker.ok("keys", "shared").stdout
    (old,) = secrets_of(engine, add)
    done, results = threading.Event(), []

    def calls() -> None:
        while not done.is_set():
            results.append(call(shared, add))

    with ThreadPoolExecutor() as threads:
        futures = [threads.submit(calls) for _ in range(2)]
        try:
            funker.ok("keys", "rotate", add)
        finally:
            done.set()
        for future in futures:
            future.result()
    assert set(results) == {"3"}
    (new,) = secrets_of(engine, add)
    spec = engine.services.get(add).attrs["Spec"]
    (mounted,) = spec["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert mounted["SecretID"] == new["ID"] != old["ID"]
    assert spec["Labels"]["funker.key"] == new["Spec"]["Labels"]["funker.key"]
    assert call(shared, add) == "3"


def test_a_created_key_grants_its_permissions_until_it_is_replaced_or_removed(
    funker, names: Names, add: str, call: Callable[[str, str], str]
) -> None:
    key, other = names("key"), names("key")
    mine = funker.ok("keys", "create", key, "--call", add).stdout
    theirs = funker.ok("keys", "create", other, "--call", "mail").stdout
    assert call(mine, add) == "3"
    assert f"the key {other} may not call {add}" in call(theirs, add)
    assert {row["name"] for row in funker.ok("keys", "ls", "--json").json} >= {key, other}
    replaced, mine = mine, funker.ok("keys", "create", key, "--replace").stdout
    assert call(mine, add) == "3"
    assert call(replaced, add).startswith("unauthorized")
    funker.ok("keys", "rm", key, other)
    assert call(mine, add).startswith("unauthorized")


def test_a_function_may_call_only_the_functions_in_its_may_call_option(
    funker, names: Names, add: str, tmp_path: Path
) -> None:
    shop = names("shop")
    (tmp_path / "handler.py").write_text(SHOP)
    funker.ok("deploy", tmp_path, shop, "--replicas", "1", "--may-call", add)
    assert funker.ok("call", shop, f"name={add}").stdout == "3\n"
    refused = funker("call", shop, f"name={shop}")
    assert f"the key {shop} may not call {shop}" in refused.stderr
