"""The swarm backend on a real engine: deploys, errors, lookup, logs, removal and the relay."""

from __future__ import annotations

import contextlib
import os
import secrets
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import docker.errors
import pytest
from docker import DockerClient
from docker.models.containers import Container
from docker.types import EndpointSpec, Healthcheck, RestartPolicy

from funker.backends.errors import (
    DeployFailed,
    ImageMissing,
    MissingResource,
    NameTaken,
    NetworkUnusable,
    NoNodeFits,
)
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.relay import process
from funker.backends.swarm.relay.process import RelayContainer
from funker.backends.swarm.rollout import preflight
from funker.backends.swarm.services.function_services import Services
from funker.client.transport.base import invoke
from funker.images import builder
from funker.progress_log import progress_handler
from funker.protocol.errors import FunctionNotFound, ReplicaLost
from funker.protocol.messages import BYTES, MAX_BODY
from funker.spec import FunctionSpec, Network

Names = Callable[..., str]

HANDLER = """
import sys, time

def handle(value=None, *, seconds=0, say="", complain=""):
    if isinstance(value, bytes):
        return value
    if say:
        print(say, flush=True)
    if complain:
        print(complain, file=sys.stderr, flush=True)
    time.sleep(seconds)
    return value
"""


@pytest.fixture
def swarm(engine: DockerClient) -> Iterator[Swarm]:
    """The backend on the engine under test."""
    del engine  # only checks that an engine is there
    connection = connect()
    yield Swarm(connection)
    connection.close()


@pytest.fixture(scope="module")
def image(engine: DockerClient, tmp_path_factory: pytest.TempPathFactory) -> builder.Image:
    return _build_image(engine, tmp_path_factory.mktemp("source"), HANDLER)


@pytest.fixture(scope="module")
def broken(engine: DockerClient, tmp_path_factory: pytest.TempPathFactory) -> builder.Image:
    """An image whose handler can't be loaded."""
    return _build_image(engine, tmp_path_factory.mktemp("source"), "import no_such_module\n")


def _build_image(engine: DockerClient, directory: Path, handler: str) -> builder.Image:
    (directory / "handler.py").write_text(handler)
    base = os.environ.get("FUNKER_BASE")
    return builder.build(directory, name="backend-test", base=base, docker=engine)


@pytest.fixture
def spec(names: Names, image: builder.Image) -> FunctionSpec:
    """The spec of a function that isn't deployed yet."""
    return FunctionSpec(name=names("f"), image=image.id, image_name=image.tag)


@pytest.fixture(scope="module")
def shared_function(module_names: Names, image: builder.Image) -> str:
    """A function with three replicas, shared by all tests that don't change the function."""
    name = module_names("served")
    with contextlib.closing(connect()) as connection:
        spec = FunctionSpec(name=name, image=image.id, image_name=image.tag, replicas=3)
        Swarm(connection).deploy(spec)
    return name


def _service(engine: DockerClient, name: str) -> dict[str, Any]:
    return dict(engine.services.get(name).attrs)


def _running(engine: DockerClient, name: str) -> set[str]:
    """Return the IDs of the function's running tasks."""
    tasks = engine.services.get(name).tasks(filters={"desired-state": "running"})
    return {task["ID"] for task in tasks if task["Status"]["State"] == "running"}


def _call(swarm: Swarm, name: str, body: str = "{}") -> bytes:
    with swarm.transport(name) as transport:
        return invoke(transport, swarm.find(name).name, body.encode(), deadline=60).body or b""


# --- deploying -----------------------------------------------------------------------------------


