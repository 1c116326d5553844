"""Deriving replica states, failure reasons and rollout progress from swarm tasks."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from funker.backends.errors import DeployFailed, ImageMissing, NoNodeFits
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.services.tasks import (
    TaskWatch,
    crash_loop_reason,
    dead_slots,
    has_no_image,
    missing_replicas_reason,
    serving_node,
    stopping_tasks,
    surplus_replicas,
)

_times = itertools.count()


def spec(replicas: int) -> dict[str, Any]:
    return {"Name": "add", "Mode": {"Replicated": {"Replicas": replicas}}}


def task(
    slot: int, state: str, desired: str = "running", error: str = "", ended: str = "00:00"
) -> dict[str, Any]:
    return {
        "ID": f"task{next(_times)}",
        "CreatedAt": f"2026-01-01T00:00:00.{next(_times):06}Z",
        "Slot": slot,
        "DesiredState": desired,
        "Status": {"State": state, "Err": error, "Timestamp": f"2026-01-01T{ended}:00.123456789Z"},
    }


@pytest.mark.parametrize(
    ("states", "node"),
    [
        ([], ""),
        ([("a", "running", "running")], "a"),
        ([("a", "running", "running"), ("b", "starting", "running")], "a"),
        ([("a", "running", "shutdown"), ("b", "preparing", "running")], "b"),  # node a is lost
        ([("b", "ready", "ready"), ("a", "failed", "shutdown")], "b"),
        ([("a", "failed", "shutdown"), ("b", "failed", "shutdown"), ("", "new", "running")], "b"),
        ([("removed", "running", "shutdown"), ("", "pending", "running")], ""),
        ([("a", "running", "remove")], ""),  # scaled to zero
    ],
)
def test_a_service_has_a_node_while_it_restarts_or_moves(states, node) -> None:
    tasks = [
        task(1, state, desired) | ({"NodeID": on} if on else {}) | {"Version": {"Index": index}}
        for index, (on, state, desired) in enumerate(states)
    ]
    assert serving_node(tasks, {"a", "b"}) == node


@pytest.mark.parametrize(
    ("tasks", "expected"),
    [
        ([], 2),
        ([task(1, "running"), task(2, "running")], 0),
        ([task(1, "running"), task(2, "preparing")], 0),
        ([task(1, "running"), task(2, "ready", "ready")], 0),
        ([task(1, "running"), task(2, "pending", error="no suitable node")], 0),
        ([task(1, "running"), task(2, "failed", "shutdown")], 1),
        ([task(1, "complete", "shutdown"), task(2, "complete", "shutdown")], 2),
        ([task(1, "running"), task(2, "failed", "shutdown"), task(2, "starting")], 0),
        ([task(1, "running"), task(2, "running"), task(3, "running", "remove")], 0),
    ],
)
def test_a_slot_is_dead_if_the_swarm_wants_none_of_its_tasks(
    tasks: list[dict[str, Any]], expected: int
) -> None:
    assert dead_slots(spec(2), tasks) == expected


@pytest.mark.parametrize(
    ("tasks", "expected"),
    [
        ([], 0),
        ([task(1, "running"), task(2, "running")], 0),
        ([task(1, "running"), task(2, "running"), task(3, "running")], 1),
        ([task(1, "running"), task(2, "running"), task(3, "running", "remove")], 0),
        ([task(1, "running"), task(2, "complete", "shutdown"), task(2, "starting")], 0),
        ([task(1, "running"), task(2, "running"), task(2, "running")], 1),
        ([task(1, "running"), task(2, "running"), task(2, "running", "shutdown")], 0),
        ([task(1, "running"), task(2, "running"), task(2, "starting")], 0),
        ([task(1, "running"), task(2, "complete"), task(2, "ready", "ready")], 0),
    ],
)
def test_replicas_are_surplus_if_the_swarm_stops_none_of_them(
    tasks: list[dict[str, Any]], expected: int
) -> None:
    assert surplus_replicas(spec(2), tasks) == expected


def test_a_global_service_has_no_number_of_replicas() -> None:
    service = {"Name": "add", "Mode": {"Global": {}}}
    assert desired_replicas(service) is None
    assert dead_slots(service, []) == 0
    assert surplus_replicas(service, [task(1, "running")]) == 0


def test_running_tasks_that_the_swarm_wants_removed_are_stopping() -> None:
    stopping = task(1, "running", "remove")
    tasks = [stopping, task(2, "running"), task(3, "shutdown", "remove"), task(4, "complete")]
    assert stopping_tasks(tasks) == [stopping]


@pytest.mark.parametrize(
    ("tasks", "reason"),
    [
        ([task(1, "running"), task(2, "starting")], ""),
        (
            [task(1, "running"), task(2, "pending", error="no suitable node (2 nodes)")],
            "no suitable node (2 nodes)",
        ),
        (
            [task(1, "running"), task(2, "failed", "shutdown", "task: non-zero exit (1)")],
            "1 replica has ended, and the restart policy starts none: task: non-zero exit (1)",
        ),
        (
            [task(1, "complete", "shutdown"), task(2, "complete", "shutdown")],
            "2 replicas have ended, and the restart policy starts none",
        ),
        (
            [
                task(1, "running"),
                task(2, "rejected", "shutdown", "No such image: add:1"),
                task(2, "ready", "ready"),
            ],
            "replicas end: No such image: add:1",
        ),
        ([task(1, "running"), task(2, "failed", "shutdown", "old"), task(2, "running")], ""),
        # A replica that ended with its node.
        ([task(1, "running"), task(2, "failed", "shutdown", "end"), task(2, "starting")], ""),
    ],
)
def test_the_reason_for_missing_replicas_is_the_swarm_s(
    tasks: list[dict[str, Any]], reason: str
) -> None:
    assert missing_replicas_reason(spec(2), tasks) == reason


def slot(*tasks: tuple[str, int, int]) -> list[dict[str, Any]]:
    """Tasks that followed one another: each a state, and the seconds when it began and ended."""

    def at(seconds: int) -> str:
        return f"2026-01-01T00:{seconds // 60:02}:{seconds % 60:02}.123456789Z"

    return [
        {
            "CreatedAt": at(began),
            "Slot": 1,
            "Status": {"State": state, "Err": "x", "Timestamp": at(ended)},
        }
        for state, began, ended in tasks
    ]


@pytest.mark.parametrize(
    ("tasks", "is_ending"),
    [
        (slot(("failed", 0, 2), ("failed", 2, 4)), True),
        (slot(("failed", 0, 2), ("failed", 2, 4), ("starting", 4, 4)), True),
        (slot(("failed", 0, 2), ("failed", 2, 4), ("running", 4, 6)), False),
        # After a pause, a new replica may do better.
        (slot(("failed", 0, 2), ("failed", 2, 4), ("starting", 9, 9)), False),
        (slot(("failed", 0, 2), ("failed", 2, 4), ("failed", 9, 11), ("starting", 11, 11)), False),
        # Replicas that have worked for minutes, or have served their call.
        (slot(("failed", 0, 300), ("failed", 300, 600), ("starting", 600, 600)), False),
        (slot(("failed", 0, 2), ("complete", 2, 4), ("failed", 4, 6)), False),
    ],
)
def test_failures_in_quick_succession_are_a_crash_loop(
    tasks: list[dict[str, Any]], *, is_ending: bool
) -> None:
    assert bool(crash_loop_reason(tasks)) == is_ending


def test_a_restart_of_the_engine_is_no_crash_loop():
    error = "cannot create a swarm scoped network when swarm is not active"
    killed = task(1, "failed", "shutdown", "task: non-zero exit (255)")
    rejected = [task(1, "rejected", "shutdown", error) for _ in range(3)]
    assert crash_loop_reason([killed, *rejected, task(1, "preparing")]) == ""


# --- a new version ------------------------------------------------------------------------------

TEMPLATE = {"ContainerSpec": {"Image": "sha256:1"}, "RestartPolicy": {"Condition": "any"}}


def new_task(identity: str, state: str, *, slot: int = 1, error: str = "", old: bool = False):
    template = {**TEMPLATE, "RestartPolicy": {}} if old else TEMPLATE
    status = {"State": state, "Err": error}
    return {"ID": identity, "Slot": slot, "Spec": template, "Status": status}


def task_watch(wanted: int = 2) -> TaskWatch:
    return TaskWatch("add", TEMPLATE, desired=wanted)


def test_a_slot_stays_counted_as_up_after_its_one_shot_replica_has_exited() -> None:
    watch = task_watch()
    assert not watch.observe([new_task("a", "running"), new_task("b", "starting", slot=2)], now=1)
    assert not watch.has_served
    assert watch.observe([new_task("a", "complete"), new_task("b", "running", slot=2)], now=2)
    assert watch.has_served


def test_tasks_of_another_version_or_of_long_ago_don_t_count() -> None:
    watch = task_watch(1)
    assert not watch.observe(
        [new_task("old", "running", old=True), new_task("past", "complete")], now=1
    )
    assert watch.observe([new_task("new", "running")], now=2)
    assert not watch.has_served


def test_a_deploy_fails_when_the_scheduler_keeps_finding_no_node() -> None:
    watch = task_watch(1)
    stuck = new_task("a", "pending", error="no suitable node (insufficient resources on 1 node)")
    assert not watch.observe([stuck], now=1)
    with pytest.raises(NoNodeFits, match="insufficient resources") as caught:
        watch.observe([stuck], now=10)
    assert "--reserve-memory" in caught.value.hint


def test_a_deploy_waits_for_the_port_of_a_stopping_replica() -> None:
    watch = task_watch(1)
    stuck = new_task(
        "a", "pending", error="no suitable node (host-mode port already in use on 1 node)"
    )
    before = {**new_task("b", "running", old=True), "DesiredState": "shutdown"}
    for now in (1, 10):
        assert not watch.observe([stuck, before], now=now)
    watch.observe([stuck], now=11)
    with pytest.raises(NoNodeFits, match="port already in use"):
        watch.observe([stuck], now=20)


def test_a_missing_local_image_is_an_error_at_once() -> None:
    watch = task_watch(1)
    watch.observe([new_task("a", "preparing")], now=1)
    with pytest.raises(ImageMissing, match="No such image") as caught:
        watch.observe([new_task("a", "rejected", error="No such image: sha256:aa")], now=2)
    assert "--registry" in caught.value.hint


PUSHED = {**TEMPLATE, "ContainerSpec": {"Image": "r/add@sha256:aa"}}
NO_IMAGE = "No such image: r/add@sha256:aa"


def pushed_task(identity, state, error=""):
    return {**new_task(identity, state, error=error), "Spec": PUSHED, "NodeID": "third"}


@pytest.mark.parametrize(
    "error",
    [
        NO_IMAGE,
        # Docker 29.7, with containerd's store
        'failed to resolve reference "r/add@sha256:aa": failed to do request: connection refused',
        "pull access denied for r/add, repository does not exist or may require 'docker login'",
        "error from registry: authentication required",
        "no matching manifest for linux/arm64 in the manifest list entries: not found",
        "failed to copy: httpReadSeeker: failed open: could not fetch content descriptor",
        "failed to extract layer sha256:bb: no space left on device",
        # Docker 29.7, with the classic store
        'Get "https://r/v2/": dial tcp 10.0.0.1:443: connect: no route to host',
        'Head "https://r/v2/add/manifests/sha256:aa": no basic auth credentials',
        "manifest for r/add@sha256:aa not found: manifest unknown",
        "toomanyrequests: You have reached your pull rate limit",
        "received unexpected HTTP status: 503 Service Unavailable",
        "failed to register layer: no space left on device",
    ],
)
def test_some_nodes_may_fail_to_pull_an_image_before_another_succeeds(error) -> None:
    rejected = [pushed_task(name, "rejected", error) for name in "abcd"]
    watch = TaskWatch("add", PUSHED, desired=1)
    watch.observe([], now=0)
    assert not watch.observe(rejected, now=1)
    assert watch.observe([*rejected, pushed_task("e", "running")], now=3)
    watch = TaskWatch("add", PUSHED, desired=1)
    watch.observe([], now=0)
    assert not watch.observe(rejected, now=1)
    with pytest.raises(ImageMissing) as caught:
        watch.observe(rejected, now=12)
    assert caught.value.message == f"a node has no image for add: {error}"
    assert "docker login" in caught.value.hint


@pytest.mark.parametrize(
    ("state", "error"),
    [
        ("rejected", 'invalid mount config for type "bind": bind source path does not exist: /v2/'),
        ("rejected", "node is missing network attachments, ip addresses may be exhausted"),
        ("rejected", "cannot create a swarm scoped network when swarm is not active"),
        ("rejected", "create data: mkdir /mnt/data: permission denied: read-only"),
        ("rejected", "failed to copy file info for /var/lib/docker/volumes/data/_data"),
        ("failed", "starting container failed: unexpected HTTP status"),
    ],
)
def test_other_failures_are_no_missing_image(state, error):
    assert not has_no_image(pushed_task("a", state, error))


def test_slow_failures_to_pull_are_tolerated_until_the_swarm_has_no_better_node() -> None:
    def attempt(number):
        return [pushed_task(str(number), "rejected", NO_IMAGE), pushed_task("next", "preparing")]

    watch = TaskWatch("add", PUSHED, desired=1)
    watch.observe([], now=0)
    for number in range(1, 7):
        assert not watch.observe(attempt(number), 15 * number)
    with pytest.raises(ImageMissing, match="No such image"):
        watch.observe(attempt(7), now=105)


def test_a_deploy_fails_when_replicas_crash_repeatedly() -> None:
    watch = task_watch(1)
    watch.observe([], now=0)
    ended = [new_task(name, "failed", error="task: non-zero exit (1)") for name in "abc"]
    with pytest.raises(DeployFailed, match="non-zero exit"):
        watch.observe(ended, now=1)


def test_a_deploy_fails_when_replicas_take_too_long() -> None:
    watch = task_watch(2)
    tasks = [new_task("a", "running"), new_task("b", "starting", slot=2)]
    assert not watch.observe(tasks, now=1000), "each replica may load for long"
    with pytest.raises(DeployFailed, match="only 1 of 2 replicas"):
        watch.observe(tasks, now=2000)
