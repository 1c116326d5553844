"""`funker up` changes a running controller on three nodes, and rolls back after a failure."""

from __future__ import annotations

import contextlib
import os
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import docker
import pytest

from funker.backends.swarm.install import saved_settings
from funker.util import direct_http
from tests.cluster import Cluster
from tests.command_line import Funker
from tests.http_load import under_load
from tests.running_controller import (
    image_of,
    node_addresses,
    nodes_of,
    other_image,
    tasks_of,
    write_apps,
)
from tests.swarm.shared_lab import SharedLab
from tests.swarm.temporary_services import lasting_services

PORT = 8080
COMPONENTS = ("anchor", "router", "reconciler", "jobs", "gateway")
ROLLED_BACK = "The controller was rolled back"
#: Commands that make other versions of the controller.
NEXT_SCHEMA = "echo 'VERSION += 10' >> jobs/db/schema.py"
SLOW_GATEWAY = "sed -i '1i import time; time.sleep(6)' gateway/__main__.py"


def crashing(package: str) -> str:
    return f"echo 'raise SystemExit(\"broken {package}\")' > {package}/__main__.py"


@pytest.fixture(scope="module")
def nodes(shared_lab: SharedLab) -> Iterator[Cluster]:
    with shared_lab.swarm(nodes=3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def manager(nodes: Cluster) -> Iterator[docker.DockerClient]:
    with contextlib.closing(docker.DockerClient(base_url=nodes.hosts[0])) as client:
        yield client


@pytest.fixture(scope="module")
def run(nodes: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Funker:
    """Runs commands on a swarm with a controller, a web app and a function."""
    funker = Funker({**os.environ, **nodes.env})
    funker.ok("up", "--reset", "--registry", nodes.registry, "--http", str(PORT))
    for command in write_apps(tmp_path_factory.mktemp("apps")):
        funker.ok(*command)
    return funker


def state(manager: docker.DockerClient) -> dict[str, Any]:
    """Return everything that a failed `up` has to leave as it was."""
    return {
        "specs": {service.name: _spec(service) for service in lasting_services(manager)},
        "nodes": {
            component: nodes_of(manager, component) for component in ("router", "gateway", "jobs")
        },
        "labels": {node.id: node.attrs["Spec"]["Labels"] for node in manager.nodes.list()},
        "secrets": {secret.name for secret in manager.secrets.list()},
        "memory": [
            config["Spec"]["Data"]
            for config in manager.api.configs({"label": saved_settings.LABEL})
        ],
    }


def _spec(service) -> dict[str, Any]:
    spec: dict[str, Any] = service.attrs["Spec"]
    del spec["TaskTemplate"]["ForceUpdate"]
    return spec


def task_ids(manager: docker.DockerClient, *components: str) -> set[str]:
    return {task["ID"] for component in components for task in tasks_of(manager, component)}


def test_an_upgrade_goes_in_order_and_router_and_gateway_stay_on_their_nodes(
    run: Funker, manager: docker.DockerClient, nodes: Cluster
) -> None:
    before, image = state(manager), other_image(manager, nodes.registry)
    done = run.ok("up", "--image", image)
    # Only an image that `up` has built is constrained to the builder's architecture.
    assert done.stdout.splitlines()[:5] == [
        f"updated the service funker_{component} (image, placement)" for component in COMPONENTS
    ]
    started = [
        max(task["CreatedAt"] for task in tasks_of(manager, component)) for component in COMPONENTS
    ]
    assert started == sorted(started)
    after = state(manager)
    assert (after["nodes"], after["labels"]) == (before["nodes"], before["labels"])


def test_a_web_app_serves_while_the_router_restarts(
    run: Funker, manager: docker.DockerClient
) -> None:
    router = task_ids(manager, "router")
    # Slow enough that each request needs a new reservation.
    with under_load(node_addresses(manager), PORT, "/function/web/", rate=2) as load:
        run.ok("up", "--image", image_of(manager, "router"), env={"FUNKER_QUEUE_LIMIT": "12345"})
    assert task_ids(manager, "router") != router
    assert load.requests
    assert load.errors == []


def test_a_failed_pull_changes_nothing(
    run: Funker, manager: docker.DockerClient, nodes: Cluster
) -> None:
    before, tasks = state(manager), task_ids(manager, *COMPONENTS)
    missing = f"{nodes.registry}/funker-controller@sha256:{'0' * 64}"
    failed = run("up", "--image", missing, "--dashboard-host", "page.example.com")
    assert failed.code == 125, failed
    assert f"node1, node2, node3 can't pull {missing}" in failed.stderr
    assert (state(manager), task_ids(manager, *COMPONENTS)) == (before, tasks)


@pytest.mark.parametrize(
    ("words", "variables", "message"),
    [
        (["--gateways", "4"], {}, "only 3 of 4 replicas of funker_router can run"),
        ([], {"FUNKER_PLACEMENT": "node.hostname==node2"}, "no available node for funker_recon"),
    ],
)
def test_impossible_settings_change_nothing(
    run: Funker, manager: docker.DockerClient, words: list[str], variables, message: str
) -> None:
    before, tasks = state(manager), task_ids(manager, *COMPONENTS)
    failed = run("up", *words, env=variables)
    assert failed.code == 125, failed
    assert message in failed.stderr
    assert (state(manager), task_ids(manager, *COMPONENTS)) == (before, tasks)


@pytest.mark.parametrize("component", ["router", "reconciler", "jobs"])
def test_a_component_that_crashes_is_rolled_back_with_those_before_it(
    run: Funker, manager: docker.DockerClient, nodes: Cluster, component: str
) -> None:
    """The gateway crashes in the test of two gateways."""
    later = COMPONENTS[COMPONENTS.index(component) + 1 :]
    before, untouched = state(manager), task_ids(manager, *later)
    image = other_image(manager, nodes.registry, crashing(component))
    failed = run("up", "--image", image, env={"FUNKER_LOG": "json"}, timeout=300)
    assert failed.code == 125, failed
    assert f"funker_{component} keeps exiting" in failed.stderr
    assert f"broken {component}" in failed.stderr
    assert ROLLED_BACK in " ".join(failed.stderr.split())
    assert (state(manager), task_ids(manager, *later)) == (before, untouched)
    assert run.ok("call", "add", "x=2").stdout == "3\n"


def test_a_failed_change_to_postgresql_keeps_the_jobs_in_the_volume(
    run: Funker, manager: docker.DockerClient
) -> None:
    job = run.ok("submit", "add", "--delay", "1h").stdout.strip()
    before = state(manager)
    no_server = "postgresql://funker@/jobs?host=/nonexistent"
    refused = run("up", env={"FUNKER_STORE": no_server}, timeout=300)
    assert "would stay behind" in " ".join(refused.stderr.split())
    assert state(manager) == before
    failed = run("up", "--new-jobs", env={"FUNKER_STORE": no_server}, timeout=300)
    assert failed.code == 125, failed
    assert "the job store can't be created in PostgreSQL" in " ".join(failed.stderr.split())
    assert state(manager) == before
    assert job in run.ok("jobs", "ls", "-o", "name").stdout


def test_the_gateway_stays_on_its_node_with_a_new_port(
    run: Funker, manager: docker.DockerClient
) -> None:
    (task,) = tasks_of(manager, "gateway")
    address = manager.api.inspect_node(task["NodeID"])["Status"]["Addr"]
    for port in (PORT + 1, PORT):
        run.ok("up", "--http", str(port))
        socket.create_connection((address, port), timeout=5).close()


def test_the_gateway_has_its_address_again_after_down(
    run: Funker, manager: docker.DockerClient
) -> None:
    (task,) = tasks_of(manager, "gateway")
    run.ok("down", "-y")
    # The swarm would prefer any other node, because this one has more tasks.
    busy = manager.services.create(
        task["Spec"]["ContainerSpec"]["Image"],
        ["sleep", "600"],
        mode=docker.types.ServiceMode("replicated", 4),
        constraints=[f"node.id=={task['NodeID']}"],
        init=True,
    )
    try:
        assert "is down" not in run.ok("up").stderr
    finally:
        busy.remove()
    assert [each["NodeID"] for each in tasks_of(manager, "gateway")] == [task["NodeID"]]


def test_one_of_two_gateways_always_responds_during_updates(
    run: Funker, manager: docker.DockerClient, nodes: Cluster
) -> None:
    (first,) = nodes_of(manager, "gateway")
    run.ok("up", "--gateways", "2")
    before = state(manager)
    assert first in before["nodes"]["gateway"]
    broken = other_image(manager, nodes.registry, crashing("gateway"))
    slow = other_image(manager, nodes.registry, SLOW_GATEWAY)
    with under_load(node_addresses(manager), PORT, "/healthz", rate=10) as load:
        failed = run("up", "--image", broken, timeout=300)
        assert failed.code == 125, failed
        assert "funker_gateway keeps exiting" in failed.stderr
        assert "serving http://" not in failed.stderr  # the output of the healthy gateways
        assert ROLLED_BACK in " ".join(failed.stderr.split()), failed
        assert state(manager) == before
        run.ok("up", "--image", slow, timeout=300)
    assert load.refused_s == 0
    assert state(manager)["nodes"] == before["nodes"]
    unchanged = run.ok("up", "--image", slow).stdout
    assert unchanged == "The controller is up already; nothing was changed.\n"
    tasks = task_ids(manager, "router", "gateway")
    with under_load(node_addresses(manager), PORT, "/function/web/", rate=5) as load:
        run.ok("up", "--gateways", "1", "--image", slow, timeout=300)
    assert load.errors == []
    assert task_ids(manager, "router", "gateway") < tasks
    assert run.ok("up", "--image", slow).stdout == unchanged


def test_two_gateways_finish_slow_requests_during_an_update(
    run: Funker, manager: docker.DockerClient, tmp_path: Path
) -> None:
    (tmp_path / "handler.py").write_text("import time\ndef handle():\n    time.sleep(20)\n")
    options = ("--public", "--isolation", "none", "--replicas", "1", "--slots", "16")
    run.ok("deploy", tmp_path, "slow", *options)
    run.ok("up", "--gateways", "2")
    before = task_ids(manager, "gateway")
    addresses = [
        manager.api.inspect_node(task["NodeID"])["Status"]["Addr"]
        for task in tasks_of(manager, "gateway")
    ]

    def is_served(host: str) -> bool:
        began_at = time.monotonic()
        try:
            direct_http.request(f"{host}:{PORT}", "/function/slow", timeout_s=60)
        except ConnectionError:
            if time.monotonic() > began_at + 5:
                raise
            return False  # the port is closed, so a load balancer would choose the other gateway
        return True

    requests = []
    with ThreadPoolExecutor(17) as pool:
        update = pool.submit(run.ok, "up", env={"FUNKER_HTTP_TRACEBACKS": "1"}, timeout=300)
        while not update.done():
            requests += [pool.submit(is_served, host) for host in addresses]
            wait([update], timeout=4)
    update.result()
    assert not before & task_ids(manager, "gateway")
    assert sum(request.result() for request in requests) >= 4
    run.ok("up", "--gateways", "1")
    run.ok("rm", "-y", "slow")


def test_a_rollback_stops_at_a_migrated_job_store(
    run: Funker, manager: docker.DockerClient, nodes: Cluster
) -> None:
    """Leaves a store that only the changed image opens, so this test comes last."""
    job = run.ok("submit", "add", "--delay", "1h").stdout.strip()
    previous = image_of(manager, "gateway")
    image = other_image(manager, nodes.registry, NEXT_SCHEMA, crashing("gateway"))
    failed = run("up", "--image", image, timeout=300)
    assert failed.code == 125, failed
    assert "the job store was migrated" in " ".join(failed.stderr.split())
    assert [image_of(manager, component) for component in COMPONENTS] == [*[image] * 4, previous]
    assert job in run.ok("jobs", "ls", "-o", "name").stdout
