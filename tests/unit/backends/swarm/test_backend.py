"""The swarm backend on a fake swarm: what it refuses, its warnings, and how it resolves names."""

import contextlib

import pytest

from funker.backends.errors import (
    ImageMissing,
    MissingResource,
    NameTaken,
    NetworkUnusable,
    NoNodeFits,
)
from funker.backends.swarm.backend import Swarm
from funker.protocol.errors import AmbiguousFunction, FunctionNotFound
from funker.spec import FunctionSpec, Network, Secret
from tests.unit.backends.swarm.fake_swarm import CREATED, FakeSwarm

IMAGE = "sha256:" + "a" * 64
SPEC = FunctionSpec(name="add", image=IMAGE, image_name="funker/add:1")


@pytest.fixture
def swarm():
    """A swarm with the function's image, the secret `password` and the bridge network `office`."""
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.images[IMAGE] = {"Id": IMAGE, "Os": "linux", "Architecture": "amd64"}
        secret = {"ID": "s1", "Version": {"Index": 1}, "CreatedAt": CREATED}
        swarm.secrets.append({**secret, "Spec": {"Name": "password"}})
        swarm.networks += [
            {
                "Id": "n1",
                "Name": "funker",
                "Driver": "overlay",
                "Scope": "swarm",
                "Attachable": True,
            },
            {"Id": "n2", "Name": "office", "Driver": "bridge", "Scope": "local"},
        ]
        yield swarm


@pytest.fixture
def backend(swarm):
    return Swarm(swarm.engine)


def add_service(swarm, name, labels):
    template = {"ContainerSpec": {"Image": IMAGE}}
    mode = {"Replicated": {"Replicas": 1}}
    swarm.add({"Name": name, "Labels": labels, "TaskTemplate": template, "Mode": mode})


def function_of(stack):
    return {"funker.function": "true", "com.docker.stack.namespace": stack}


@pytest.mark.parametrize(
    ("changes", "error", "message", "hint"),
    [
        ({"secrets": (Secret.parse("pasword"),)}, MissingResource, "no secret pasword", "password"),
        ({"networks": (Network(name="shop"),)}, MissingResource, "no network shop", "create"),
        ({"networks": (Network(name="office"),)}, NetworkUnusable, "is local to a node", "overlay"),
        ({"image": "sha256:" + "0" * 64, "image_name": ""}, ImageMissing, "no image", "build"),
        (
            {"constraints": ("node.labels.disk==ssd",)},
            NoNodeFits,
            r"node\.labels\.disk==ssd",
            "node",
        ),
    ],
    ids=["secret", "network", "bridge", "image", "constraint"],
)
def test_a_deploy_that_needs_what_the_swarm_lacks_fails_before_anything_is_created(
    swarm, backend, changes, error, message, hint
):
    with pytest.raises(error, match=message) as caught:
        backend.deploy(SPEC.changed(**changes))
    assert hint in caught.value.hint
    assert swarm.changes == []
    with pytest.raises(FunctionNotFound):
        backend.find("add")


@pytest.mark.parametrize(
    ("labels", "message", "hint"),
    [
        ({}, "not a function", "docker service rm add"),
        (function_of("shop"), "stack shop", "docker stack deploy"),
    ],
)
def test_a_deploy_never_replaces_a_service_that_it_does_not_own(
    swarm, backend, labels, message, hint
):
    add_service(swarm, "add", labels)
    with pytest.raises(NameTaken, match=message) as caught:
        backend.deploy(SPEC)
    assert hint in caught.value.hint


def test_a_deploy_without_replicas_has_a_warning(swarm, backend):
    del swarm.nodes[1:]  # or the first warning is about the node that lacks the image
    deployment = backend.deploy(SPEC.changed(replicas=0))
    assert "get no response" in deployment.warnings[0]
    assert backend.find("add").wanted == 0


def test_a_function_of_a_stack_cannot_be_removed(swarm, backend):
    add_service(swarm, "add", function_of("shop"))
    with pytest.raises(NameTaken, match="stack shop"):
        backend.remove("add")
    assert swarm.changes == []


def test_unique_short_names_find_functions_of_stacks(swarm, backend):
    for stack, name in [("shop", "price"), ("desk", "price"), ("shop", "only")]:
        add_service(swarm, f"{stack}_{name}", function_of(stack))
    found = backend.find("only")
    assert (found.name, found.stack) == ("shop_only", "shop")
    with pytest.raises(AmbiguousFunction, match="desk_price, shop_price"):
        backend.find("price")
    with pytest.raises(FunctionNotFound) as caught:
        backend.find("onl")
    assert "only" in caught.value.hint
