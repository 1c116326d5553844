"""The deadline heap: which items are due, and in which order."""

from __future__ import annotations

from funker.router.core.state.deadlines import REBUILD_SLACK_ENTRIES, Deadlines


def test_items_are_due_in_the_order_of_their_deadlines_then_of_setting() -> None:
    deadlines = Deadlines[str]()
    for item, at in [("late", 3.0), ("first", 1.0), ("second", 1.0), ("never", 9.0)]:
        deadlines.set(item, at)
    assert deadlines.next_at == 1.0
    assert list(deadlines.pop_due(3.0)) == ["first", "second", "late"]
    assert "never" in deadlines
    assert "late" not in deadlines


def test_only_the_last_deadline_of_an_item_counts() -> None:
    deadlines = Deadlines[str]()
    deadlines.set("later", 1.0)
    deadlines.set("later", 5.0)
    deadlines.set("sooner", 9.0)
    deadlines.set("sooner", 2.0)
    assert list(deadlines.pop_due(4.0)) == ["sooner"]
    assert list(deadlines.pop_due(10.0)) == ["later"]


def test_a_cancelled_item_is_never_due() -> None:
    deadlines = Deadlines[str]()
    deadlines.set("call", 1.0)
    deadlines.cancel("call")
    deadlines.cancel("unknown")
    assert list(deadlines.pop_due(2.0)) == []
    assert deadlines.next_at == float("inf")


def test_an_item_may_be_set_again_when_due() -> None:
    deadlines = Deadlines[str]()
    deadlines.set("call", 1.0)
    for item in deadlines.pop_due(2.0):
        deadlines.set(item, 3.0)
    assert list(deadlines.pop_due(3.0)) == ["call"]


def test_cancelled_items_take_no_memory_for_long() -> None:
    deadlines = Deadlines[int]()
    for item in range(10 * REBUILD_SLACK_ENTRIES):
        deadlines.set(item, 1e9)
        deadlines.cancel(item)
    assert len(deadlines._heap) <= REBUILD_SLACK_ENTRIES + 1
