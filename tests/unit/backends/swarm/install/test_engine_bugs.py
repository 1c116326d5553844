"""Which engines `funker up` warns of, and when."""

from __future__ import annotations

import pytest

from funker.backends.swarm.install.up.engine_bugs import lost_network_warning
from tests.unit.backends.controllers import controller_of


def with_version(node, version):
    return {**node, "Description": {**node["Description"], "Engine": {"EngineVersion": version}}}


@pytest.mark.parametrize(
    ("version", "is_affected"),
    [
        ("27.5.1", False),
        ("28.0.0", True),
        ("28.5.2+dfsg1", True),
        ("29.2.0", True),
        ("29.2.1", False),
        ("29.10.0", False),
        ("dev", False),
    ],
)
def test_only_the_engines_with_the_bug_are_named(version, is_affected):
    node = with_version({"ID": "1", "Description": {"Hostname": "one"}}, version)
    warning = lost_network_warning([node], {"FUNKER_TRAEFIK": "traefik"})
    assert (f"one ({version})" in warning) == is_affected


@pytest.mark.parametrize(
    ("commands", "is_warned"),
    [
        (["up"], False),
        (["up --traefik edge_traefik --dry-run"], True),
        (["up --prometheus http://prometheus"], True),
        (["up --proxy-network proxy", "up"], True),
    ],
)
def test_up_warns_only_if_services_can_be_adopted(commands, is_warned):
    with controller_of("swarm") as controller:
        controller.nodes = [with_version(controller.nodes[0], "28.5.2")]
        for command in commands:
            controller.run(command)
    assert ("Upgrade to 29.2.1" in controller.errors) == is_warned
