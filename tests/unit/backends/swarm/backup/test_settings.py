"""What a restore needs beside the saved settings: the registry's image, and the gateway."""

import pytest

from funker.backends.swarm.backup.relocation import Relocation
from funker.backends.swarm.backup.swarm_state import SwarmState, with_registry_image
from funker.backends.swarm.install import gateway_changes
from tests.unit.backends.swarm.backup.test_relocation import node
from tests.unit.backends.swarm.install.test_gateway_changes import a_spec

IMAGE = "FUNKER_REGISTRY_IMAGE"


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
    moved = relocation(networks=networks, gateway=gateway_changes.operator_changes(running))
    saved = moved.gateway({"funker": "new-funker", "edge": "new-edge"})
    restored = gateway_changes.with_operator_changes(a_spec("new-funker"), saved)
    assert restored == a_spec("new-funker", "new-edge", replicas=2, traefik="true")


def test_an_archive_of_an_earlier_release_has_no_gateway():
    assert relocation().gateway({}) is None


def relocation(**fields):
    empty = {name: {} for name in ("settings", "nodes", "networks", "images")}
    empty |= {name: [] for name in ("secrets", "configs", "services", "volumes")}
    nodes = [node("one"), node("two")]
    return Relocation(SwarmState(**empty | fields), nodes, nodes[0], {"sha256:old": "sha256:new"})
