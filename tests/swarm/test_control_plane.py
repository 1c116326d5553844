"""`funker up`, `down` and `keys`, and the controller as a stack of `docker stack deploy`."""

from __future__ import annotations

import difflib
import functools
import json
import os
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import docker
import pytest
import zmq

from funker.protocol.key_files import Keys, client_keys, enable_curve, make_keys
from funker.protocol.messages import Query, Reply, decode, encode
from tests.swarm.temporary_services import is_temporary, lasting_services

if TYPE_CHECKING:
    from tests.command_line import Funker

ROOT = Path(__file__).resolve().parents[2]
SERVICES = ("funker_router", "funker_reconciler", "funker_jobs", "funker_gateway", "funker_anchor")
#: Milliseconds to wait for the reply of a router on this machine.
ROUTER_TIMEOUT_MS = 3000
UNCHANGED = "The controller is up already; nothing was changed.\n"

Engine = docker.DockerClient


@pytest.fixture(scope="module", autouse=True)
def _down_after_module(engine: Engine, funker: Funker) -> Iterator[None]:
    """Remove the controller after all tests.

    Tests leave the controller running. Each test that needs the controller calls `up`, which is
    quick if the controller already runs.
    """
    funker.ok("up", "--reset")  # removes options of other modules
    yield
    funker.ok("down", "-y")


@pytest.fixture
def _down(engine: Engine, funker: Funker) -> None:
    """For tests that start without a controller."""
    funker.ok("down", "-y")


@pytest.fixture
def base(engine: Engine) -> str:
    """The ID of the base image. For a name, the swarm would ask a registry."""
    return str(engine.images.get(os.environ["FUNKER_BASE"]).id)


without_controller = pytest.mark.usefixtures("_down")


def tasks(engine: Engine) -> dict[str, str]:
    """Return the service of each of the controller's wanted tasks, by the task's ID."""
    services = {service["ID"]: service["Spec"]["Name"] for service in engine.api.services()}
    running = engine.api.tasks(filters={"desired-state": "running"})
    found = {task["ID"]: services.get(task["ServiceID"], "") for task in running}
    return {task: service for task, service in found.items() if service in SERVICES}


def describe_ended_tasks(engine: Engine) -> str:
    """Return why tasks have ended: their statuses, their logs and the changes of their specs."""
    lines = []
    services = {service.id: service for service in lasting_services(engine)}
    for task in engine.api.tasks(filters={"desired-state": "shutdown"}):
        if (service := services.get(task["ServiceID"])) is None:
            continue
        log = b"".join(service.logs(stdout=True, stderr=True, tail=20)).decode()
        lines.append(
            f"{service.name}: {task['Status']}, {service.attrs.get('UpdateStatus')}\n{log}"
        )
        before, now = (
            json.dumps(spec, indent=1).splitlines()
            for spec in (task["Spec"], service.attrs["Spec"]["TaskTemplate"])
        )
        lines += difflib.unified_diff(before, now, "the task", "the service", n=1, lineterm="")
    return "\n".join(lines)


def specs(engine: Engine) -> dict[str, dict[str, Any]]:
    found = {service["Spec"]["Name"]: service["Spec"] for service in engine.api.services()}
    return {name: spec for name, spec in found.items() if name in SERVICES}


def dry_run(engine, funker, *options, **variables):
    """Return the steps of `up --dry-run`, during which the engine must not change any object."""
    since = time.time()
    done = funker("up", "--dry-run", "--json", *options, env=variables)
    assert done.code in (0, 3), done.stderr
    events = engine.api.events(since=f"{since:.6f}", until=f"{time.time():.6f}", decode=True)
    writes = ("create", "update", "remove", "pull", "push", "tag")
    assert [
        event
        for event in events
        if event["Action"] in writes
        and not is_temporary(event["Actor"]["Attributes"].get("name", ""))
    ] == []
    assert (done.code == 3) == bool(done.json["changes"])
    return done.json["changes"]


def stack_deploy(engine: Engine, *files: str, **variables: str) -> None:
    """Run `docker stack deploy` with the settings that `up` finds by itself."""
    reconciler = specs(engine)["funker_reconciler"]["TaskTemplate"]["ContainerSpec"]
    settings = {
        "FUNKER_IMAGE": reconciler["Image"],
        "FUNKER_DOCKER_SOCKET": reconciler["Mounts"][0]["Source"],
    }
    words = [word for file in files for word in ("-c", file)]
    while True:
        done = subprocess.run(
            ["docker", "stack", "deploy", *words, "funker"],
            cwd=ROOT,
            env={**os.environ, **settings, **variables},
            capture_output=True,
            text=True,
            check=False,
        )
        # The swarm may complete an earlier update between Docker's read and write.
        if "update out of sequence" not in done.stderr:
            assert done.returncode == 0, done.stderr
            return


