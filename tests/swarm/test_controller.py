"""Calls through the router of a real swarm. No call is lost when replicas or the router die."""

from __future__ import annotations

import hashlib
import json
import os
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient
from docker.models.containers import Container
from docker.types import EndpointSpec, RestartPolicy, SecretReference, ServiceMode

from funker.reconciler.rollout.judge import STABLE_AFTER_S
from tests.image_names import local_image
from tests.swarm.conftest import task_of
from tests.waiting import WAIT_TIMEOUT_S

PROGRAMS = Path(__file__).parent / "programs"

#: A user's stack file, with all settings that the router needs.
STACK = """
version: "3.8"
services:
  add:
    image: {image}
    networks: [funker]
    secrets: [funker-client-key]
    stop_grace_period: 105s
    deploy:
      endpoint_mode: dnsrr
      labels: {{funker.function: "true"}}
      restart_policy: {{condition: any, delay: 0s}}
networks:
  funker: {{external: true}}
secrets:
  funker-client-key: {{external: true}}
"""

#: `whose` returns the name of its stack, `ask` calls `whose`, and `front` is no function.
SIBLINGS = """
version: "3.8"
x-service: &service
  image: ${IMAGE}
  environment: {STACK: "${STACK}"}
  networks: [default, funker]
  secrets: [funker-client-key]
  stop_grace_period: 105s
  deploy:
    endpoint_mode: dnsrr
    labels: {funker.function: "true"}
    restart_policy: {condition: any, delay: 0s}
services:
  whose: *service
  ask: *service
  front:
    <<: *service
    entrypoint: [sleep, infinity]
    init: true
    deploy: {endpoint_mode: dnsrr}
networks:
  funker: {external: true}
secrets:
  funker-client-key: {external: true}
"""

SIBLING = """
import os, funker
def handle(name=""):
    return funker.call(name) if name else os.environ["STACK"]
"""

#: Calls by the full name first, until the router knows the stack. Then calls by the short name:
#: directly, through `ask`, and as a job.
CALL_SIBLINGS = """
import json, sys, funker
stack = json.loads(sys.argv[1])
funker.call(f"{stack}_whose"), funker.call(f"{stack}_ask")
answers = funker.call("whose"), funker.call("ask", name="whose"), funker.submit("whose").result(60)
print(json.dumps(answers))
"""

#: Makes calls with the key in the variable KEY, and prints each outcome.
CALLER = """
import json, os, sys, threading
from concurrent.futures import ThreadPoolExecutor

os.environ["FUNKER_KEY_FILE"] = "/tmp/client-key"
with open("/tmp/client-key", "w") as file:
    file.write(os.environ["KEY"])
import funker

name, calls = map(json.loads, sys.argv[1:])


def call(arguments):
    try:
        return funker.function(name, deadline=80)(**arguments)
    except funker.CallError as error:
        return {"error": error.code, "message": error.message}


with ThreadPoolExecutor(len(calls)) as threads:
    print(json.dumps(list(threads.map(call, calls))))
"""

Names = Callable[..., str]

pytestmark = pytest.mark.usefixtures("control_plane")


@pytest.fixture(scope="module")
def function(control_plane: None, funker, module_names: Names) -> str:
    """A function with the key. The argument `act` says what the function does."""
    name = module_names("acts")
    funker.ok("deploy", PROGRAMS / "faults", name, "--replicas", "4")
    return name


@pytest.fixture(scope="module")
def caller(control_plane: None, funker, start_caller: Callable[..., Any]) -> Callable[..., Any]:
    """Make calls with the key, from a container on the network: caller(name, [arguments])."""
    key = funker.ok("keys", "shared").stdout
    container = start_caller("funker").container

    def make(name: str, calls: list[dict[str, Any]]) -> list[Any]:
        words = [json.dumps(word) for word in (name, calls)]
        code, (stdout, stderr) = container.exec_run(
            ["python3", "-c", CALLER, *words], environment={"KEY": key}, demux=True
        )
        assert code == 0, (stderr or b"").decode()
        results: list[Any] = json.loads(stdout)
        return results

    return make


