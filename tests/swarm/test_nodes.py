"""Functions on several nodes: images, registries, managers and the network."""

from __future__ import annotations

import io
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import pytest

from funker.backends.errors import (
    ImageMissing,
    NotAManager,
    SubnetClash,
    VolumeUnavailable,
)
from funker.backends.models import OneOffCommand
from funker.backends.policy import restarts
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.volumes.store import VOLUME_LABEL
from funker.client.transport.base import invoke
from funker.images import builder, controller_image, registry
from funker.protocol.conditions import summary
from funker.spec import FunctionSpec
from funker.spec.versions import NO_DEPLOY_INFO
from tests.image_names import local_image
from tests.swarm.temporary_services import lasting_services
from tests.waiting import until

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def manager(cluster) -> Iterator[docker.DockerClient]:
    """A client of the first node. All services are removed after the test."""
    client = docker.DockerClient(base_url=cluster.hosts[0])
    yield client
    for service in lasting_services(client):
        service.remove()
    for record in client.configs.list(filters={"label": VOLUME_LABEL}):  # it outlives its users
        record.remove()
    client.close()


@pytest.fixture
def swarm(cluster, manager: docker.DockerClient) -> Iterator[Swarm]:
    connection = Engine(Endpoint(cluster.hosts[0]))
    yield Swarm(connection)
    connection.close()


@pytest.fixture
def image(cluster, manager: docker.DockerClient, tmp_path: Path) -> builder.Image:
    """A function's image, which only the first node has."""
    (tmp_path / "handler.py").write_text("def handle(x):\n    return x + 1\n")
    base = cluster.env["FUNKER_BASE"]
    return builder.build(tmp_path, name="nodes", base=base, docker=manager)


@pytest.fixture
def spec(image: builder.Image) -> FunctionSpec:
    return FunctionSpec(name="nodes", image=image.id, image_name=image.tag, replicas=4)


@pytest.fixture
def pushed(
    cluster, image: builder.Image, manager: docker.DockerClient, spec: FunctionSpec
) -> FunctionSpec:
    """The function, with its image in the registry."""
    reference = registry.push(image, cluster.registry, docker=manager)
    return spec.changed(image=reference)


def _nodes(swarm: Swarm, name: str) -> set[str]:
    """Return the names of the nodes on which the function runs."""
    tasks: Any = swarm.inspect(name)["tasks"]
    return {task["node"] for task in tasks if task["wanted"] == "running"}


def _call(swarm: Swarm, name: str) -> bytes | None:
    with swarm.transport(name) as transport:
        return invoke(transport, name, b'{"x": 1}', deadline=60).body


def test_an_unpushed_image_pins_its_function_to_one_node_with_a_warning(
    swarm: Swarm, spec: FunctionSpec
) -> None:
    done = swarm.deploy(spec)
    assert "runs on node1 only" in done.warnings[0]
    assert _nodes(swarm, spec.name) == {"node1"}
    assert swarm.deploy(spec).outcome == "unchanged"
    assert _call(swarm, spec.name) == b"2"


def test_a_pushed_image_runs_on_all_nodes(swarm: Swarm, pushed: FunctionSpec) -> None:
    done = swarm.deploy(pushed)
    assert done.warnings == ()
    assert _nodes(swarm, pushed.name) == {"node1", "node2"}
    assert _call(swarm, pushed.name) == b"2"


def test_exec_runs_only_on_the_node_of_the_functions_volume(
    swarm: Swarm, pushed: FunctionSpec, manager: docker.DockerClient
) -> None:
    own = manager.info()["Name"]
    spec = pushed.changed(mounts=[{"source": "exec", "target": "/data"}], replicas=1)
    is_here = ["sh", "-c", f'test -d /data && test "$FUNKER_NODE" = {own} && exit 7']
    command = OneOffCommand(arguments=is_here, variables={}, has_terminal=False)
    swarm.deploy(spec.changed(constraints=[f"node.hostname=={own}"]))
    swarm.scale(spec.name, 0)
    assert swarm.execute(spec.name, command) == 7


