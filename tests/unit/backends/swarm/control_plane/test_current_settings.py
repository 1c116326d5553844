"""How `funker up` finds the settings of the last `up`."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.controller_settings import without_defaults
from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL
from funker.backends.swarm.control_plane import proxy_networks
from funker.backends.swarm.control_plane.current_settings import (
    read_settings,
    with_operator_changes,
)
from funker.backends.swarm.volumes.record import COMPONENT_CONSTRAINTS

ANYWHERE = "node.platform.os==linux"


def component_service(
    name: str, port: int = 0, image: str = "reg/funker@sha256:1", at=(ANYWHERE,), **env: str
) -> dict[str, Any]:
    container = {
        "Image": image,
        "Labels": {"funker.control": name},
        "Env": [f"{name}={value}" for name, value in env.items()],
    }
    ports = [{"PublishedPort": port}] if port else []
    template = {"ContainerSpec": container, "Placement": {"Constraints": list(at)}}
    spec = {"TaskTemplate": template, "EndpointSpec": {"Ports": ports}}
    return {"Spec": {"Name": f"funker_{name}", "Mode": {"Replicated": {"Replicas": 1}}, **spec}}


def test_caddy_s_service_has_the_settings_of_https() -> None:
    caddy = component_service(
        "caddy",
        443,
        "caddy@sha256:1",
        at=(ANYWHERE, "node.hostname==web"),
        FUNKER_EMAIL="ada@example.com",
        FUNKER_HTTPS_PORT="443",
    )
    assert non_default_settings(component_service("gateway"), caddy) == {
        "FUNKER_HTTPS": "1",
        "FUNKER_EMAIL": "ada@example.com",
        "FUNKER_CADDY_IMAGE": "caddy@sha256:1",
        "FUNKER_CADDY_PLACEMENT": "node.hostname==web",
    }


def test_defaults_count_as_no_settings() -> None:
    first = component_service("reconciler", FUNKER_REMOTE_DEPLOY="0", FUNKER_BASE="")
    assert non_default_settings(component_service("gateway"), first) == {}


def test_a_service_reports_defaults_and_a_missing_service_reports_nothing() -> None:
    settings = read_settings([component_service("gateway")])
    assert settings == {"FUNKER_HTTP": "", "FUNKER_HTTPS": ""}


@pytest.mark.parametrize(
    ("image", "constraint", "placement"),
    [
        ("reg/funker@sha256:1", "node.labels.zone==a", "node.labels.zone==a"),
        ("reg/funker@sha256:1", ANYWHERE, ""),
        ("reg/funker@sha256:1", "node.id==abc", "node.id==abc"),
        ("sha256:1", "node.id==abc", ""),  # set by Funker: only this node has the image
        ("sha256:1", "node.hostname==one", "node.hostname==one"),
    ],
)
def test_the_user_s_placement_stays(image: str, constraint: str, placement: str) -> None:
    settings = read_settings([component_service("router", image=image, at=[constraint])])
    assert settings["FUNKER_PLACEMENT"] == placement


@pytest.mark.parametrize(
    ("constraints", "env", "placement"),
    [
        ([COMPONENT_CONSTRAINTS["jobs"], "node.labels.disk==ssd"], {}, "node.labels.disk==ssd"),
        ([COMPONENT_CONSTRAINTS["jobs"], ANYWHERE], {}, ""),
        # An earlier release bound the jobs to the node with their disk.
        (["node.hostname==one", ANYWHERE], {}, ""),
        (["node.hostname==one", ANYWHERE], {"FUNKER_STORE_FILE": "/store"}, "node.hostname==one"),
        (["node.role==manager", ANYWHERE], {"FUNKER_STORE_FILE": "/store"}, ""),
    ],
)
def test_the_user_s_placement_of_the_jobs_stays(
    constraints: list[str], env: dict[str, str], placement: str
) -> None:
    settings = read_settings([component_service("jobs", at=constraints, **env)])
    assert settings["FUNKER_JOBS_PLACEMENT"] == placement


def test_the_reconciler_s_variables_show_whether_the_built_in_registry_is_in_use() -> None:
    builtin_registry, address = component_service("registry"), "127.0.0.1:5000"
    in_use, other = {"FUNKER_WITH_REGISTRY": "1"}, {"FUNKER_REGISTRY": "reg"}
    assert (
        non_default_settings(
            builtin_registry, component_service("reconciler", FUNKER_REGISTRY=address)
        )
        == in_use
    )
    # `funker down` keeps the registry for functions with images there.
    assert non_default_settings(builtin_registry) == in_use
    assert (
        non_default_settings(
            builtin_registry, component_service("reconciler", FUNKER_REGISTRY="reg")
        )
        == other
    )
    # A user's own registry may have the same address.
    theirs = component_service("reconciler", FUNKER_REGISTRY=address)
    assert non_default_settings(theirs) == {"FUNKER_REGISTRY": address}


def test_a_gateway_that_was_not_scaled_manually_gets_the_configured_replica_count() -> None:
    two = a_spec("funker", replicas=2, **{"funker.gateways": "2"})
    one = a_spec("funker", **{"funker.gateways": "1"})
    assert with_operator_changes(one, two) == one


def non_default_settings(*services: dict[str, Any]) -> dict[str, str]:
    """Return the settings without defaults."""
    return without_defaults(read_settings(services))


def a_spec(*networks: str, replicas: int = 1, **labels: str) -> dict[str, Any]:
    return {
        "Labels": labels,
        "TaskTemplate": {"Networks": [{"Target": name} for name in networks]},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


def test_settings_that_an_operator_gave_the_gateway_stay() -> None:
    customized = a_spec("web", "funker", replicas=3, image="old", traefik="true")
    merged = with_operator_changes(a_spec("funker", image="new"), customized)
    assert merged == a_spec("web", "funker", replicas=3, image="new", traefik="true")
    assert with_operator_changes(a_spec("funker"), a_spec("funker", replicas=0)) == a_spec("funker")
    assert with_operator_changes(a_spec("funker", "more"), a_spec("funker")) == a_spec(
        "funker", "more"
    )


def test_up_leaves_only_the_networks_that_it_has_joined_and_removes_the_release_all_label():
    labels = {proxy_networks.LABEL: "proxy", HAND_BACK_LABEL: "true"}
    current = a_spec("funker", "proxy", "by-hand", **labels)
    assert with_operator_changes(a_spec("funker"), current) == a_spec("funker", "by-hand")