def router_status(address: str, keys: Keys | None) -> Mapping[str, Any] | None:
    """Return the status of the router at this address, or None without a reply."""
    context = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.linger = 0
    enable_curve(dealer, keys)
    dealer.connect(f"tcp://{address}")
    dealer.send_multipart(encode(Query(number=1, what="status")))
    response = decode(dealer.recv_multipart()) if dealer.poll(ROUTER_TIMEOUT_MS) else None
    context.destroy()
    if response is None:
        return None
    assert isinstance(response, Reply)
    assert response.body is not None
    status: Mapping[str, Any] = json.loads(response.body)
    return status


def free_port(engine: Engine) -> int:
    """Return a port that should be free on this machine and on the node."""
    with socket.socket() as sock:
        sock.bind(("", 0))
        port: int = sock.getsockname()[1]
        return port


@without_controller
def test_up_lists_its_changes_and_a_second_up_changes_nothing(
    engine: Engine, funker: Funker
) -> None:
    planned = dry_run(engine, funker)
    created = funker.ok("up").stdout.splitlines()
    created = [line for line in created if "the network" not in line]  # they may exist already
    assert created == [
        "created the secret funker-router-key",
        "created the secret funker-client-key",
        "created the secret funker-gateway-key",
        "created the secret funker-caddy-key",
        "created the secret funker-anchor-key",
        "created the service funker_router",
        "created the service funker_reconciler",
        "created the service funker_jobs",
        "created the service funker_gateway",
        "created the service funker_anchor",
    ]
    steps = [step for step in planned if "the network" not in step]
    assert steps == [line.replace("created", "create") for line in created]
    assert dry_run(engine, funker) == []
    before = tasks(engine)
    assert set(before.values()) == set(SERVICES)
    again = funker.ok("up")
    assert again.stdout == UNCHANGED
    assert funker.ok("up", "--gateways", "1", "--json").json == {"changes": []}
    assert tasks(engine) == before


def test_up_replaces_only_the_replica_that_has_lost_its_network(engine, funker):
    funker.ok("up")
    before = tasks(engine)
    (router,) = engine.api.containers(filters={"label": "funker.control=router"})
    engine.api.disconnect_container_from_network(router["Id"], "funker", force=True)

    repaired = funker.ok("up")

    assert "funker_router: replacing a replica that has lost a network" in repaired.stderr
    after = tasks(engine)
    assert [before[task] for task in before.keys() - after.keys()] == ["funker_router"]
    assert set(after.values()) == set(SERVICES)


def test_a_dry_run_names_what_up_would_pull_build_and_update(engine, funker):
    funker.ok("up")
    assert dry_run(engine, funker, "--access-log", "--notify", "json://127.0.0.1:1/secret") == [
        "set --access-log",
        "store the notification URLs",
        "test the notification URLs",
        "update the service funker_reconciler (settings)",
        "update the service funker_gateway (settings)",
    ]
    missing = "127.0.0.1:1/missing:1"
    steps = dry_run(
        engine, funker, "--with-registry", "--base", missing, FUNKER_REGISTRY_IMAGE=f"{missing}0"
    )
    assert {
        f"pull {missing}0",
        "build the controller's image",
        "push the controller's image to 127.0.0.1:5000",
        "create the network funker-registry",
        "create the service funker_registry",
        "update the service funker_router (image, placement)",
    } <= set(steps)


def test_nothing_is_published_and_the_router_has_no_docker_socket(
    engine: Engine, funker: Funker
) -> None:
    funker.ok("up")
    for container in engine.containers.list(filters={"label": "funker.control"}):
        component = container.labels["funker.control"]
        assert not any((container.ports or {}).values()), component
        mounts = [mount["Destination"] for mount in container.attrs["Mounts"]]
        assert ("/var/run/docker.sock" in mounts) == (component == "reconciler")
        assert container.attrs["HostConfig"]["CapDrop"] == ["ALL"]
        assert container.attrs["HostConfig"]["ReadonlyRootfs"]


def test_up_and_stack_deploy_do_not_restart_each_other_s_services(
    engine: Engine, funker: Funker
) -> None:
    funker.ok("up")
    before = tasks(engine)
    stack_deploy(engine, "compose.yaml")
    funker.ok("up")  # returns when the swarm has made all changes
    assert tasks(engine) == before
    assert funker.ok("up").stdout == UNCHANGED


