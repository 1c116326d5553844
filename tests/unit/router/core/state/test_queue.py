"""The bounded FIFO queue of waiting calls."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.protocol.errors import QueueFull
from funker.router.core.state.queue import Budget, Queue

MIB = 1 << 20


def a_queue(*ids: str, limit: int = 10, bytes: int = 10 * MIB) -> Queue[str]:
    queue: Queue[str] = Queue(limit=limit, budget=Budget(bytes))
    for id in ids:
        queue.push(id, id.upper(), 1)
    return queue


def drained(queue: Queue[str]) -> list[str]:
    return list(iter(queue.pop, None))


def test_first_come_first_served() -> None:
    assert drained(a_queue("a", "b", "c")) == ["A", "B", "C"]


def test_an_empty_queue_has_nothing() -> None:
    queue = a_queue()
    assert queue.pop() is None
    assert len(queue) == queue.size == 0


def test_returned_items_go_to_the_head() -> None:
    queue = a_queue("a", "b")
    queue.push_front("c", "C", 1)
    assert drained(queue) == ["C", "A", "B"]


def test_returned_items_go_before_new_items_and_keep_their_order() -> None:
    queue = a_queue("a", "b")
    queue.push("c", "C", 1, returned=True)
    queue.push("d", "D", 1, returned=True)
    assert queue.first() == "C"
    assert queue.remove("a")
    assert drained(queue) == ["C", "D", "B"]


def test_background_items_come_last() -> None:
    queue = a_queue()
    queue.push("a", "A", 1, background=True)
    queue.push("b", "B", 1)
    queue.push_front("c", "C", 1, background=True)
    queue.push_back("d", "D", 1, returned=True, background=True)
    assert "a" in queue
    assert len(queue) == 4
    assert queue.remove("d")
    assert queue.first() == "B"
    assert drained(queue) == ["B", "C", "A"]


def test_an_item_can_be_removed_from_anywhere() -> None:
    queue = a_queue("a", "b", "c")
    assert queue.remove("b")
    assert not queue.remove("b")
    assert "b" not in queue
    assert "c" in queue
    assert drained(queue) == ["A", "C"]


def test_the_number_of_items_is_limited_and_the_error_names_the_limit() -> None:
    queue = a_queue("a", "b", limit=2)
    with pytest.raises(QueueFull, match="2 calls are waiting, which is the limit"):
        queue.push("c", "C", 1)
    queue.pop()
    queue.push("c", "C", 1)
    assert drained(queue) == ["B", "C"]


def test_the_bytes_of_all_queues_together_are_bounded() -> None:
    budget = Budget(3 * MIB)
    one: Queue[str] = Queue(limit=10, budget=budget)
    two: Queue[str] = Queue(limit=10, budget=budget)
    one.push("a", "A", 2 * MIB)
    with pytest.raises(QueueFull, match="would need 2 MiB, but only 1 MiB of 3 MiB"):
        two.push("b", "B", 2 * MIB)
    assert len(two) == 0
    one.remove("a")
    two.push("b", "B", 3 * MIB)
    assert (one.size, two.size, budget.used) == (0, 3 * MIB, 3 * MIB)


def test_a_single_queue_cannot_use_up_the_shared_byte_budget() -> None:
    budget = Budget(8 * MIB)
    hog: Queue[int] = Queue(limit=100, budget=budget)
    for n in range(4):
        hog.push(str(n), n, MIB)
    with pytest.raises(QueueFull, match="would need 5 MiB, but only 4 MiB of 8 MiB"):
        hog.push("e", 5, MIB)
    assert hog.size == 4 * MIB
    for n in range(10):  # each queue takes half of the rest, so the next one still gets bytes
        other: Queue[int] = Queue(limit=100, budget=budget)
        other.push("a", n, (budget.limit - budget.used) // 2)
        assert budget.used < budget.limit


def test_a_single_item_may_use_all_free_bytes() -> None:
    queue = a_queue(bytes=MIB)
    queue.push("a", "A", MIB)
    assert queue.first() == "A"


def test_returned_items_are_accepted_in_spite_of_the_limits() -> None:
    queue = a_queue("a", limit=1, bytes=1)
    queue.push_front("b", "B", 5)
    queue.push_back("c", "C", 5)
    assert queue.size == 11
    assert drained(queue) == ["B", "A", "C"]
    assert queue.size == 0


@given(st.lists(st.tuples(st.sampled_from(["push", "front", "pop", "remove"]), st.integers(0, 9))))
def test_the_size_always_matches_the_waiting_items(steps: list[tuple[str, int]]) -> None:
    budget = Budget(1 << 30)
    queue: Queue[int] = Queue(limit=100, budget=budget)
    model: list[int] = []
    for n, (step, size) in enumerate(steps):
        match step:
            case "push":
                queue.push(str(n), n, size)
                model.append(n)
            case "front":
                queue.push_front(str(n), n, size)
                model.insert(0, n)
            case "pop":
                assert queue.pop() == (model.pop(0) if model else None)
            case _:
                assert queue.remove(str(size)) == (size in model)
                model = [m for m in model if m != size]
        assert queue.size == budget.used == sum(steps[m][1] for m in model)
        assert len(queue) == len(model)


def test_each_item_that_leaves_the_queue_to_run_counts_as_served() -> None:
    queue = a_queue("a", "b", "c", "d")
    queue.pop()
    assert [queue.take("c"), queue.take("c"), queue.take("d"), queue.remove("b")] == [
        True,
        False,
        True,
        True,
    ]
    assert queue.served == 3


@pytest.mark.parametrize("leave", [lambda queue: queue.pop(), lambda queue: queue.remove("a")])
def test_an_item_loses_its_priority_when_it_leaves_the_queue(leave) -> None:
    queue = a_queue()
    queue.push("a", "A", 1, background=True)
    queue.prioritize("a", 9)
    leave(queue)
    for id, priority in (("a", 0), ("b", 1)):
        queue.push(id, id.upper(), 1, background=True)
        queue.prioritize(id, priority)
    assert (queue.first(), drained(queue)) == ("B", ["B", "A"])


def test_an_item_at_the_front_stays_ahead_of_those_that_return_later() -> None:
    queue = a_queue("new")
    queue.push_front("a", "A", 1)
    queue.push_back("b", "B", 1, returned=True)
    assert ("a" in queue, drained(queue)) == (True, ["A", "B", "NEW"])
