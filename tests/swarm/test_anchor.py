"""Calls through an anchor's container on the engine's node."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import docker.errors
import pytest
from docker import DockerClient
from docker.models.containers import Container

from funker.backends.errors import NoController
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.relay import process as relay_process
from funker.backends.swarm.services.components import COMPONENT_LABEL
from funker.client.transport.base import invoke
from funker.images import builder
from funker.protocol.errors import PayloadTooLarge, ReplicaLost, RouterUnavailable
from funker.protocol.messages import BYTES, MAX_BODY
from funker.spec import FunctionSpec

ANCHOR_LABEL = f"{COMPONENT_LABEL}=anchor"

Names = Callable[..., str]

HANDLER = """
import time

def handle(value=None, *, seconds=0, say=""):
    if say:
        print(say, flush=True)
    time.sleep(seconds)
    return value
"""


@pytest.fixture(scope="module")
def image(
    engine: DockerClient, tmp_path_factory: pytest.TempPathFactory, module_names: Names
) -> builder.Image:
    directory = tmp_path_factory.mktemp("source")
    (directory / "handler.py").write_text(HANDLER)
    name, base = module_names("anchored"), os.environ.get("FUNKER_BASE")
    return builder.build(directory, name=name, base=base, docker=engine)


@pytest.fixture
def swarm(anchor: Container, monkeypatch: pytest.MonkeyPatch) -> Iterator[Swarm]:
    """The backend. The test fails if a relay gets its own container."""

    def refused(*_: object, **__: object) -> None:
        raise AssertionError("a container was made")

    monkeypatch.setattr(relay_process, "_create", refused)
    connection = connect()
    yield Swarm(connection)
    connection.close()


@pytest.fixture(scope="module")
def function(image: builder.Image, module_names: Names) -> str:
    """A function. Its deploy also creates the network if necessary."""
    name = module_names()
    with contextlib.closing(connect()) as connection:
        Swarm(connection).deploy(FunctionSpec(name=name, image=image.id, replicas=1))
    return name


@pytest.fixture
def anchor(engine: DockerClient, image: builder.Image, function: str, names: Names) -> Container:
    """A container like the controller's anchor, but without the router's key.

    The backend uses the newest anchor, so this container wins over an anchor of the controller.
    """
    label, _, value = ANCHOR_LABEL.partition("=")
    return engine.containers.run(
        image.id,
        entrypoint=["sleep", "infinity"],
        name=names("anchor"),
        labels={label: value},
        network="funker",
        init=True,
        detach=True,
    )


def test_calls_and_probes_go_through_the_anchor(
    swarm: Swarm, anchor: Container, function: str
) -> None:
    with swarm.transport(function) as transport:
        assert transport.ping(function).state == "idle"
        body = os.urandom(MAX_BODY)
        assert invoke(transport, function, body, BYTES, deadline=60).body == body
        assert invoke(transport, function, b'{"value": 2}', deadline=60).body == b"2"
        processes = anchor.top()["Processes"]
        assert any("funker.rpc.relay" in " ".join(process) for process in processes)
    # The relay has ended with its stream.
    assert not any("relay" in " ".join(process) for process in anchor.top()["Processes"])


def test_the_anchor_s_relay_uses_the_caller_s_body_size_limit(
    swarm: Swarm, anchor: Container, function: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FUNKER_MAX_BODY", str(MAX_BODY + 1000))
    with (
        swarm.transport(function) as transport,
        pytest.raises(PayloadTooLarge, match=str(MAX_BODY)),  # the replica's limit
    ):
        invoke(transport, function, bytes(MAX_BODY + 500), BYTES, deadline=60)


def test_an_anchor_killed_during_a_call_never_reports_a_safe_retry(
    swarm: Swarm, anchor: Container, function: str
) -> None:
    with swarm.transport(function) as transport, ThreadPoolExecutor(1) as pool:
        body = b'{"say": "started", "seconds": 60}'
        call = pool.submit(invoke, transport, function, body, deadline=90)
        with contextlib.closing(swarm.logs(function, follow=True)) as lines:
            assert next(line.text for line in lines) == "started"
        anchor.kill()
        with pytest.raises(ReplicaLost) as caught:
            call.result(20)
        assert caught.value.retry_safe is False
        with pytest.raises(RouterUnavailable) as later:
            invoke(transport, function, b"{}", deadline=10)
        assert later.value.retry_safe


def test_the_error_for_a_missing_router_suggests_funker_up(
    swarm: Swarm, anchor: Container, engine: DockerClient
) -> None:
    with swarm.controller() as controller, pytest.raises(NoController) as caught:
        controller.query("status")
    assert "funker up" in caught.value.hint
    anchor.remove(force=True)
    if engine.containers.list(filters={"label": ANCHOR_LABEL}):
        return  # the controller has its own anchor
    with pytest.raises(NoController, match="no anchor") as caught, swarm.controller():
        pass
    assert "funker up" in caught.value.hint


def test_an_anchor_on_another_network_is_ignored(
    swarm: Swarm, anchor: Container, engine: DockerClient, function: str
) -> None:
    for other in engine.containers.list(filters={"label": ANCHOR_LABEL}):
        if other != anchor:
            pytest.skip("the engine has a control plane")
    engine.networks.get("funker").disconnect(anchor)
    with (
        pytest.raises((AssertionError, docker.errors.DockerException), match="a container"),
        swarm.transport(function),
    ):
        pass
