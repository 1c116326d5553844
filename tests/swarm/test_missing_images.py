"""A node returns from maintenance without any image, while the built-in registry is down."""

from __future__ import annotations

import functools
from contextlib import closing

import docker
import pytest

from tests.swarm.test_nodes import registry_image
from tests.waiting import until

HANDLER = "import os\ndef handle():\n    return os.environ['FUNKER_NODE']\n"
#: Covers a cold start, but not the 30 s that a node may take to reject a task.
WAKE_TIMEOUT = "25s"


@pytest.fixture
def manager(two_nodes):
    with closing(docker.DockerClient(two_nodes.hosts[0], timeout=300)) as client:
        yield client


@pytest.fixture
def second(two_nodes):
    with closing(docker.DockerClient(two_nodes.hosts[1], timeout=300)) as client:
        yield client


def update_second_node(manager, **fields):
    node = manager.nodes.get("node2")
    node.update({**node.attrs["Spec"], **fields})


def exclusions(manager):
    labels = manager.nodes.get("node2").attrs["Spec"]["Labels"]
    return {name.split(".")[3] for name in labels if name.startswith("funker.no-image.v1.")}


def replicas(engine, name):
    label = f"com.docker.swarm.service.name={name}"
    return {container["Id"] for container in engine.api.containers(filters={"label": label})}


def test_functions_avoid_a_pruned_node_and_up_reports_and_repairs_it(
    two_nodes, manager, second, funker, tmp_path
):
    variables = {**two_nodes.env, "FUNKER_REGISTRY_IMAGE": registry_image(manager, two_nodes)}
    run, ok = (functools.partial(call, env=variables) for call in (funker, funker.ok))
    (tmp_path / "handler.py").write_text(HANDLER)

    def lacks():
        return ok("nodes", "--json").json[1]["lacks"]

    update_second_node(manager, Role="manager")
    first_up = ok("up", "--with-registry", "--gateways", "2", "--http", "8080")
    assert len({line for line in first_up.stdout.splitlines() if "have URLs" in line}) == 2
    assert "funker_gateway: 2 of 2 replicas up" in first_up.stderr
    assert "funker_gateway: 1 of 1" not in first_up.stderr
    ok("up", "--gateways", "1")
    ok("deploy", tmp_path, "asleep", "--isolation", "process", "--min", "0", "--idle", "5s")
    ok("deploy", tmp_path, "awake", "--isolation", "process", "--replicas", "1")
    assert lacks() == []

    update_second_node(manager, Availability="drain")
    until(lambda: not second.api.containers() and replicas(manager, "awake"), "the drain")
    until(lambda: replicas(manager, "funker_reconciler"), "the reconciler")
    until(lambda: not replicas(manager, "asleep"), "the scale to zero")
    ok("up")  # a drained node is no error
    running = replicas(manager, "awake")
    second.containers.prune()
    second.images.prune(filters={"dangling": False})
    manager.services.get("funker_registry").scale(0)
    until(lambda: not replicas(manager, "funker_registry"), "the registry's stop")
    update_second_node(manager, Availability="active")

    # The inventory is corrected before any replica is scheduled on the node.
    until(lambda: {"the image of asleep", "the image of awake"} <= set(lacks()), "the inventory")
    until(lambda: exclusions(manager) == {"asleep", "awake"}, "the exclusions")
    assert ok("call", "asleep", "--deadline", WAKE_TIMEOUT).stdout.strip() == "node1"
    ok("scale", "awake", "2")
    assert running < replicas(manager, "awake")

    # Each service fails on the node in its own time.
    door = "wait for funker_registry-door on node2"
    until(lambda: door in run("up", "--dry-run").stdout, "the failure of the registry's door")
    dry_run = run("up", "--dry-run")
    assert dry_run.code == 3
    assert "update the service funker_registry (settings)" in dry_run.stdout
    assert "image)" not in dry_run.stdout
    assert door in dry_run.stdout

    failed = run("up")
    assert failed.code == 125
    assert "updated the service funker_registry (settings)" in failed.stdout
    assert "error: node2 can't start funker_registry-door: No such image" in failed.stderr
    assert "docker load" in failed.stderr

    # The release command has a single attempt, so it must not be scheduled on the node.
    deploy = ("deploy", tmp_path, "new", "--isolation", "process", "--release-command", "true")
    assert "no replica can run on node2, which can't pull the image" in ok(*deploy).stderr
    assert ok("call", "new").stdout.strip() == "node1"
    assert "unchanged" in ok(*deploy).stderr

    running = replicas(manager, "awake")
    base = f"{two_nodes.registry}/base"
    manager.api.tag(variables["FUNKER_BASE"], base, "1")
    manager.images.push(base, "1")
    assert "funker_registry-door (image)" in ok("up", "--base", f"{base}:1").stdout
    until(lambda: not lacks() and not exclusions(manager), "the end of the exclusions")
    assert replicas(manager, "awake") == running
