"""Temporary services: preflights of versions, port checks, other checks, and per-node jobs.

Other releases and the reconciler find the leftovers of a killed command by name and label, so each
service is compared with a golden file. After an intended change, regenerate the file with
`python -m tests.unit.backends.swarm.services.test_temporary_service`.
"""

from __future__ import annotations

import contextlib
import json
import secrets
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from funker.backends.errors import ControllerFailed, ImageMissing
from funker.backends.labelled_store import VERSION_LABEL, Item
from funker.backends.swarm.images import image_distribution, pruning_job
from funker.backends.swarm.install import service_writer
from funker.backends.swarm.install.job_store import creation
from funker.backends.swarm.rollout import preflight, replica_readiness
from funker.backends.swarm.services.components import COMPONENT_LABEL
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.node_images import has_image
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.backends.swarm.services.tasks import PROGRESS_TIMEOUT_S
from funker.backends.swarm.temporary_service import remove_abandoned_jobs
from funker.migrations.swarm import controller as migration
from funker.protocol.messages import Pong
from funker.spec import FunctionSpec
from tests.unit.backends.swarm.fake_swarm import NODES, FakeSwarm

FILE = Path(__file__).parents[4] / "vectors" / "temporary_services.json"
RECORD = json.loads(FILE.read_text("utf-8"))
IMAGE = "registry.example/add@sha256:" + "a" * 64
LABELS = {STACK_LABEL: "funker"}


def function() -> dict[str, Any]:
    spec = FunctionSpec(name="add", image=IMAGE, replicas=5, env={"KEY": "value"})
    return service_spec(spec, SwarmContext(networks={"funker": "n0"}))


def component_service(name: str, **more) -> dict[str, Any]:
    """Return a service of the controller."""
    socket = "/var/run/docker.sock"
    return {
        "Name": f"funker_{name}",
        "Labels": LABELS,
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "funker-controller@sha256:" + "b" * 64,
                "Labels": {COMPONENT_LABEL: name},
                "Command": ["python3", "-m", f"funker.{name}.server"],
                "Env": ["FUNKER_IMAGES_KEEP=7d", "FUNKER_BASE=debian"],
                "User": "65532:65532",
                "Init": True,
                "ReadOnly": True,
                "CapabilityDrop": ["ALL"],
                "Mounts": [
                    {"Type": "bind", "Source": socket, "Target": socket},
                    {"Type": "volume", "Source": "funker_jobs", "Target": "/jobs"},
                ],
            },
            "Placement": {"Constraints": ["node.role==manager", "node.platform.os==linux"]},
        },
        "Mode": {"Replicated": {"Replicas": 1}},
        "UpdateConfig": None,
        "EndpointSpec": None,
        **more,
    }


def gateway() -> dict[str, Any]:
    port = {"TargetPort": 8080, "PublishedPort": 8080, "Protocol": "tcp", "PublishMode": "host"}
    endpoint = {"Mode": "vip", "Ports": [port]}
    return component_service("gateway", Mode={"Replicated": {"Replicas": 2}}, EndpointSpec=endpoint)


def prune(swarm: FakeSwarm) -> None:
    swarm.add(component_service("reconciler"))
    assert pruning_job.start(swarm.engine)


def read_first_key(swarm: FakeSwarm) -> None:
    swarm.output = "ROUTER_PUBLIC=abc"
    secret = Item("secret", "funker-client-key", {}, id="secret-0")
    assert migration._router_key(swarm.engine, secret, IMAGE) == "abc"


def create_job_store(swarm: FakeSwarm) -> None:
    swarm.output = "jobs: 0"
    creation.create(swarm.engine, component_service("jobs"), NODES[1])


LOADED_REPLICA = SimpleNamespace(ping=lambda _: Pong(number=0, state="idle"), close=lambda: None)
#: What creates the services, by the service's name.
CASES: dict[str, Callable[[FakeSwarm], object]] = {
    "add-trial-0001": lambda swarm: preflight.run_preflight(swarm.engine, function()),
    "funker-reach-0001": lambda swarm: image_distribution.distribute(swarm.engine, function()),
    "funker-pull": lambda swarm: image_distribution.pull_on_nodes(swarm.engine, IMAGE, {"node-2"}),
    "funker-port": lambda swarm: service_writer.check_port(swarm.engine, gateway()),
    "funker-storage-volumes-0001": create_job_store,
    "funker-first-keys": read_first_key,
    "funker-prune": prune,
}


@pytest.fixture
def swarm() -> Iterator[FakeSwarm]:
    with fake_swarm() as swarm:
        yield swarm


@contextlib.contextmanager
def fake_swarm() -> Iterator[FakeSwarm]:
    """Yield a swarm on which names end with 0001, and replicas have loaded their handler."""
    swarm = FakeSwarm()
    with (
        contextlib.closing(swarm),
        mock.patch.object(secrets, "token_hex", return_value="0001"),
        mock.patch.object(replica_readiness, "open_relay", return_value=LOADED_REPLICA),
    ):
        yield swarm


