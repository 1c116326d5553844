"""A backup has each setting that the controller runs with, even if no `up` has saved it."""

import pytest

from funker import packaged
from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.backends.swarm.backup.relocation import Relocation
from funker.backends.swarm.backup.swarm_state import SwarmState, with_registry_image
from funker.backends.swarm.control_plane import compose, current_settings
from funker.backends.swarm.services.components import BUILTIN_REGISTRY
from funker.backends.swarm.services.service_reader import container_of
from tests.unit.backends.swarm.backup.test_relocation import node
from tests.unit.backends.swarm.control_plane.test_current_settings import a_spec

IMAGE = "FUNKER_REGISTRY_IMAGE"
#: The settings that aren't read from the services, by where a restore gets them.
ELSEWHERE = {
    "the archive's networks": ["FUNKER_SUBNET", "FUNKER_REGISTRY_SUBNET", "FUNKER_MTU"],
    "the archive's gateway": ["FUNKER_PROXY_NETWORK"],
    "the archive's controller_image": ["FUNKER_IMAGE"],
    "the new node": ["FUNKER_DOCKER_SOCKET", "FUNKER_REGISTRY_PLACEMENT"],
    "a secret": ["FUNKER_TLS_KEY", *(n for n, row in CONTROLLER_SETTINGS.items() if row.secret)],
    "nowhere: they apply once": ["FUNKER_NEW_JOBS", "FUNKER_MOVE_JOBS"],
}
#: Values for the settings that don't take `7`.
VALUES = {
    "FUNKER_HTTPS": "1",
    "FUNKER_WITH_REGISTRY": "1",
    "FUNKER_REGISTRY": "",
    IMAGE: "registry@sha256:7",
}


def test_each_setting_can_be_read_from_the_running_services():
    elsewhere = {name for names in ELSEWHERE.values() for name in names}
    given = {
        name: VALUES.get(name, "7")
        for name, row in CONTROLLER_SETTINGS.items()
        if row.only != "local" and name not in elsewhere
    }
    files = ["", ".http", ".https", ".https-nodes", ".publish", ".postgresql", ".registry"]
    texts = [packaged.text(f"compose{name}.yaml") for name in files]
    stack = compose.load(texts, {**given, "FUNKER_REGISTRY": BUILTIN_REGISTRY})
    services = {
        name: {"Spec": spec} for name, spec in compose.specs_by_component(stack, "funker").items()
    }
    settings = current_settings.read_settings(services.values())
    settings = with_registry_image(
        settings, container_of(services["registry"])["Image"], archived=()
    )
    assert {name: settings.get(name) for name in given} == given


@pytest.mark.parametrize(
    ("saved", "running", "archived", "restored"),
    [
        ({}, "own@sha256:1", {}, "own@sha256:1"),
        ({}, "sha256:old", {"sha256:old": "own:1"}, "sha256:new"),
        ({IMAGE: "other:2"}, "own@sha256:1", {}, "own@sha256:1"),
        ({IMAGE: "own:1"}, "sha256:old", {}, "own:1"),
        ({}, "sha256:old", {}, None),
    ],
)
def test_a_restore_uses_the_registry_s_running_image_or_warns(saved, running, archived, restored):
    settings = with_registry_image(saved, running, archived=archived)
    moved = relocation(settings=settings, images=archived)
    assert moved.settings().get(IMAGE) == restored
    assert any(IMAGE in warning for warning in moved.warnings) == (restored is None)


def test_a_restored_gateway_has_the_operator_s_labels_networks_and_replicas():
    running = a_spec("old-funker", "old-edge", replicas=3, traefik="true")
    networks = {"old-funker": {"Name": "funker"}, "old-edge": {"Name": "edge"}}
    moved = relocation(networks=networks, gateway=current_settings.operator_changes(running))
    saved = moved.gateway({"funker": "new-funker", "edge": "new-edge"})
    restored = current_settings.with_operator_changes(a_spec("new-funker"), saved)
    assert restored == a_spec("new-funker", "new-edge", replicas=2, traefik="true")


def test_an_archive_of_an_earlier_release_has_no_gateway():
    assert relocation().gateway({}) is None


def relocation(**fields):
    empty = {name: {} for name in ("settings", "nodes", "networks", "images")}
    empty |= {name: [] for name in ("secrets", "configs", "services", "volumes")}
    nodes = [node("one"), node("two")]
    return Relocation(SwarmState(**empty | fields), nodes, nodes[0], {"sha256:old": "sha256:new"})
