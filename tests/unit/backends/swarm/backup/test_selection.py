"""Which volumes belong to a swarm's backup, and from which node they are saved."""

import pytest

from funker.backends.swarm.backup import selection
from funker.backends.swarm.services.placement import hostname
from tests.unit.backends.swarm.volumes.test_homes import (
    BIND,
    READER,
    SHARED,
    VOLUME,
    adopted,
    app,
    swarm,
)

__all__ = ["swarm"]

OTHER = {"source": "cache", "target": "/cache"}


@pytest.mark.parametrize(
    ("is_function", "mounts", "label", "included", "omitted"),
    [
        (True, [VOLUME], None, ["data"], []),
        (True, [READER], None, ["data"], []),
        (True, [VOLUME], "false", [], ["the volume data of app"]),
        (True, [VOLUME, OTHER], "/data/", ["data"], ["the volume cache of app"]),
        (True, [BIND], None, [], ["the host path /srv/app of app"]),
        (True, [BIND], "true", ["/srv/app"], []),
        (True, [VOLUME | {"volume_options": {"type": "tmpfs"}}], None, [], []),
        (
            True,
            [VOLUME | {"source": "{{.Task.Slot}}"}],
            "true",
            [],
            ["the volume {{.Task.Slot}} of app"],
        ),
        (False, [VOLUME], None, [], ["the volume data of app"]),
        (False, [BIND | {"read_only": True}], None, [], []),
        (False, [VOLUME], "true", ["data"], []),
        (False, [VOLUME], "ture", ["data"], []),
    ],
)
def test_what_a_backup_has_and_what_it_names(swarm, is_function, mounts, label, included, omitted):
    spec = app(mounts=mounts)
    spec["Labels"] = (spec["Labels"] if is_function else {}) | (
        {"funker.backup": label} if label else {}
    )
    swarm.run(spec, "b")
    swarm.play()
    found = selection.data_of(swarm.engine.api.services())
    assert [data.source for data in found if data.is_included] == included
    assert [*selection.omitted(found, swarm.homes)] == omitted


@pytest.mark.parametrize(
    ("spec", "steps", "outcome"),
    [
        (app(), "", "b"),
        (app(), "down", "the volume data is on b, which is down"),
        (app(), "drain prune active", "the volume data on b was deleted or replaced"),
        (adopted(), "drain prune active", "the volume data on b was deleted or replaced"),
        (app(labels=SHARED), "", "b"),
        (app(labels=SHARED), "down", "its node b is down"),
    ],
)
def test_a_sleeping_services_volume_is_read_only_where_its_data_is(swarm, spec, steps, outcome):
    swarm.run(spec, "b")
    swarm.play()
    swarm.replicas["app"] = ""
    (guard,) = (
        each["Spec"]["Name"]
        for each in swarm.services.values()
        if "volumes" in each["Spec"]["Name"]
    )
    swarm.replicas[guard] = "b"
    swarm.play(*steps.split())
    (data,) = selection.data_of(swarm.engine.api.services())
    node = selection.node_of(data, swarm.homes, swarm.engine.api.tasks())
    assert (node if isinstance(node, str) else hostname(node)) == outcome
