"""What the Docker API shows of a service's current version."""

import pytest

from funker.backends.swarm.adopted.versions import read_version, template_hash
from funker.backends.swarm.services.ownership import Ownership
from funker.backends.swarm.services.service_reader import unix_time

TEMPLATE = {"ContainerSpec": {"Image": "wiki:2"}}
BEFORE, WRITTEN, AFTER = (f"2026-01-01T00:00:0{second}Z" for second in range(3))


def task(state="failed", *, slot=1, created=AFTER, template=TEMPLATE):
    status = {"State": state, "Timestamp": created}
    return {"Slot": slot, "CreatedAt": created, "Spec": template, "Status": status}


def version_of(tasks, tolerated=0):
    spec = {
        "TaskTemplate": TEMPLATE,
        "Mode": {"Replicated": {"Replicas": 2}},
        "UpdateConfig": {"MaxFailureRatio": tolerated},
    }
    return read_version({"Spec": spec}, tasks, Ownership(written_at=unix_time(WRITTEN)))


@pytest.mark.parametrize(
    ("tasks", "tolerated", "has_crashed"),
    [
        ([task("running")], 0, False),
        ([task("shutdown")], 0, False),
        ([task("failed")], 0, True),
        ([task("rejected")], 0, True),
        ([task("complete")], 0, True),
        ([task(created=BEFORE)], 0, False),
        ([task(template={"ContainerSpec": {"Image": "wiki:1"}})], 0, False),
        ([task(), task()], 0.5, False),
        ([task(), task(slot=2)], 0.5, True),
    ],
)
def test_a_version_has_crashed_if_swarm_s_update_would_have_failed(tasks, tolerated, has_crashed):
    assert bool(version_of(tasks, tolerated).crash) == has_crashed


@pytest.mark.parametrize(
    ("tasks", "is_repeated"),
    [
        ([task(created=WRITTEN), task("complete")], True),
        ([task(created=WRITTEN), task(slot=2)], False),
        ([task(created=WRITTEN), task("shutdown")], False),
    ],
)
def test_restarts_are_repeated_if_two_tasks_of_one_slot_have_ended(tasks, is_repeated):
    assert (version_of(tasks).restarting_since == unix_time(WRITTEN)) == is_repeated


def test_the_stored_hash_never_changes_and_ignores_the_empty_values_that_clients_add():
    rewritten = {"ContainerSpec": {"Image": "wiki:2", "DNSConfig": {}}, "Resources": {"Limits": {}}}
    hashes = {template_hash({"TaskTemplate": each})[:16] for each in (TEMPLATE, rewritten)}
    assert hashes == {"32120c0987aacb88"}