def test_a_deploy_creates_a_callable_service_on_the_funker_network(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec
) -> None:
    progress: list[str] = []
    with progress_handler(progress.append):
        done = swarm.deploy(spec)
    assert (done.outcome, done.replicas, done.network) == ("created", 1, "funker")
    assert any("1 of 1 replicas up" in line for line in progress)
    stored = _service(engine, spec.name)["Spec"]
    template = stored["TaskTemplate"]
    assert template["ContainerSpec"]["Image"] == spec.image
    assert template["RestartPolicy"] == {"Condition": "any", "Delay": 0, "MaxAttempts": 0}
    assert template["ContainerSpec"]["StopGracePeriod"] == 105 * 10**9
    assert template["ContainerSpec"]["DNSConfig"] == {"Options": ["ndots:1"]}
    assert stored["EndpointSpec"] == {"Mode": "dnsrr"}
    assert template["Placement"]["Platforms"]
    (attachment,) = template["Networks"]
    network = engine.networks.get(attachment["Target"])
    assert network.name == "funker"
    assert network.attrs["Attachable"]
    assert _call(swarm, spec.name, '{"value": 3}') == b"3"
    assert swarm.inspect(spec.name)["advice"] == []


def test_only_a_change_of_the_template_replaces_replicas(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec
) -> None:
    swarm.deploy(spec)
    before = _service(engine, spec.name)["Version"], _running(engine, spec.name)
    again = swarm.deploy(spec)
    assert (again.outcome, again.restarted) == ("unchanged", False)
    assert (_service(engine, spec.name)["Version"], _running(engine, spec.name)) == before

    scaled = spec.changed(labels={"team": "a"}, replicas=2)
    done = swarm.deploy(scaled)
    assert (done.outcome, done.restarted) == ("updated", False)
    after = _running(engine, spec.name)
    assert before[1] < after
    assert len(after) == 2
    assert _service(engine, spec.name)["Spec"]["Labels"]["team"] == "a"

    done = swarm.deploy(scaled.changed(env={"COLOUR": "red"}))
    assert (done.outcome, done.restarted) == ("updated", True)
    assert not _running(engine, spec.name) & after


def test_a_deploy_keeps_the_force_update_counter_of_a_service(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec
) -> None:
    none = spec.changed(replicas=0)  # only the count of restarts matters
    swarm.deploy(none)
    engine.services.get(spec.name).force_update()
    done = swarm.deploy(none.changed(labels={"team": "a"}))
    assert not done.restarted
    assert _service(engine, spec.name)["Spec"]["TaskTemplate"]["ForceUpdate"] == 1


def test_deploys_at_the_same_time_take_turns(swarm: Swarm, spec: FunctionSpec) -> None:
    swarm.deploy(spec)
    specs = [spec.changed(labels={f"n{number}": "1"}) for number in range(4)]
    with ThreadPoolExecutor(4) as pool:
        errors = [done.exception() for done in [pool.submit(swarm.deploy, each) for each in specs]]
    assert errors == [None] * 4
    assert [version.number for version in swarm.versions(spec.name)] == [5, 4, 3, 2, 1]


def test_a_new_function_with_a_broken_handler_stays_and_reports_the_error(
    swarm: Swarm, spec: FunctionSpec, broken: builder.Image
) -> None:
    with pytest.raises(DeployFailed, match="no_such_module") as caught:
        swarm.deploy(spec.changed(image=broken.id))
    assert "import no_such_module" in caught.value.traceback
    assert "funker rm" in caught.value.hint
    assert swarm.find(spec.name).wanted == 1
    assert swarm.deploy(spec).outcome == "updated"  # the next deploy repairs the function


def test_a_broken_update_leaves_the_old_version_alone(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec, broken: builder.Image
) -> None:
    swarm.deploy(spec)
    before = _service(engine, spec.name)
    missing = "127.0.0.1:9/none@sha256:" + "0" * 64
    for image, error, why in (
        (broken.id, DeployFailed, "no_such_module"),
        (missing, ImageMissing, "No such image"),
    ):
        with pytest.raises(error, match=why) as caught:
            swarm.deploy(spec.changed(image=image))
        assert caught.value.hint.endswith("that was deployed before stays in place.")
        assert _service(engine, spec.name) == before
        assert (
            engine.services.list(filters={"label": f"{preflight.PREFLIGHT_LABEL}={spec.name}"})
            == []
        )
    assert swarm.deploy(spec).outcome == "unchanged"
    assert _call(swarm, spec.name, '{"value": 1}') == b"1"


