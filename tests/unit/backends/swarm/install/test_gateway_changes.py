"""What `funker up` keeps of an operator's changes of the gateway."""

from __future__ import annotations

from typing import Any

from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL
from funker.backends.swarm.install import proxy_networks
from funker.backends.swarm.install.gateway_changes import (
    with_operator_changes,
)


def test_a_gateway_that_was_not_scaled_manually_gets_the_configured_replica_count() -> None:
    two = a_spec("funker", replicas=2, **{"funker.gateways": "2"})
    one = a_spec("funker", **{"funker.gateways": "1"})
    assert with_operator_changes(one, two) == one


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