def component_container(engine: DockerClient, name: str) -> Container:
    """Wait until this component of the controller runs, and return its container."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while True:
        containers = engine.containers.list(
            filters={"label": f"funker.control={name}"}, ignore_removed=True
        )
        if containers:
            return containers[0]
        assert time.monotonic() < deadline, f"no {name} runs"
        time.sleep(0.05)


def until_logged(text: str, name: str, engine: DockerClient) -> None:
    """Wait until a replica has printed this text."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    label = f"com.docker.swarm.service.name={name}"
    while time.monotonic() < deadline:
        for container in engine.containers.list(filters={"label": label}, ignore_removed=True):
            if text.encode() in container.logs():
                return
        time.sleep(0.05)
    raise TimeoutError(f"no replica has printed {text!r}")


def until_counted(funker, name: str, **counts: int) -> None:
    """Wait until the counts of `funker ls` for a function match: busy=4."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while True:
        (row,) = [row for row in funker.ok("ls", "--json").json if row["name"] == name]
        if {key: row[key] for key in counts} == counts:
            return
        assert time.monotonic() < deadline, row


def test_killing_the_router_loses_and_repeats_no_call(
    function: str, caller, engine: DockerClient
) -> None:
    """The router is killed while calls wait, run and end. Each call runs once and returns."""
    calls = [
        {"act": "sleep", "seconds": 0.5 + 0.3 * number, "mark": f"outlives-{number}"}
        for number in range(8)
    ]
    with ThreadPoolExecutor() as threads:
        results = threads.submit(caller, function, calls)
        until_logged("outlives-0 in", function, engine)
        component_container(engine, "router").kill()
        returned = results.result(timeout=WAIT_TIMEOUT_S)

    assert [result.get("mark") for result in returned] == [call["mark"] for call in calls], returned
    output = "".join(line for line in _log(engine, function) if "outlives-" in line)
    for call in calls:
        assert output.count(f"{call['mark']} in ") == 1, "it ran twice"


def test_killing_the_reconciler_does_not_affect_calls(
    function: str, caller, engine: DockerClient
) -> None:
    component_container(engine, "reconciler").kill()

    results = caller(function, [{"act": "echo", "number": number} for number in range(4)])

    assert [result.get("number") for result in results] == [*range(4)], results
    component_container(engine, "reconciler")


def test_a_call_s_outcome_and_output_outlive_its_container(
    function: str, funker, engine: DockerClient
) -> None:
    failed = funker("call", function, "act=abort", "mark=the-last-words", "-v")
    assert failed.code == 1

    (newest, *_) = funker.ok("calls", function, "-n", "1", "--json").json
    assert newest["outcome"] == "function_crashed"
    shown = funker.ok("logs", function, "--call", newest["id"][:12])
    assert "the-last-words in" in shown.stdout + shown.stderr
    table = funker.ok("calls", function, "-n", "1").stdout
    assert re.search(rf"^{newest['id'][:12]} +{function} +function_crashed ", table, re.MULTILINE)


def test_ls_counts_busy_and_queued_calls_which_end_when_their_caller_dies(
    function: str, funker, start_caller: Callable[..., Any], engine: DockerClient
) -> None:
    """If a caller dies, its running calls are stopped, and its waiting calls never start."""
    key = funker.ok("keys", "shared").stdout
    container = start_caller("funker").container
    calls = [{"act": "sleep", "seconds": 600, "mark": f"abandoned-{n}"} for n in range(6)]
    words = [json.dumps(word) for word in (function, calls)]
    container.exec_run(["python3", "-c", CALLER, *words], environment={"KEY": key}, detach=True)
    until_counted(funker, function, busy=4, queued=2)
    live = funker.ok("inspect", function).json[0]["live"]
    assert {len(replica["calls"]) for replica in live["replicas"]} <= {0, 1}

    container.kill()

    until_counted(funker, function, busy=0, queued=0)
    assert sum("abandoned-" in line for line in _log(engine, function)) <= 4


def test_a_function_of_a_stack_file_is_found_called_scaled_and_shown(
    funker, examples: Path, names: Names, caller, docker_command: Callable[..., None]
) -> None:
    image = local_image(names("add"))
    funker.ok("build", examples / "add", "--name", names("add"), "-t", image)
    stack = names("shop")
    docker_command("stack", "deploy", "-c", "-", stack, stdin=STACK.format(image=image))

    assert caller(f"{stack}_add", [{"x": 1, "y": 2}]) == [3]
    assert funker.ok("call", f"{stack}_add", "x=2", "y=3").stdout == "5\n"
    funker.ok("scale", f"{stack}_add=2")

    (row,) = [row for row in funker.ok("ls", "--json").json if row["name"] == f"{stack}_add"]
    assert (row["wanted"], row["routed"], row["outdated"]) == (2, True, False)
    outcomes = [call["outcome"] for call in funker.ok("calls", f"{stack}_add", "--json").json]
    assert outcomes == ["ok", "ok"]
    docker_command("stack", "rm", stack)


@pytest.mark.parametrize(
    ("source", "variables", "reason"),
    [
        pytest.param("import nothing_such", "{}", "ModuleNotFoundError", id="handler"),
        pytest.param(
            "def handle(): ...",
            "{FUNKER_SLOTS: 4, FUNKER_ISOLATION: process}",
            "FUNKER_SLOTS",
            id="setting",
        ),
    ],
)
def test_a_stack_s_version_that_cannot_load_is_rolled_back(
    source: str,
    variables: str,
    reason: str,
    funker,
    examples: Path,
    engine: DockerClient,
    names: Names,
    docker_command: Callable[..., None],
    tmp_path: Path,
) -> None:
    (tmp_path / "handler.py").write_text(source)
    good, bad, stack = local_image(names("add")), local_image(names("bad")), names("shop")
    for directory, image in ((examples / "add", good), (tmp_path, bad)):
        funker.ok("build", directory, "--name", names("add"), "-t", image)
    call = ("call", f"{stack}_add", "x=2", "y=3")
    docker_command("stack", "deploy", "-c", "-", stack, stdin=STACK.format(image=good))
    served_since = None
    while served_since is None or time.monotonic() < served_since + 2 * STABLE_AFTER_S:
        assert funker.ok(*call).stdout == "5\n"
        served_since = served_since or time.monotonic()
    changed = STACK.format(image=f"{bad}\n    environment: {variables}")
    docker_command("stack", "deploy", "-c", "-", stack, stdin=changed)
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while good not in str(engine.services.get(f"{stack}_add").attrs["Spec"]["TaskTemplate"]):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    while funker("call", *call[1:]).stdout != "5\n":
        assert time.monotonic() < deadline
    rollback = f"Rolled back: its new version can't be loaded: {reason}"
    assert rollback in funker.ok("ls").stderr
    docker_command("stack", "rm", stack)


def test_in_each_of_two_stacks_a_short_name_means_its_own_function(
    funker,
    engine: DockerClient,
    names: Names,
    docker_command: Callable[..., None],
    tmp_path: Path,
) -> None:
    (tmp_path / "handler.py").write_text(SIBLING)
    image, stacks = local_image(names("whose")), [names("shop"), names("blog")]
    funker.ok("build", tmp_path, "--name", names("whose"), "-t", image)
    for stack in stacks:
        docker_command(
            "stack", "deploy", "-c", "-", stack, stdin=SIBLINGS, IMAGE=image, STACK=stack
        )
    for stack in stacks:
        assert task_of(engine, f"{stack}_front").run(CALL_SIBLINGS, stack) == [stack] * 3
    for stack in stacks:
        docker_command("stack", "rm", stack)


@pytest.mark.parametrize("with_key", [True, False], ids=["with the key", "without it"])
def test_a_function_made_by_service_create_is_called_at_once(
    funker,
    examples: Path,
    engine: DockerClient,
    names: Names,
    name: str,
    caller,
    docker_command: Callable[..., None],
    with_key: bool,
) -> None:
    image = funker.ok("build", examples / "add", "--name", names("add")).stdout.strip()
    words = ["service", "create", "--detach", "--no-resolve-image", "--name", name]
    words += ["--label", "funker.function=true", "--network", "funker"]
    words += ["--endpoint-mode", "dnsrr", "--restart-delay", "0s", "--stop-grace-period", "105s"]
    words += ["--secret", "funker-client-key"] if with_key else []
    docker_command(*words, image)

    assert funker.ok("call", name, "x=1", "y=2").stdout == "3\n"
    assert len(funker.ok("calls", name, "--json").json) == int(with_key)

    (outcome,) = caller(name, [{"x": 1, "y": 2}])
    assert (outcome == 3) if with_key else (outcome["error"] == "router_unavailable")
    (row,) = [row for row in funker.ok("ls", "--json").json if row["name"] == name]
    assert row["routed"] == with_key


def test_the_reconciler_replaces_a_replica_that_swarm_does_not_restart(
    funker, examples: Path, engine: DockerClient, names: Names, name: str, caller
) -> None:
    """docker-py's default policy restarts nothing, so the reconciler has to fill the slot."""
    image = funker.ok("build", examples / "add", "--name", names("add")).stdout.strip()
    key = engine.secrets.list(filters={"name": "funker-client-key"})[0]
    engine.services.create(
        image,
        name=name,
        labels={"funker.function": "true"},
        networks=["funker"],
        secrets=[SecretReference(key.id, key.name)],
        mode=ServiceMode("replicated", 1),
        endpoint_spec=EndpointSpec(mode="dnsrr"),
        restart_policy=RestartPolicy(condition="none"),
    )

    for number in range(3):
        assert caller(name, [{"x": number, "y": 1}]) == [number + 1]