def test_down_names_the_functions_that_it_leaves_asleep(engine, funker, base, names):
    funker.ok("up")
    asleep, pinned = names("asleep"), names("pinned")
    for name, labels in ((asleep, {}), (pinned, {"funker.scale.pinned": "true"})):
        engine.services.create(
            base,
            name=name,
            labels={"funker.function": "true", "funker.scale.min": "0", **labels},
            mode={"Replicated": {"Replicas": 0}},
        )
    assert f"nothing wakes {asleep} until `funker up`" in funker.ok("down", "-y").stdout


def test_up_changes_nothing_after_stack_deploy(engine: Engine, funker: Funker) -> None:
    funker.ok("up")
    created = specs(engine)
    settings = created["funker_reconciler"]["TaskTemplate"]["ContainerSpec"]
    funker.ok("down", "-y")
    assert funker.ok("keys", "init").stdout.count("created the secret") == 5
    subprocess.run(
        ["docker", "stack", "deploy", "-c", "compose.yaml", "funker"],
        cwd=ROOT,
        env={
            **os.environ,
            "FUNKER_IMAGE": settings["Image"],
            "FUNKER_DOCKER_SOCKET": settings["Mounts"][0]["Source"],
        },
        capture_output=True,
        check=True,
    )
    assert funker.ok("up").stdout == UNCHANGED


def test_up_restores_a_removed_component_and_leaves_the_others_running(
    engine: Engine, funker: Funker
) -> None:
    funker.ok("up")
    before = tasks(engine)
    engine.services.get("funker_anchor").remove()
    engine.services.get("funker_reconciler").update(labels={})  # removes the stack's label, too
    failed = funker("up")
    assert failed.code == 2, failed
    assert "funker_reconciler" in failed.stderr
    engine.services.get("funker_reconciler").remove()
    assert funker.ok("up").stdout.splitlines() == [
        "created the service funker_reconciler",
        "created the service funker_anchor",
    ]
    (router,) = [task for task, service in before.items() if service == "funker_router"]
    assert router in tasks(engine)


def test_a_published_router_port_serves_only_callers_with_the_key(
    engine: Engine, funker: Funker, tmp_path: Path
) -> None:
    port = free_port(engine)
    funker.ok("up", "--publish", str(port))
    shown = funker.ok("keys", "shared").stdout
    (address,) = [
        line.partition("=")[2] for line in shown.splitlines() if line.startswith("ROUTER_ADDRESS=")
    ]
    assert address.endswith(f":{port}")
    keys = _keys(shown, tmp_path)
    status = router_status(address, keys)
    assert status is not None
    assert "functions" in status

    unknown_keys = _keys(make_keys()[1], tmp_path)
    wrong_keys = [None, unknown_keys._replace(router=keys.router), unknown_keys]
    with ThreadPoolExecutor() as threads:  # in parallel, because each waits for `ROUTER_TIMEOUT_MS`
        assert (
            list(threads.map(functools.partial(router_status, address), wrong_keys)) == [None] * 3
        )

    before = tasks(engine)
    stack_deploy(engine, "compose.yaml", "compose.publish.yaml", FUNKER_PUBLISH=str(port))
    assert funker.ok("up", "--publish", str(port)).stdout == UNCHANGED
    assert tasks(engine) == before

    assert funker.ok("up").stdout == UNCHANGED
    closed = funker.ok("up", "--publish", "0").stdout
    assert closed == "updated the service funker_router (no longer published)\n"
    assert router_status(address, keys) is None
    assert "ROUTER_ADDRESS" not in funker.ok("keys", "shared").stdout


def test_functions_have_urls_on_the_chosen_port_until_it_changes(
    engine: Engine, funker: Funker, base: str
) -> None:
    """Neither `down` nor a failed change to a taken port changes the gateway's port."""
    port = free_port(engine)
    changed, url_line = funker.ok("up", "--http", str(port)).stdout.splitlines()
    assert changed == f"updated the service funker_gateway (published on port {port})"
    url = url_line.removeprefix("functions have URLs: ").removesuffix("/function/NAME")
    with urllib.request.urlopen(f"{url}/healthz", timeout=ROUTER_TIMEOUT_MS / 1000) as response:
        assert response.read() == b"ok\n"
    assert funker.ok("up").stdout == UNCHANGED
    taken = free_port(engine)
    other = engine.containers.run(base, ["sleep", "60"], detach=True, ports={"80/tcp": taken})
    failed = funker("up", "--http", str(taken))
    other.remove(force=True)
    assert failed.code == 125, failed
    assert f"the port {taken} is taken on " in failed.stderr
    with urllib.request.urlopen(f"{url}/healthz", timeout=ROUTER_TIMEOUT_MS / 1000) as response:
        assert response.read() == b"ok\n"
    funker.ok("down", "-y")
    assert url_line in funker.ok("up").stdout.splitlines()
    too_many = funker("up", "--gateways", "2")
    assert too_many.code == 125, too_many
    assert "1 of 2 replicas of funker_" in too_many.stderr
    closed = funker.ok("up", "--reset").stdout
    assert "updated the service funker_gateway (no longer published)\n" in closed