@pytest.mark.parametrize("name", CASES)
def test_the_service_matches_its_golden_file_and_is_removed(name: str, swarm: FakeSwarm) -> None:
    CASES[name](swarm)
    assert swarm.changes[0] == RECORD[name]
    if name == "funker-prune":
        assert pruning_job.remove_if_finished(swarm.engine, swarm.engine.api.services())
    assert swarm.changes[1:] == [f"removed {name}"]
    assert not swarm.configs


@pytest.mark.parametrize("name", ["funker-pull", "funker-port", "funker-first-keys"])
def test_a_command_removes_what_a_killed_one_has_left(name: str, swarm: FakeSwarm) -> None:
    swarm.add(RECORD[name])
    CASES[name](swarm)
    assert swarm.changes == [f"removed {name}", RECORD[name], f"removed {name}"]


@pytest.mark.parametrize("name", ["add-trial-0001", "funker-reach-0001"])
@pytest.mark.parametrize("remover", ["next deploy", "reconciler"])
def test_what_a_killed_deploy_has_left_is_removed(
    name: str, remover: str, swarm: FakeSwarm
) -> None:
    swarm.add(RECORD[name])
    if remover == "reconciler":
        preflight.remove_abandoned_preflights(swarm.engine, swarm.engine.api.services())
    else:
        preflight.remove_preflights(swarm.engine, "add")
    assert swarm.changes == [f"removed {name}"]


@pytest.mark.parametrize("is_old", [True, False])
def test_the_reconciler_removes_a_job_once_no_command_can_wait_for_it(is_old, swarm) -> None:
    swarm.add(RECORD["funker-storage-volumes-0001"])
    (service,) = swarm.services.values()
    age = timedelta(seconds=PROGRESS_TIMEOUT_S * (2 if is_old else 1))
    service["CreatedAt"] = (datetime.now(UTC) - age).isoformat()
    remove_abandoned_jobs(swarm.engine, swarm.engine.api.services())
    assert bool(swarm.services) != is_old


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("labels", [function()["Labels"], {}], ids=["function", "other service"])
def test_a_user_s_service_with_the_same_name_stays(
    name: str, labels: dict[str, str], swarm: FakeSwarm
) -> None:
    swarm.add(function() | {"Name": name, "Labels": labels})
    CASES[name](swarm)
    assert pruning_job.remove_if_finished(swarm.engine, swarm.engine.api.services())
    created, removed = swarm.changes
    assert (created["Name"], removed) == (f"{name}-2", f"removed {name}-2")


def test_the_versions_of_a_function_named_like_the_pruning_job_stay(swarm: FakeSwarm) -> None:
    swarm.engine.api.create_config("funker-prune-version-1", b"{}", {VERSION_LABEL: "funker-prune"})
    assert pruning_job.remove_if_finished(swarm.engine, swarm.engine.api.services())
    assert swarm.configs


def test_only_one_job_removes_images(swarm: FakeSwarm) -> None:
    prune(swarm)
    assert not pruning_job.start(swarm.engine)
    swarm.task_overrides = {"node-2": ("running", "")}
    for service in swarm.services.values():
        service["CreatedAt"] = datetime.now(UTC).isoformat()
    assert not pruning_job.remove_if_finished(swarm.engine, swarm.engine.api.services())


def test_a_port_in_use_is_an_error_that_names_the_node(swarm: FakeSwarm) -> None:
    swarm.task_overrides = {"node-2": ("failed", "address already in use")}
    with pytest.raises(ControllerFailed, match="the port 8080 is taken on two"):
        service_writer.check_port(swarm.engine, gateway())
    assert not swarm.services


def test_nodes_that_cannot_pull_the_image_are_named(swarm: FakeSwarm) -> None:
    swarm.task_overrides = {"node-2": ("rejected", "No such image: add")}
    (warning,) = image_distribution.distribute(swarm.engine, function())
    assert "no replica can run on two" in warning
    assert not swarm.services


def test_a_deploy_leaves_a_slow_node_to_the_reconciler(swarm: FakeSwarm) -> None:
    swarm.task_overrides = {"node-2": ("preparing", "")}
    (warning,) = image_distribution.distribute(swarm.engine, function(), timeout_s=0)
    assert "the image hasn't arrived on two yet" in warning
    assert [has_image(node, IMAGE) for node in swarm.nodes] == [True, False]


def test_a_node_that_can_t_pull_an_image_is_an_error(swarm: FakeSwarm) -> None:
    swarm.task_overrides = {"node-2": ("rejected", "No such image: add")}
    image_distribution.pull_on_nodes(swarm.engine, IMAGE, {"node-1"})
    with pytest.raises(ImageMissing, match=f"two can't pull {IMAGE}: No such image"):
        image_distribution.pull_on_nodes(swarm.engine, IMAGE, {"node-1", "node-2"})
    assert not swarm.services


if __name__ == "__main__":
    record = {}
    for name, create in CASES.items():
        with fake_swarm() as swarm:
            create(swarm)
            record[name] = swarm.changes[0]
    FILE.write_text(f"{json.dumps(record, indent=1)}\n", "utf-8")
