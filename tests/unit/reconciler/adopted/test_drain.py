"""The drained tasks, against a model of the swarm that orders equal ranks arbitrarily."""

import random

import pytest

from funker.backends.models import AdoptedTask
from funker.reconciler.adopted.drain import tasks_to_stop


def random_tasks(rng, replicas, nodes):
    """Return tasks that mostly run. A few are starting, unscheduled, or share a slot."""
    tasks = []
    for slot in rng.sample(range(1, 30), replicas):
        for copy in range(rng.choices([1, 2], [19, 1])[0]):
            state = rng.choices(["running", "starting", "pending"], [18, 1, 1])[0]
            node = "" if state == "pending" else f"node{rng.randrange(nodes)}"
            tasks.append(
                AdoptedTask(id=f"{slot}.{copy}", name="", slot=slot, node=node, state=state)
            )
    return tasks


def swarm_order(rng, tasks):
    """Return the slots' tasks in an order in which the swarm may keep them."""
    slots = [[task for task in tasks if task.slot == n] for n in {task.slot for task in tasks}]
    slots.sort(key=lambda slot: (all(task.state != "running" for task in slot), slot[0].slot))
    seen_nodes = []
    ranked = []
    for slot in slots:
        if len(slot) == 1 and slot[0].node:
            seen_nodes.append(slot[0].node)
            ranked.append((seen_nodes.count(slot[0].node), rng.random(), slot))
        else:
            ranked.append((len(slots) + 1, rng.random(), slot))
    return [slot for *_, slot in sorted(ranked)]


@pytest.mark.parametrize("nodes", [1, 3, 5])
@pytest.mark.parametrize("replicas", range(13, 21))
def test_above_twelve_replicas_exactly_the_tasks_that_the_swarm_may_stop_are_drained(
    replicas, nodes
):
    rng = random.Random(f"{replicas} on {nodes}")
    for _ in range(5):
        tasks = random_tasks(rng, replicas, nodes)
        orders = [swarm_order(rng, tasks) for _ in range(100)]
        for target in range(replicas + 1):
            stopped = {task.id for order in orders for slot in order[target:] for task in slot}
            assert tasks_to_stop(tasks, target) == stopped


@pytest.mark.parametrize(
    ("wanted", "target", "drained"),
    [(12, 11, {12}), (13, 12, {13}), (13, 11, {10, 11, 12, 13}), (15, 14, {13, 14, 15})],
)
def test_only_more_than_twelve_wanted_slots_make_equal_ranks_uncertain(wanted, target, drained):
    tasks = [
        AdoptedTask(id=str(slot), name="", slot=slot, node=f"{slot % 3}", is_wanted=slot <= wanted)
        for slot in range(1, 21)
    ]
    assert tasks_to_stop(tasks, target) == set(map(str, drained))
