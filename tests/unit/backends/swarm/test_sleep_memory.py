"""The stored memory of sleeping services."""

import pytest

from funker.backends.models import ReplicaReading
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.usage.sleep_memory import FIGURES, SleepMemory
from funker.protocol.anchors.usage import Sample
from tests.deployed import deployed
from tests.unit.backends.swarm.install.test_secrets import Engine

AWAKE = deployed(scale={"min": 0})
ASLEEP = deployed(AWAKE, wanted=0, running=0)


def saved_after_restart(store, services):
    memory = SleepMemory(store)
    memory.update(services, {})
    return memory.saved


def test_a_figure_is_stored_when_a_service_falls_asleep_with_a_notably_different_one():
    store = SwarmStore(Engine())
    memory = SleepMemory(store)
    for size, stored in ((1000, 1000), (1100, 1000), (2000, 2000)):
        memory.update({"id": AWAKE}, {"add": [ReplicaReading("t", "n", 9, Sample(0, 0, size))]})
        assert memory.saved == {}
        memory.update({"id": ASLEEP}, {})
        assert memory.saved == {"add": size}
        assert saved_after_restart(store, {"id": ASLEEP}) == {"add": stored}
    assert len(store.items("config", FIGURES.label)) == 1
    assert saved_after_restart(store, {"another id": ASLEEP}) == {}
    assert saved_after_restart(store, {"id": deployed(ASLEEP, pinned=True)}) == {}


@pytest.mark.parametrize("content", [b"{", b"[]", b'{"format": 2, "bytes": {"id": 1}}'])
def test_a_damaged_or_later_format_has_no_figures(content):
    store = SwarmStore(Engine())
    store.put("config", "figures", content, {FIGURES.label: "true"})
    assert saved_after_restart(store, {"id": ASLEEP}) == {}
