"""Archived specs and settings on a swarm with other nodes and image IDs."""

from __future__ import annotations

import base64

from funker.backends.swarm.backup.relocation import Relocation
from funker.backends.swarm.backup.swarm_state import SwarmState
from funker.notifications import stored_state
from funker.notifications.alerts import Alert, Phase, State
from funker.protocol.conditions import Condition

IDS = {"Secret": {"token": "new-secret"}, "Config": {}, "Network": {"funker": "new-network"}}


def node(name: str) -> dict:
    return {
        "ID": f"new-{name}",
        "Description": {"Hostname": name},
        "Status": {"State": "ready"},
        "Spec": {"Role": "manager"},
    }


def relocation(*names: str, volumes=("jobs",), **settings: str) -> Relocation:
    state = SwarmState(
        settings=settings,
        nodes={"old-one": "one", "old-two": "two"},
        networks={"old-network": {"Name": "funker"}},
        secrets=[],
        configs=[],
        services=[],
        images={"sha256:old": "funker/add:1"},
        volumes=list(volumes),
    )
    nodes = [node(name) for name in names]
    return Relocation(state, nodes, nodes[0], {"sha256:old": "sha256:new"})


def service(image: str, *constraints: str) -> dict:
    container = {"Image": image, "Secrets": [{"SecretID": "old", "SecretName": "token"}]}
    return {
        "Name": "add",
        "TaskTemplate": {
            "ContainerSpec": container,
            "Networks": [{"Target": "old-network"}],
            "Placement": {"Constraints": list(constraints)},
        },
    }


def test_a_service_gets_the_new_ids_and_is_pinned_to_the_node_with_its_image():
    template = relocation("three", "one").service(service("sha256:old"), IDS)["TaskTemplate"]
    assert template == {
        "ContainerSpec": {
            "Image": "sha256:new",
            "Secrets": [{"SecretID": "new-secret", "SecretName": "token"}],
        },
        "Networks": [{"Target": "new-network"}],
        "Placement": {"Constraints": ["node.id==new-three"]},
    }


def test_nodes_are_matched_by_host_name_and_unmet_constraints_are_reported():
    moved = relocation("three", "two")
    spec = moved.service(service("registry/add@sha256:1", "node.id==old-two"), IDS)
    assert spec["TaskTemplate"]["Placement"]["Constraints"] == ["node.id==new-two"]
    assert moved.warnings == []
    moved.service(service("registry/add@sha256:1", "node.id==old-one"), IDS)
    assert moved.warnings == ["add can't run until a node matches node.id==old-one"]


def test_only_stored_versions_get_new_image_ids():
    config = {"Name": "a", "Data": base64.b64encode(b'{"image": "sha256:old"}').decode()}
    assert relocation("one").config(config) == config
    version = relocation("one").config({**config, "Labels": {"funker.version-of": "add"}})
    assert base64.b64decode(version["Data"]) == b'{"image": "sha256:new"}'


def test_settings_fit_the_new_swarm_and_pause_it():
    moved = relocation(
        "three",
        "four",
        volumes=("jobs", "caddy"),
        FUNKER_HTTP="8080",
        FUNKER_GATEWAYS="3",
        FUNKER_DOCKER_SOCKET="/run/old.sock",
        FUNKER_PLACEMENT="node.role==manager",
        FUNKER_JOBS_PLACEMENT="node.hostname==two",
    )
    assert moved.settings() == {
        "FUNKER_HTTP": "8080",
        "FUNKER_GATEWAYS": "2",
        "FUNKER_PLACEMENT": "node.role==manager",
        "FUNKER_PAUSED": "1",
    }
    assert len(moved.warnings) == 2


def test_https_stays_on_as_many_nodes_as_the_new_swarm_has():
    moved = relocation("three", "four", volumes=("caddy",), FUNKER_HTTPS_NODES="3")
    assert moved.settings() == {"FUNKER_HTTPS_NODES": "2", "FUNKER_PAUSED": "1"}


def test_alerts_about_the_old_nodes_are_dropped():
    alert = Alert(Condition("bad", "node", "two is down", instance="two"), Phase.FIRING, 0.0)
    data = base64.b64encode(stored_state.encode(State([alert]))).decode()
    config = relocation("one", "two").config({"Labels": {"funker.alerts": "true"}, "Data": data})
    assert stored_state.decode(base64.b64decode(config["Data"])) == State([])