@pytest.mark.parametrize("mount", [{"source": "ledger"}, {"type": "bind", "source": "/tmp"}])
def test_changes_keep_a_function_with_its_local_volume(
    swarm: Swarm, pushed: FunctionSpec, manager: docker.DockerClient, monkeypatch, mount
) -> None:
    monkeypatch.setattr(restarts, "PREFLIGHT_STABLE_S", 0.0)
    name, mounts = pushed.name, [mount | {"target": "/ledger"}]
    swarm.set_secret("token", b"one", replace=True)
    spec = pushed.changed(mounts=mounts, replicas=1, secrets=["token"])
    swarm.deploy(spec)
    (node,) = _nodes(swarm, name)
    swarm.restart(name)
    swarm.set_secret("token", b"two", replace=True)
    assert swarm.set_secret("token", b"three", replace=True, force=True).outdated == ()
    swarm.deploy(spec.changed(env={"VERSION": "2"}))
    swarm.roll_back(swarm.versions(name)[1], about=NO_DEPLOY_INFO)
    assert {task["node"] for task in swarm.inspect(name)["tasks"]} - {""} == {node}
    assert swarm.deploy(spec).outcome == "unchanged"
    other = "node2" if node == "node1" else "node1"
    with pytest.raises(VolumeUnavailable, match=f"is on {node}, which its constraints"):
        swarm.deploy(spec.changed(constraints=[f"node.hostname=={other}"]))
    assert _nodes(swarm, name) == {node}
    assert swarm.functions()[0].warnings == ()


NOTES = """
import os
from pathlib import Path

assert Path("/run/secrets/password").read_text() != "crash"

def handle():
    with open("/data/notes", "a+") as notes:
        notes.write("x")
        notes.seek(0)
        return f"{os.environ['FUNKER_NODE']} {notes.read()}"
"""


def test_a_function_stays_with_its_volume_through_crashes_sleep_and_a_drain(
    cluster, manager: docker.DockerClient, swarm: Swarm, funker, tmp_path: Path
) -> None:
    """The data is on node1, which has most of the controller, so the swarm would prefer node2."""

    def run(*arguments):
        return funker.ok(*arguments, env=cluster.env)

    def tasks():
        return manager.api.tasks(filters={"service": "notes"})

    def set_availability(availability):
        node = manager.nodes.get("node1")
        node.update({**node.attrs["Spec"], "Availability": availability})

    (tmp_path / "handler.py").write_text(NOTES)
    deploy = ["deploy", tmp_path, "notes", "--mount=source=notes,target=/data", "--isolation=none"]
    deploy += ["--secret=password", "--update-order=stop-first", "--min=0", "--max=1"]
    try:
        run("up", "--reset", "--registry", cluster.registry)
        swarm.set_secret("password", b"good", replace=True)
        run(*deploy, "--constraint=node.hostname==node1")
        assert run("call", "notes").stdout == "node1 x"
        assert "of its own" not in run(*deploy).stderr

        swarm.set_secret("password", b"crash", replace=True, force=True)
        until(lambda: any(task["Status"]["State"] == "failed" for task in tasks()), "a crash")
        assert until(lambda: _hosts(manager, "notes") - {""}) == {"node1"}
        swarm.set_secret("password", b"better", replace=True)
        assert until(lambda: funker("call", "notes", env=cluster.env).stdout) == "node1 xx"

        run("scale", "notes=0")
        assert run("exec", "notes", "--", "cat", "/data/notes").stdout == "xx"
        run("scale", "notes=auto")
        assert run("call", "notes").stdout == "node1 xxx"
        assert swarm.functions()[0].warnings == ()

        set_availability("drain")  # which also stops the only reconciler
        until(
            lambda: "node1, which is drained" in summary(swarm.functions()[0].conditions),
            "its stop",
        )
        set_availability("active")
        assert until(lambda: funker("call", "notes", env=cluster.env).stdout) == "node1 xxxx"
    finally:
        set_availability("active")
        funker("rm", "-y", "notes", env=cluster.env)  # or the keys would stay for the next tests
        funker.ok("down", "-y", env=cluster.env)


def test_an_image_is_referenced_by_digest_only_once_it_is_pushed(
    swarm: Swarm, image: builder.Image, manager: docker.DockerClient, cluster
) -> None:
    name = f"{cluster.registry}/theirs"
    manager.api.tag(image.id, name, "1")
    assert swarm.prepare_existing(f"{name}:1", "nodes").image == image.id
    manager.images.push(name, tag="1")
    assert swarm.prepare_existing(f"{name}:1", "nodes").image.startswith(f"{name}@sha256:")


