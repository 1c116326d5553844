"""Each call gets a new container, whether in a service or under `docker run`."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient
from docker.models.containers import Container
from docker.utils import version_gte

#: Several calls for each replica.
CALLS = 10
REPLICAS = 3
#: Seconds for all calls. The engine starts about 3 containers a second.
STEP_TIMEOUT_S = 100.0

#: Returns its container: the host name is the start of the container's ID.
REPORT_CONTAINER = """
import os, socket

def handle(number):
    with open("/tmp/calls", "a") as file:  # nobody else's: the container is new
        file.write(f"{number}\\n")
    with open("/tmp/calls") as file:
        return {"number": number, "container": socket.gethostname(), "calls": file.read()}
"""

#: Calls a function with each of the given arguments, 8 calls at a time. Prints the results.
CALL_ALL = """
import json, sys, funker

name, deadline, values = map(json.loads, sys.argv[1:])
print(json.dumps(list(funker.function(name, deadline=deadline).map(values, concurrency=8))))
"""

#: Returns the privileges of its process, and tries to write to files.
PRIVILEGES = """
def handle(paths):
    with open("/proc/self/status") as file:
        status = {name: words.split() for name, _, words in (line.partition(":") for line in file)}
    wanted = ("Uid", "CapBnd", "NoNewPrivs")
    return {name: status[name][0] for name in wanted} | {path: write(path) for path in paths}

def write(path):
    try:
        with open(path, "w") as file:
            return file.write("something")
    except OSError as error:
        return error.strerror
"""

Names = Callable[..., str]


class ContainerEvents:
    """The engine's events for containers."""

    def __init__(self, events: Iterator[dict[str, Any]]) -> None:
        self._events = events
        self.seen: dict[str, list[str]] = defaultdict(list)
        #: Exit codes by the first 12 digits of the container's ID.
        self.exit_codes: dict[str, str] = {}

    def until_dead(self, containers: set[str]) -> None:
        """Read events until all these containers have ended."""
        missing = containers - self.exit_codes.keys()
        while missing:
            event = next(self._events)
            container = event["id"][:12]
            self.seen[container].append(event["Action"])
            if event["Action"] == "die":
                self.exit_codes[container] = event["Actor"]["Attributes"]["exitCode"]
                missing.discard(container)


@pytest.fixture(scope="module")
def caller(start_caller: Callable[..., Any], function: str):
    """A container on the network `funker`, which the function's deploy has created."""
    return start_caller("funker")


@pytest.fixture(scope="module")
def function(funker, module_names: Names, tmp_path_factory: pytest.TempPathFactory) -> str:
    """A function that returns its container."""
    name = module_names("where")
    directory = tmp_path_factory.mktemp("functions") / name
    directory.mkdir()
    (directory / "handler.py").write_text(REPORT_CONTAINER)
    funker.ok("deploy", directory, "--replicas", str(REPLICAS))
    return name


def test_each_call_runs_in_a_new_container(
    function: str, caller, events: Callable[..., Iterator[dict[str, Any]]]
) -> None:
    label = f"com.docker.swarm.service.name={function}"
    history = ContainerEvents(
        events(type="container", label=label, event=["create", "start", "die"])
    )
    values = [{"number": number} for number in range(CALLS)]

    results = caller.run(CALL_ALL, function, STEP_TIMEOUT_S, values)

    assert [result["number"] for result in results] == list(range(CALLS))
    assert [result["calls"] for result in results] == [f"{number}\n" for number in range(CALLS)]
    containers = {result["container"] for result in results}
    assert len(containers) == CALLS
    history.until_dead(containers)
    assert {history.exit_codes[container] for container in containers} == {"0"}
    # Containers that already waited before the first event have no event for their creation.
    created = [container for container in containers if history.seen[container] != ["die"]]
    assert len(created) >= CALLS - REPLICAS
    assert all(history.seen[container] == ["create", "start", "die"] for container in created)


def test_a_program_serves_under_docker_run_with_restart_always(
    funker, examples: Path, engine: DockerClient, names: Names
) -> None:
    network, add, caller = names("plain"), names("add"), names("caller")
    image = funker.ok("build", examples / "program", "--name", add).stdout.strip()
    engine.networks.create(network, driver="bridge")
    always = {"Name": "always"}
    served = engine.containers.run(
        image, name=add, network=network, restart_policy=always, detach=True
    )

    values = [{"x": number, "y": 2} for number in range(4)]
    results = in_a_new_container(engine, caller, image, network, CALL_ALL, add, 60, values)

    assert results == [2, 3, 4, 5]
    # The restart after the last call may still be under way.
    assert restarts(served) >= 3


def test_a_function_has_only_the_privileges_that_its_deploy_grants(
    funker, engine: DockerClient, name: str, write_function: Callable[..., Path]
) -> None:
    directory = write_function(PRIVILEGES, name=name)
    mount = "type=tmpfs,target=/scratch,tmpfs-size=1m,tmpfs-mode=1777"
    paths = 'paths=["/tmp/file", "/scratch/file", "/app/file"]'
    written = len("something")
    has_no_new_privileges = version_gte(engine.api.api_version, "1.44")

    def limit() -> int:
        template = engine.services.get(name).attrs["Spec"]["TaskTemplate"]
        return int(template["Resources"].get("Limits", {}).get("Pids", 0))

    funker.ok("deploy", directory, "--mount", mount)
    assert funker.ok("call", name, paths).json == {
        "Uid": "10001",
        "CapBnd": "0" * 16,
        "NoNewPrivs": "1" if has_no_new_privileges else "0",
        "/tmp/file": written,
        "/scratch/file": written,
        "/app/file": "Read-only file system",
    }
    assert limit() == 4096
    assert funker.ok("deploy", directory, "--mount", mount, "--json").json["outcome"] == "unchanged"

    granted = ("--user", "0", "--cap-add", "net_raw", "--no-read-only", "--limit-pids", "0")
    funker.ok("deploy", "--reset", directory, *granted)
    assert funker.ok("call", name, 'paths=["/app/file"]').json == {
        "Uid": "0",
        "CapBnd": f"{1 << 13:016x}",
        "NoNewPrivs": "0",
        "/app/file": written,
    }
    assert limit() == 0


def in_a_new_container(
    engine: DockerClient, name: str, image: str, network: str, code: str, *arguments: object
):
    """Run a program in a new container, and return the JSON that the program prints."""
    output = engine.containers.run(
        image,
        ["-c", code, *map(json.dumps, arguments)],
        entrypoint=["python3"],
        name=name,
        network=network,
    )
    return json.loads(output)


def restarts(container: Container) -> int:
    container.reload()
    count: int = container.attrs["RestartCount"]
    return count
