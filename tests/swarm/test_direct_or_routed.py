"""Who can make a function run before and after `funker up`: all callers, or those with a key."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient

from tests.image_names import local_image
from tests.swarm import kept_controller
from tests.swarm.conftest import task_of
from tests.waiting import until

STACK = """
version: "3.8"
x-function: &function
  image: ${IMAGE}
  networks: [funker]
  deploy:
    labels: {funker.function: "true"}
    endpoint_mode: dnsrr
    restart_policy: {condition: any, delay: 0s}
services:
  keyless: *function
  keyed: {<<: *function, secrets: [funker-client-key]}
  front:
    image: ${IMAGE}
    entrypoint: [sleep, infinity]
    init: true
    networks: [funker]
    secrets: [funker-client-key]
    deploy: {endpoint_mode: dnsrr}
networks:
  funker: {external: true}
secrets:
  funker-client-key: {external: true}
"""

CALL = """
import json, sys, funker

try:
    print(funker.function(json.loads(sys.argv[1]), deadline=60)(x=1, y=2))
except funker.CallError as error:
    print(json.dumps(f"{error.code}: {error.hint}"))
"""

#: Seconds for the swarm to replace the replicas, and for the router to learn of it.
UPDATE_TIMEOUT_S = 60

Names = Callable[..., str]


@pytest.fixture
def controller_removed(funker) -> Iterator[None]:
    """Start without a controller, its keys and a job store. List it before `names`."""
    funker.ok("down", "-y")
    kept_controller.forget_job_store()
    yield
    funker.ok("down", "-y")


def is_refused(caller: Any, function: str) -> bool:
    return str(caller.run(CALL, function)).startswith("unauthorized")


def test_up_gives_a_key_to_functions_that_were_deployed_without_one(
    controller_removed, funker, engine: DockerClient, examples: Path, names: Names, start_caller
) -> None:
    add = names("add")
    options = ("--replicas", "1", "--isolation", "none")
    funker.ok("deploy", examples / "add", add, *options)
    funker.ok("deploy", examples / "add", add, *options, "-e", "A=1")
    caller = start_caller("funker")
    assert caller.run(CALL, add) == 3

    assert f"give {add} a key" in funker("up", "--reset", "--dry-run").stdout
    assert caller.run(CALL, add) == 3
    assert f"gave {add} a key" in f"{funker.ok('up', '--reset')}"
    assert is_refused(caller, add)
    assert funker.ok("call", add, "x=1", "y=2").stdout == "3\n"

    template = engine.services.get(add).attrs["Spec"]["TaskTemplate"]
    assert add not in funker("up", "--dry-run").stdout + funker.ok("up").stdout
    funker.ok("deploy", examples / "add", add, *options, "-e", "A=1")
    assert engine.services.get(add).attrs["Spec"]["TaskTemplate"] == template, "nothing restarts"
    funker.ok("rebuild", add)
    assert is_refused(caller, add)

    funker.ok("rollback", add)  # to a version that has never had a key
    assert is_refused(caller, add)
    assert funker.ok("call", add, "x=1", "y=2").stdout == "3\n"

    funker.ok("down", "-y")  # now the function may have jobs, which nothing can list
    changed = ("deploy", examples / "add", add, *options, "-e", "A=2")
    assert f"the waiting jobs of {add} can't be checked" in funker(*changed).stderr
    assert "A=2" not in str(engine.services.get(add).attrs["Spec"])
    funker.ok(*changed, "--no-replay-check")

    funker.ok("rm", "-y", add)  # its jobs stay, and would resume in a new function of that name
    assert "removed the secret funker-router-key" in funker.ok("down", "-y").stdout
    assert f"the waiting jobs of {add} can't be checked" in funker(*changed).stderr
    assert not engine.services.list(filters={"name": add})


def test_a_stacks_function_takes_calls_either_from_the_router_or_directly(
    controller_removed,
    funker,
    engine: DockerClient,
    examples: Path,
    names: Names,
    start_caller,
    docker_command: Callable[..., None],
) -> None:
    stack, image = names("shop"), local_image(names("add"))
    keyed, keyless = f"{stack}_keyed", f"{stack}_keyless"
    funker.ok("up", "--reset")
    funker.ok("build", examples / "add", "--name", names("add"), "-t", image)
    docker_command("stack", "deploy", "-c", "-", stack, stdin=STACK, IMAGE=image)
    without_key, with_key = start_caller("funker"), task_of(engine, f"{stack}_front")

    def status_of(function: str) -> str:
        return str(next(row for row in funker.ok("ls").stdout.splitlines() if function in row))

    until(lambda: with_key.run(CALL, "keyed") == 3, "a routed call", within=UPDATE_TIMEOUT_S)
    assert is_refused(without_key, keyed)

    assert without_key.run(CALL, keyless) == 3
    error = with_key.run(CALL, "keyless")
    assert error.startswith("router_unavailable")
    assert f"`funker inspect {keyless}`" in error
    (details,) = funker.ok("inspect", keyless).json
    assert any("secrets: [funker-client-key]" in item["lines"] for item in details["advice"])
    assert funker.ok("call", keyless, "x=1", "y=2").stdout == "3\n"
    # It is starting for a moment after each call, and its file lacks `stop_grace_period`.
    until(lambda: "  called directly; Warning: stop" in status_of(keyless), "its status")
    assert "called directly" not in status_of(keyed)
    assert stack not in f"{funker.ok('up')}"