def test_a_function_on_another_node_can_be_called(swarm: Swarm, pushed: FunctionSpec) -> None:
    swarm.deploy(pushed.changed(constraints=("node.hostname==node2",), replicas=1))
    assert _nodes(swarm, pushed.name) == {"node2"}
    assert _call(swarm, pushed.name) == b"2"


def test_a_local_image_can_t_run_on_another_node(swarm: Swarm, spec: FunctionSpec) -> None:
    with pytest.raises(ImageMissing, match=r"node1 alone.*only run on node2") as caught:
        swarm.deploy(spec.changed(constraints=("node.hostname==node2",)))
    assert "--registry" in caught.value.hint
    assert swarm.functions() == []


def test_an_error_names_the_node_that_can_t_get_the_image(
    swarm: Swarm, pushed: FunctionSpec
) -> None:
    gone = pushed.image.partition("@")[0] + "@sha256:" + "0" * 64
    unavailable = pushed.changed(image=gone, constraints=("node.hostname==node2",), replicas=1)
    with pytest.raises(ImageMissing, match="No such image") as caught:
        swarm.deploy(unavailable)
    assert "removed again" in caught.value.hint
    assert swarm.functions() == []


def test_a_deploy_warns_of_nodes_that_can_t_pull_the_image(
    swarm: Swarm,
    image: builder.Image,
    spec: FunctionSpec,
    manager: docker.DockerClient,
    cluster,
) -> None:
    """Only the first node reaches the registry. The swarm tries nodes until a replica starts."""
    started = manager.containers.run(
        registry_image(manager, cluster), detach=True, ports={"5000/tcp": ("127.0.0.1", 5055)}
    )
    try:
        reference = pushed_once_it_listens(image, "127.0.0.1:5055", manager)
        done = swarm.deploy(spec.changed(image=reference, replicas=1))
        assert done.warnings[0].startswith(
            "no replica can run on node2, which can't pull the image"
        )
        assert _nodes(swarm, spec.name) == {"node1"}
        assert _call(swarm, spec.name) == b"2"
        assert not manager.services.list(filters={"label": "funker.trial"})
    finally:
        started.remove(force=True, v=True)


def test_an_error_on_a_worker_names_the_managers(cluster) -> None:
    worker = Engine(Endpoint(cluster.hosts[1]))
    try:
        with pytest.raises(NotAManager, match="worker"):
            Swarm(worker).functions()
        with pytest.raises(NotAManager) as caught:
            worker.require_manager()
        assert "the managers are 10.77." in caught.value.hint
    finally:
        worker.close()


def test_an_error_about_a_used_subnet_suggests_a_free_one(
    manager: docker.DockerClient, swarm: Swarm, cluster, spec: FunctionSpec
) -> None:
    _remove_network(manager)
    other = manager.networks.create("other", driver="overlay", ipam=_subnet("10.213.7.0/24"))
    try:
        with pytest.raises(SubnetClash, match="the network other") as caught:
            swarm.deploy(spec)
        assert "--subnet 10.214.0.0/16" in caught.value.hint
        connection = Engine(Endpoint(cluster.hosts[0]))
        Swarm(connection, subnet="10.214.0.0/16").deploy(spec)
        connection.close()
        assert _call(swarm, spec.name) == b"2"
    finally:
        other.remove()


@pytest.mark.parametrize("first", ["stack", "deploy"])
def test_either_the_stack_file_or_a_deploy_creates_the_network(
    first: str, manager: docker.DockerClient, swarm: Swarm, cluster, spec: FunctionSpec
) -> None:
    _remove_network(manager)
    swarm.init_keys()
    if first == "deploy":
        swarm.deploy(spec)
    image = controller_image.build(docker=manager, base=cluster.env["FUNKER_BASE"])
    _docker(
        {
            **cluster.env,
            "FUNKER_IMAGE": image.id,
            "FUNKER_PLACEMENT": "node.hostname==node1",
        },
        *["stack", "deploy", "-c", "compose.yaml", "--resolve-image=never", "funker"],
    )
    done = swarm.deploy(spec)
    assert done.outcome == ("created" if first == "stack" else "unchanged")
    assert _call(swarm, spec.name) == b"2"
    network = manager.networks.get("funker")
    assert network.attrs["IPAM"]["Config"][0]["Subnet"] == "10.213.0.0/16"
    anchor = manager.services.get("funker_anchor").attrs["Spec"]
    assert anchor["TaskTemplate"]["RestartPolicy"] == {
        "Condition": "any",
        "Delay": 0,
        "MaxAttempts": 0,
    }
    assert anchor["EndpointSpec"] == {"Mode": "dnsrr"}