def test_a_version_whose_replicas_do_not_fit_is_rolled_back(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec
) -> None:
    swarm.deploy(spec)
    half = engine.info()["MemTotal"] // 2 - (64 << 20)  # one replica fits, three don't
    with pytest.raises(NoNodeFits, match="insufficient resources") as caught:
        swarm.deploy(spec.changed(reserve_memory=half, replicas=3))
    assert caught.value.hint.endswith("that was deployed before stays in place.")
    assert swarm.deploy(spec).outcome == "unchanged"
    assert _call(swarm, spec.name, '{"value": 1}') == b"1"


def test_preflight_services_of_killed_deploys_are_removed(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec, monkeypatch: pytest.MonkeyPatch
) -> None:
    def preflights() -> list[str]:
        filters = {"label": f"{preflight.PREFLIGHT_LABEL}={spec.name}"}
        return [str(service.name) for service in engine.services.list(filters=filters)]

    def abandon_preflight() -> None:
        stored = _service(engine, spec.name)["Spec"]
        none = {"Mode": {"Replicated": {"Replicas": 0}}}  # replicas would only take time
        services.create(preflight.preflight_spec(stored, secrets.token_hex(2)) | none)
        assert len(preflights()) == 1

    swarm.deploy(spec)
    with contextlib.closing(connect()) as connection:
        services = Services(connection)
        abandon_preflight()
        assert [function.name for function in swarm.functions()].count(preflights()[0]) == 0
        swarm.deploy(spec.changed(env={"A": "1"}))
        assert preflights() == []
        abandon_preflight()
        preflight.remove_abandoned_preflights(connection, connection.api.services())
        assert len(preflights()) == 1  # the preflight's deploy may still run
        monkeypatch.setattr(preflight, "_ABANDONED_AGE_S", 0.0)
        preflight.remove_abandoned_preflights(connection, connection.api.services())
        assert preflights() == []
        abandon_preflight()
    swarm.remove(spec.name)
    assert preflights() == []


# --- refusing ------------------------------------------------------------------------------------


def test_only_its_stack_changes_or_removes_a_stack_s_function(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec
) -> None:
    labels = {"funker.function": "true", "com.docker.stack.namespace": "shop"}
    _create_service(engine, spec.name, spec.image, labels=labels)
    with pytest.raises(NameTaken, match="stack shop") as caught:
        swarm.deploy(spec)
    assert "docker stack deploy" in caught.value.hint
    with pytest.raises(NameTaken, match="stack shop"):
        swarm.remove(spec.name)


def test_a_function_s_networks_must_exist_and_belong_to_the_swarm(
    swarm: Swarm, engine: DockerClient, names: Names, spec: FunctionSpec
) -> None:
    bridge = names("bridge")
    with pytest.raises(MissingResource, match=f"no network {bridge}"):
        swarm.deploy(spec.changed(networks=(Network(name=bridge),)))
    engine.networks.create(bridge, driver="bridge")
    with pytest.raises(NetworkUnusable, match="is local to a node"):
        swarm.deploy(spec.changed(networks=(Network(name=bridge),)))


def test_a_missing_image_is_an_error_before_anything_is_created(
    swarm: Swarm, spec: FunctionSpec
) -> None:
    with pytest.raises(ImageMissing, match="no image"):
        swarm.deploy(spec.changed(image="sha256:" + "0" * 64, image_name=""))
    with pytest.raises(FunctionNotFound):
        swarm.find(spec.name)


def test_an_unschedulable_new_function_is_removed_with_the_scheduler_s_reason(
    swarm: Swarm, spec: FunctionSpec
) -> None:
    with pytest.raises(NoNodeFits, match="insufficient resources") as caught:
        swarm.deploy(spec.changed(reserve_memory="900g"))
    assert "--reserve-memory" in caught.value.hint
    with pytest.raises(FunctionNotFound):
        swarm.find(spec.name)