def _log(engine: DockerClient, name: str) -> list[str]:
    (service,) = engine.services.list(filters={"name": name})
    lines = b"".join(service.logs(stdout=True)).decode().splitlines()
    return [f"{json.loads(line)['text']}\n" for line in lines]


HASH_CHUNKS = """
import hashlib
from typing import BinaryIO

def handle(file: BinaryIO):
    while data := file.read(4_000_000):
        yield hashlib.sha256(data).hexdigest() + "\\n"
"""


def test_a_large_request_body_and_its_response_are_streamed_in_chunks(
    funker, write_function, name: str, tmp_path: Path
) -> None:
    funker.ok("deploy", write_function(HASH_CHUNKS, name=name), "--replicas", "1")
    chunks = [os.urandom(4_000_000) for _ in range(6)]
    body = tmp_path / "body"
    body.write_bytes(b"".join(chunks))
    digests = funker.ok("call", "--stream", name, "-d", f"@{body}").stdout.split()
    assert digests == [hashlib.sha256(piece).hexdigest() for piece in chunks]


SLOW_LOADING = """
import time

time.sleep({seconds})

def handle():
    return {version}
"""

#: Makes calls until version 2 has responded. Prints the versions and errors. The deadline is half
#: of the new version's load time, so a call that waits for the load fails.
CALL_UNTIL_UPDATED = """
import json, os, sys, threading, time

os.environ["FUNKER_KEY_FILE"] = "/tmp/client-key"
with open("/tmp/client-key", "w") as file:
    file.write(os.environ["KEY"])
import funker

function = funker.function(json.loads(sys.argv[1]), deadline=10)
answers, errors = [], []

def call():
    while 2 not in answers[-50:]:
        time.sleep(0.05)
        try:
            answers.append(function())
        except funker.CallError as error:
            return errors.append(str(error))

threads = [threading.Thread(target=call) for _ in range(2)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(json.dumps([sorted(set(answers)), errors]))
"""


@pytest.mark.parametrize(("isolation", "replicas"), [("none", 1), ("process", 5)])
def test_no_call_waits_for_a_new_version_to_load(
    funker,
    write_function,
    name: str,
    start_caller: Callable[..., Any],
    isolation: str,
    replicas: int,
) -> None:
    options = ("--isolation", isolation, "--replicas", str(replicas))
    funker.ok(
        "deploy", write_function(SLOW_LOADING.format(seconds=0, version=1), name=name), *options
    )
    caller = start_caller("funker", KEY=funker.ok("keys", "shared").stdout)
    with ThreadPoolExecutor(1) as thread:
        called = thread.submit(caller.run, CALL_UNTIL_UPDATED, name)
        source = write_function(SLOW_LOADING.format(seconds=20, version=2), name=name)
        funker.ok("deploy", source, *options)
        versions, errors = called.result()
    assert errors == []
    assert versions == [1, 2]