@without_controller
def test_the_error_for_a_crashed_router_has_its_last_output(funker: Funker, base: str) -> None:
    failed = funker("up", "--image", base)
    assert failed.code == 125, failed
    assert "keeps exiting" in failed.stderr
    assert "No module named 'funker'" in failed.stderr
    assert "Traceback" not in failed.stderr
    assert "Repeat `funker up` to continue" in failed.stderr


@without_controller
def test_a_missing_controller_image_is_an_error_before_anything_is_created(
    engine: Engine, funker: Funker
) -> None:
    failed = funker("up", "--image", "127.0.0.1:9/none:1")  # no registry listens there
    assert failed.code == 125, failed
    assert "no image 127.0.0.1:9/none:1 in the engine, nor from its registry" in failed.stderr
    assert specs(engine) == {}


@without_controller
def test_up_never_replaces_another_service_of_the_same_name(
    engine: Engine, funker: Funker, base: str
) -> None:
    other = engine.services.create(base, ["sleep", "infinity"], name="funker_router")
    try:
        failed = funker("up")
        assert failed.code == 2, failed
        assert "funker_router is a service already" in failed.stderr
        assert "docker service rm funker_router" in failed.stderr
        other.reload()
    finally:
        other.remove()


@without_controller
def test_a_missing_router_key_is_an_error_with_a_hint(engine: Engine, funker: Funker) -> None:
    secret = engine.secrets.create(name="funker-client-key", data=b"ROUTER_PUBLIC=x\n")
    try:
        for command in (["up"], ["keys", "init"]):
            failed = funker(*command)
            assert failed.code == 125, failed
            assert "funker-client-key, but not funker-router-key" in failed.stderr
            assert "docker secret rm funker-client-key" in failed.stderr
        assert specs(engine) == {}
    finally:
        secret.remove()


@without_controller
def test_mismatched_keys_are_an_error(engine: Engine, funker: Funker) -> None:
    funker.ok("keys", "init")
    (client,) = engine.secrets.list(filters={"name": "funker-client-key"})
    client.remove()
    other = engine.secrets.create(name="funker-client-key", data=make_keys()[1].encode())
    try:
        failed = funker("up")
        assert failed.code == 125, failed
        assert "don't belong together" in failed.stderr
    finally:
        other.remove()
        for secret in engine.secrets.list(filters={"name": "funker-router-key"}):
            secret.remove()


def test_down_keeps_network_and_keys_for_functions(
    engine: Engine, funker: Funker, base: str, name: str
) -> None:
    funker.ok("up")
    (secret,) = engine.api.secrets(filters={"name": "funker-client-key"})
    function = engine.services.create(
        base,
        ["sleep", "infinity"],
        name=name,
        networks=["funker"],
        secrets=[docker.types.SecretReference(secret["ID"], "funker-client-key")],
    )
    lines = funker.ok("down", "-y").stdout.splitlines()
    assert lines[:6] == [
        "removed the service funker_anchor",
        "removed the service funker_gateway",
        "removed the service funker_jobs",
        "removed the service funker_reconciler",
        "removed the service funker_router",
        "removed the volume funker_handouts",
    ]
    assert lines[6].startswith("the network funker stays: ")
    assert name in lines[6]
    assert lines[7:] == [
        "removed the network funker-private",
        "removed the network funker-previews",
        "removed the network funker-staging",
        f"the keys stay: {name} may be using them",
    ]
    created = funker.ok("up").stdout.splitlines()
    assert created == [
        "created the network funker-private",
        "created the network funker-previews",
        "created the network funker-staging",
        *(f"created the service {component}" for component in SERVICES),
    ]
    function.remove()


@without_controller
def test_down_without_a_terminal_requires_yes(funker: Funker) -> None:
    refused = funker("down")
    assert refused.code == 2, refused
    assert "Confirm with -y" in refused.stderr
    assert funker.ok("down", "-y").stdout == "The controller isn't up; nothing was changed.\n"


def _keys(text: str, directory: Path) -> Keys:
    file = directory / "key"
    file.write_text(text)
    keys = client_keys({"FUNKER_KEY_FILE": str(file)})
    assert keys is not None
    return keys