# --- finding -------------------------------------------------------------------------------------


def test_a_manually_created_service_is_a_function_and_inspect_lists_its_missing_settings(
    swarm: Swarm, engine: DockerClient, names: Names, image: builder.Image
) -> None:
    name = names("hand")
    engine.services.create(image.id, name=name, labels={"funker.function": "true"})
    assert name in [status.name for status in swarm.functions()]
    details = swarm.inspect(name)
    lines = [item["lines"] for item in details["advice"]]  # type: ignore[attr-defined]
    assert "stop_grace_period: 105s" in lines
    assert "deploy:\n  restart_policy:\n    condition: any\n    delay: 0s" in lines
    assert "no attachable network" in str(details["warnings"])
    assert swarm.find(name).warnings
    with (
        pytest.raises(NetworkUnusable, match="is on no attachable network") as caught,
        swarm.transport(name),
    ):
        pytest.fail("it can't be reached")
    assert "attachable: true" in caught.value.hint


def test_a_function_on_another_network_can_be_called(
    swarm: Swarm, engine: DockerClient, names: Names, image: builder.Image
) -> None:
    network = names("own")
    engine.networks.create(network, driver="overlay", attachable=True)
    name = names("f")
    # The replica has to ask for its name, which the network knows only after the first check.
    late = Healthcheck(test="true", interval=10**9)
    labels = {"funker.function": "true"}
    _create_service(engine, name, image.id, labels=labels, networks=[network], healthcheck=late)
    assert _call(swarm, name, '{"value": 7}') == b"7"


# --- logs and removal ----------------------------------------------------------------------------


def test_logs_are_in_order_and_name_the_replicas(swarm: Swarm, spec: FunctionSpec) -> None:
    swarm.deploy(spec)
    _call(swarm, spec.name, '{"say": "one"}')
    _call(swarm, spec.name, '{"complain": "two"}')
    _call(swarm, spec.name, '{"say": "three"}')
    lines = list(swarm.logs(spec.name))
    assert [(line.text, line.stream) for line in lines] == [
        ("one", "stdout"),
        ("two", "stderr"),
        ("three", "stdout"),
    ]
    assert len({line.task for line in lines}) == 3
    assert all(line.node and line.replica.startswith(spec.name) for line in lines)
    assert [line.text for line in swarm.logs(spec.name, tail=2)] == ["two", "three"]
    assert [line.time for line in lines] == sorted(line.time for line in lines)
    assert all(line.time.endswith("Z") for line in lines)


def test_logs_can_be_followed(swarm: Swarm, shared_function: str) -> None:
    is_received = threading.Event()

    def listen() -> None:
        with contextlib.closing(swarm.logs(shared_function, follow=True)) as lines:
            if any(line.text == "now" for line in lines):
                is_received.set()

    with ThreadPoolExecutor(1) as pool:
        listening = pool.submit(listen)
        _call(swarm, shared_function, '{"say": "now"}')
        listening.result(30)
    assert is_received.is_set()


def test_removing_waits_for_running_calls(
    swarm: Swarm, engine: DockerClient, spec: FunctionSpec
) -> None:
    swarm.deploy(spec)
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(_call, swarm, spec.name, '{"say": "started", "seconds": 3, "value": 5}')
        with contextlib.closing(swarm.logs(spec.name, follow=True)) as lines:
            assert next(line.text for line in lines) == "started"
        swarm.remove(spec.name)
        assert call.result(30) == b"5"
    filters = {"label": f"com.docker.swarm.service.name={spec.name}", "status": "running"}
    assert engine.containers.list(filters=filters) == []
    with pytest.raises(FunctionNotFound):
        swarm.find(spec.name)


# --- the relay -----------------------------------------------------------------------------------