def test_the_controller_runs_on_the_node_with_its_image(
    cluster, manager: docker.DockerClient, funker
) -> None:
    unchanged = "The controller is up already; nothing was changed.\n"
    try:
        created = funker.ok("up", "--reset", env=cluster.env)
        assert "controller runs on node1 only" in created.stdout
        assert "--registry" in created.stdout
        names = ("router", "reconciler", "jobs", "gateway", "anchor")
        services = [f"funker_{name}" for name in names]
        assert [_hosts(manager, service) for service in services] == [{"node1"}] * len(services)
        assert funker.ok("up", env=cluster.env).stdout == unchanged

        pushed = funker.ok("up", "--registry", cluster.registry, env=cluster.env)
        assert "runs on node1 only" not in pushed.stdout
        assert _hosts(manager, "funker_anchor") == {"node1", "node2"}
        router = manager.services.get("funker_router").attrs["Spec"]["TaskTemplate"]
        image = router["ContainerSpec"]["Image"]
        assert image.startswith(f"{cluster.registry}/funker-controller@sha256:")
        assert funker.ok("up", env=cluster.env).stdout == unchanged

        other = funker("up", "--subnet", "10.99.0.0/16", env=cluster.env)
        assert other.code == 125, other
        assert "the network funker has 10.213.0.0/16" in other.stderr
        worker = funker("up", env={**cluster.env, "DOCKER_HOST": cluster.hosts[1]})
        assert worker.code == 125, worker
        assert "is a worker of its swarm" in worker.stderr
    finally:
        funker.ok("down", "-y", env=cluster.env)


def registry_image(manager: docker.DockerClient, cluster) -> str:
    """Build an image with Debian's registry, the same program as Docker's. Returns its ID."""
    settings = 'version: 0.1\\nstorage: {filesystem: {}}\\nhttp: {addr: ":5000"}\\n'
    text = (
        f"FROM {cluster.env['FUNKER_BASE']}\n"
        "RUN apt-get update && apt-get install -y docker-registry\n"
        f"RUN printf '{settings}' > /settings.yml\n"
        "ENV REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/var/lib/registry\n"
        'ENTRYPOINT ["docker-registry", "serve", "/settings.yml"]\n'
    )
    created, _ = manager.images.build(
        fileobj=io.BytesIO(text.encode()), tag=local_image("registry"), rm=True, forcerm=True
    )
    return str(created.id)


def pushed_once_it_listens(image: builder.Image, address: str, manager: docker.DockerClient) -> str:
    deadline = time.monotonic() + 30
    while True:
        try:
            return registry.push(image, address, docker=manager)
        except registry.PushError:
            assert time.monotonic() < deadline
            time.sleep(0.1)


def _hosts(manager: docker.DockerClient, service: str) -> set[str]:
    """Return the names of the nodes on which the swarm wants the service to run."""
    names = {node["ID"]: node["Description"]["Hostname"] for node in manager.api.nodes()}
    tasks = manager.api.tasks(filters={"service": service, "desired-state": "running"})
    return {names.get(task.get("NodeID", ""), "") for task in tasks}


def _subnet(text: str) -> docker.types.IPAMConfig:
    return docker.types.IPAMConfig(pool_configs=[docker.types.IPAMPool(subnet=text)])


def _remove_network(manager: docker.DockerClient) -> None:
    # Removed services and containers keep it in use until their tasks are gone. The tasks of
    # containers are listed only on request.
    runtimes = {"runtime": ["container", "attachment"]}
    until(lambda: not manager.api.tasks(filters=runtimes), within=60)
    for network in manager.networks.list(names=["funker"]):
        network.remove()


def _docker(variables: dict[str, str], *arguments: str) -> None:
    environment = {**os.environ, **variables}
    subprocess.run(
        ["docker", *arguments], cwd=ROOT, env=environment, check=True, capture_output=True
    )