def test_threads_share_one_unprivileged_relay_container_that_is_removed_afterwards(
    swarm: Swarm, engine: DockerClient, shared_function: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    relay_ids = _record_relays(monkeypatch)
    with ThreadPoolExecutor(7) as pool, swarm.transport(shared_function) as transport:
        container = engine.containers.get(relay_ids[0])
        settings = container.attrs["HostConfig"]
        bodies = [str(number).encode() for number in range(12)]
        results = pool.map(
            lambda body: invoke(transport, shared_function, body, BYTES, deadline=90).body, bodies
        )
        assert list(results) == bodies
        gone = pool.submit(_await_removal, container)
    gone.result(30)
    assert settings["LogConfig"]["Type"] == "none"
    assert settings["ReadonlyRootfs"]
    assert settings["CapDrop"] == ["ALL"]
    assert settings["AutoRemove"]


def test_the_largest_body_goes_through_the_relay_and_back(
    swarm: Swarm, shared_function: str
) -> None:
    body = os.urandom(MAX_BODY)
    with swarm.transport(shared_function) as transport:
        assert invoke(transport, shared_function, body, BYTES, deadline=60).body == body


def test_a_relay_killed_during_a_call_never_reports_a_safe_retry(
    swarm: Swarm, engine: DockerClient, shared_function: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    relay_ids = _record_relays(monkeypatch)
    with swarm.transport(shared_function) as transport, ThreadPoolExecutor(1) as pool:
        body = b'{"say": "started", "seconds": 60}'
        call = pool.submit(invoke, transport, shared_function, body, deadline=90)
        with contextlib.closing(swarm.logs(shared_function, follow=True)) as lines:
            assert "started" in (line.text for line in lines)
        engine.containers.get(relay_ids[0]).kill()
        with pytest.raises(ReplicaLost) as caught:
            call.result(20)
    assert caught.value.retry_safe is False


def test_everything_works_through_an_ssh_context(
    engine: DockerClient,
    spec: FunctionSpec,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    del engine
    directory = tmp_path / "bin"
    directory.mkdir()
    program = directory / "ssh"
    host = os.environ.get("DOCKER_HOST", "unix:///var/run/docker.sock")
    # The command for the remote machine follows `--` and the host. Run the command here.
    program.write_text(
        '#!/bin/sh\nwhile [ "$1" != "--" ]; do shift; done\nshift 2\n'
        f"export DOCKER_HOST='{host}'\nexec sh -c \"$*\"\n"
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("DOCKER_HOST")
    subprocess.run(
        ["docker", "context", "create", "far", "--docker", "host=ssh://me@far.example"],
        check=True,
        capture_output=True,
    )
    connection = connect("far")
    try:
        swarm = Swarm(connection)
        assert swarm.deploy(spec).outcome == "created"
        assert _call(swarm, spec.name, '{"value": 3, "say": "far"}') == b"3"
        assert "far" in [line.text for line in swarm.logs(spec.name)]
        swarm.remove(spec.name)
    finally:
        connection.close()


def _await_removal(container: Container) -> None:
    with contextlib.suppress(docker.errors.NotFound):  # the container is already gone
        container.wait(condition="removed")


def _record_relays(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return a list that collects the IDs of new relays. Relays don't use anchors meanwhile."""
    relay_ids: list[str] = []
    monkeypatch.setattr(process, "_open_anchored", lambda *_, **__: None)
    start = RelayContainer.__init__

    def recording_init(self: RelayContainer, *args, **kwargs) -> None:
        start(self, *args, **kwargs)
        relay_ids.append(self.id)

    monkeypatch.setattr(RelayContainer, "__init__", recording_init)
    return relay_ids


def _create_service(
    engine: DockerClient,
    name: str,
    image: str,
    *,
    labels: dict[str, str],
    command: list[str] | None = None,
    networks: list[str] | None = None,
    healthcheck: Healthcheck | None = None,
) -> None:
    """Create a service without `deploy`."""
    engine.services.create(
        image,
        command=command,
        name=name,
        labels=labels,
        networks=networks or [],
        healthcheck=healthcheck,
        endpoint_spec=EndpointSpec(mode="dnsrr"),
        restart_policy=RestartPolicy(condition="any", delay=0),
    )
