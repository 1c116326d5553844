"""Which outcome a replayed handler sees next, which steps may begin, and when it has diverged."""

from __future__ import annotations

import contextlib
import math

import pytest

from funker_runtime.workflow.replay import Operation, Replay, ReplayDiverged

NOW = 1000.0
SIGNAL = {"kind": "", "begun_after": None}
WAITING = {"state": "waiting"}
CANCELLED = {"state": "cancelled", "is_cancelled": True}
RETRIED = {"state": "dead", "may_rerun": True}


def entry(name, sequence=0, begun_after=0, **fields):
    """Return a step that is done. The handler has seen it unless `sequence` is 0."""
    usual = {"kind": "step", "state": "done", "position": 0, "due_in": None, "ended_at": None}
    usual |= {"is_cancelled": False, "may_rerun": False}
    return usual | {"name": name, "sequence": sequence, "begun_after": begun_after} | fields


class Handler:
    def __init__(self, *journal):
        self.replay = Replay("job")
        self.replay.load(journal, NOW)

    def reach(self, *names, kind="step", **options):
        for name in names:
            self.replay.reach(Operation(name, kind, **options))
        return self

    def outcomes(self):
        return [operation.name for operation in iter(self.replay.deliver, None)]

    def ready(self, now=NOW):
        return [operation.name for operation in self.replay.ready_to_begin(now)]

    def ready_once_idle(self):
        self.replay.unblock()
        return self.ready()

    def begin(self, name):
        return self.replay.begin(self.replay.reached[name])

    def cancel(self, name):
        self.replay.cancel(self.replay.reached[name])

    def pass_through(self, *names):
        for name in names:
            assert self.reach(name).outcomes() == [name]
        return self


# Without a journal


def test_a_new_operation_begins_once_after_the_outcomes_that_exist():
    handler = Handler(entry("a", 1)).pass_through("a").reach("b", kind="wait", until=60)
    assert (handler.replay.is_live, handler.ready()) == (True, ["b"])
    assert handler.begin("b") == {"name": "b", "kind": "wait", "begun_after": 1, "until": 60}
    assert (handler.ready(), handler.outcomes(), handler.replay.seen) == ([], [], [])


def test_new_outcomes_are_delivered_and_numbered_in_the_order_of_their_ends():
    handler = Handler(entry("a", 1)).pass_through("a").reach("b", "c", "d", "e")
    ends = {"b": ("done", 9), "c": ("dead", 0.5), "d": ("cancelled", 9), "e": ("done", None)}
    for name, (state, ended_at) in ends.items():
        operation = handler.replay.update(entry(name, 0, 1, state=state, ended_at=ended_at), NOW)
        assert (operation.name, operation.is_delivered) == (name, False)
    assert (handler.ready(), handler.outcomes()) == ([], ["e", "c", "b", "d"])
    assert handler.replay.seen == [(name, n, False) for n, name in enumerate("ecbd", 2)]
    assert (operation.is_delivered, handler.replay.has_cancelled) == (True, False)
    assert handler.replay.open == handler.replay.timed == {}
    assert handler.replay.update(entry("b"), NOW) is None


@pytest.mark.parametrize("source", ["journal", "update"])
def test_a_failed_step_begins_again_after_its_backoff(source):
    waiting = entry("a", due_in=5, **WAITING)
    handler = Handler(*[waiting] if source == "journal" else []).reach("a")
    if source == "update":
        handler.begin("a")
        handler.replay.update(waiting, NOW)
    assert [handler.ready(NOW + after_s) for after_s in (4.5, 5)] == [[], ["a"]]


@pytest.mark.parametrize(("kind", "state"), [("step", "running"), ("sleep", "waiting")])
def test_an_operation_in_progress_does_not_begin_again(kind, state):
    handler = Handler().reach("a", kind=kind)
    handler.begin("a")
    operation = handler.replay.update(entry("a", kind=kind, state=state), NOW)
    assert (handler.ready(), handler.outcomes(), operation.due_at) == ([], [], math.inf)


@pytest.mark.parametrize(
    ("kind", "begun_after", "is_ready"),
    [("step", 0, True), ("wait", 0, False), ("wait", None, True)],
)
def test_only_an_open_step_or_a_wait_without_an_order_begins_again(kind, begun_after, is_ready):
    due_in = 60 if kind == "wait" else None
    handler = Handler(entry("a", 0, begun_after, kind=kind, due_in=due_in, **WAITING)).reach(
        "a", kind=kind
    )
    assert handler.ready() == ["a"] * is_ready


def test_a_child_job_has_no_timer():
    assert [*Handler().reach("a", kind="child").reach("b", kind="sleep").replay.timed] == ["b"]


# Replay


def test_recorded_outcomes_come_in_their_order_and_before_those_that_the_handler_has_not_seen():
    handler = Handler(entry("unseen"), entry("b", 2), entry("a", 1))
    assert (handler.reach("unseen", "b").outcomes(), handler.replay.is_live) == ([], False)
    assert handler.replay.update(entry("b"), NOW) is None
    assert handler.reach("a").outcomes() == ["a", "b", "unseen"]
    assert handler.replay.seen == [("unseen", 3, False)]


def test_an_outcome_waits_for_the_operations_that_began_before_it_was_seen():
    handler = Handler(entry("c", 0, 1, **WAITING), entry("a", 1), entry("b", 0, 0, **WAITING))
    assert handler.reach("a").outcomes() == []
    assert (handler.reach("b").outcomes(), handler.ready()) == (["a"], [])
    assert handler.reach("c").ready() == ["b", "c"]


def test_an_outcome_without_an_order_is_delivered_during_the_replay_and_keeps_its_number():
    handler = Handler(
        entry("x", 1), entry("a", 0, None, ended_at=1), entry("b", 7, None, ended_at=2)
    )
    assert handler.reach("a", "b").outcomes() == ["b", "a"]
    assert handler.replay.seen == [("a", 8, False)]
    with pytest.raises(ReplayDiverged, match="already done 'x'"):
        handler.reach("new").replay.unblock()


def test_operations_that_were_reached_before_the_journal_arrived_are_matched_with_it():
    handler = Handler().reach("a", "b")
    handler.cancel("b")
    handler.replay.load([entry("a", 1), entry("b", **WAITING)], NOW)
    assert (handler.outcomes(), handler.ready()) == (["a"], [])
    assert handler.replay.seen == [("b", 2, True)]


# Cancellation


@pytest.mark.parametrize(
    ("journal", "is_begun", "seen"),
    [
        pytest.param([], False, [], id="unknown to the job service"),
        pytest.param([], True, [("a", 1, True)], id="begun"),
        pytest.param([entry("a", 4)], False, [("a", 4, True)], id="done"),
        pytest.param([entry("a", 4, **CANCELLED)], False, [], id="recorded"),
        pytest.param(
            [entry("a", 4, may_rerun=True, **CANCELLED)], False, [("a", 4, True)], id="retried"
        ),
        pytest.param(
            [entry("a", 4, may_rerun=True, **CANCELLED)], True, [("a", 5, True)], id="begun again"
        ),
    ],
)
def test_a_cancellation_is_recorded_unless_the_job_service_has_it_or_lacks_the_step(
    journal, is_begun, seen
):
    handler = Handler(*journal).reach("a")
    if is_begun:
        handler.begin("a")
    handler.cancel("a")
    assert (handler.replay.seen, handler.replay.has_cancelled) == (seen, bool(seen))
    assert (handler.replay.is_live, handler.ready(), handler.outcomes()) == (True, [], [])


def test_the_cancellation_of_a_delivered_outcome_has_the_same_number():
    handler = Handler(entry("a"), entry("b")).reach("a", "b")
    assert handler.replay.deliver().name == "a"
    for name in "ab":
        handler.cancel(name)
    assert handler.outcomes() == []
    assert handler.replay.seen == [("a", 1, False), ("a", 1, True), ("b", 2, True)]


@pytest.mark.parametrize("sequence", [1, 0])
def test_the_late_result_of_a_cancelled_step_is_not_delivered(sequence):
    assert Handler(entry("a", sequence, is_cancelled=True)).reach("a").outcomes() == []


def test_a_handler_that_no_longer_cancels_a_step_has_diverged():
    with pytest.raises(ReplayDiverged, match=r"cancelled the step 'a' earlier.* jobs retry job"):
        Handler(entry("a", 1, **CANCELLED)).reach("a").replay.unblock()


# After `funker jobs retry`


def test_a_failed_step_runs_again_and_gets_a_new_number():
    handler = Handler(entry("a", 1, **RETRIED)).reach("a")
    assert (handler.outcomes(), handler.ready()) == ([], ["a"])
    handler.begin("a")
    handler.replay.update(entry("a"), NOW)
    assert (handler.outcomes(), handler.replay.seen) == (["a"], [("a", 2, False)])


def test_only_the_last_failure_before_a_recorded_step_is_replayed():
    failures = [entry(name, n, **RETRIED) for n, name in enumerate("abc", 1)]
    handler = Handler(*failures, entry("refund", 0, 2, **WAITING)).reach("a", "b", "c")
    handler.replay.unblock()
    assert (handler.outcomes(), handler.replay.seen) == (["b"], [("b", 2, False)])
    assert handler.reach("refund").ready() == ["a", "c", "refund"]


def test_a_cancellation_is_not_replayed_for_the_sake_of_a_later_step():
    handler = Handler(entry("a", 1, may_rerun=True, **CANCELLED), entry("refund", 2, 1)).reach("a")
    with pytest.raises(ReplayDiverged, match="already done 'refund', but this replay took another"):
        handler.replay.unblock()


# Changed code


@pytest.mark.parametrize(
    ("old", "kind", "has_diverged"),
    [
        (entry("old", 1), "step", True),
        (entry("old", **WAITING), "sleep", True),
        (entry("old", kind="wait"), "step", True),
        (entry("old", 1, kind="wait", state="dead"), "step", True),
        (entry("old", kind="wait", is_awaited=True, **WAITING), "step", True),
        (entry("old", kind="wait", **WAITING), "wait", False),
        (entry("old", 1, kind="child"), "step", False),
        (entry("old", 1, kind="sleep"), "step", False),
        (entry("old", 1, kind="sleep"), "sleep", True),
    ],
)
def test_a_new_operation_may_replace_only_one_that_would_not_be_repeated(old, kind, has_diverged):
    handler = Handler(old).reach("new", kind=kind)
    assert handler.ready() == []
    refusal = pytest.raises(
        ReplayDiverged, match="'new' is new, but the job has already done 'old'"
    )
    with refusal if has_diverged else contextlib.nullcontext():
        assert handler.ready_once_idle() == ["new"]


def test_a_removed_step_is_accepted_once_the_handler_has_reached_a_later_one():
    handler = Handler(entry("a", 1), entry("removed", 2, 1), entry("c", 3, 1)).pass_through("a")
    assert handler.reach("c").outcomes() == []
    handler.replay.unblock()
    assert (handler.outcomes(), handler.reach("new").ready()) == (["c"], ["new"])


def test_the_first_missing_step_is_named_by_its_position():
    handler = Handler(entry("second", 1, position=2), entry("first", 2, position=1))
    with pytest.raises(ReplayDiverged, match="already done 'first', but this replay took another"):
        handler.replay.unblock()


def test_a_new_step_that_a_person_has_skipped_gets_its_result_during_the_replay():
    handler = Handler(entry("new", **SIGNAL), entry("old", 1)).reach("new")
    handler.replay.unblock()
    assert handler.ready() == ["new"]
    handler.begin("new")
    handler.replay.update(entry("new", 0, 1), NOW)
    assert handler.outcomes() + handler.reach("old").outcomes() == ["new", "old"]


def test_a_signal_that_has_not_arrived_skips_no_step():
    with pytest.raises(ReplayDiverged, match="'new' is new"):
        Handler(entry("new", **SIGNAL | WAITING), entry("old", 1)).reach("new").replay.unblock()


def test_a_skipped_sleep_may_replace_a_recorded_one():
    handler = Handler(entry("old", 1, kind="sleep"), entry("new", **SIGNAL))
    handler.replay.unblock()
    assert handler.reach("new", kind="sleep").ready() == ["new"]


@pytest.mark.parametrize("name", ["sleep", "sleep after charge", "sleep (2)"])
@pytest.mark.parametrize("is_live", [False, True])
def test_an_unnamed_sleep_keeps_its_time_when_the_step_before_it_changes(name, is_live):
    handler = Handler(entry(name, kind="sleep", due_in=60, **WAITING))
    if is_live:
        handler.replay.unblock()
    handler.reach("sleep after pay", kind="sleep", is_unnamed=True)
    if not is_live:
        handler.replay.unblock()
    assert (handler.ready(), [*handler.replay.open]) == ([], [name])
    assert handler.replay.open[name].due_at == NOW + 60


@pytest.mark.parametrize(
    ("journal", "is_unnamed"),
    [
        ([entry("nap", kind="sleep")], True),
        ([entry("sleep")], True),
        ([entry("sleep", kind="sleep")], False),
        ([entry("charge", 1), entry("sleep", 0, 1, kind="sleep")], True),
    ],
    ids=["named before", "no sleep", "named now", "after a missing step"],
)
def test_no_other_sleep_takes_the_place_of_a_recorded_operation(journal, is_unnamed):
    handler = Handler(*journal).reach("sleep after pay", kind="sleep", is_unnamed=is_unnamed)
    with pytest.raises(ReplayDiverged, match="'sleep after pay' is new"):
        handler.ready_once_idle()


@pytest.mark.parametrize(
    ("later", "open_name"), [([], "sleep after b"), (["sleep (2)"], "sleep (2)")]
)
def test_an_unnamed_sleep_is_not_matched_with_one_that_the_handler_has_passed(later, open_name):
    journal = [entry("sleep", 1, kind="sleep"), entry("removed", 2, 0), entry("b", 3, 0)]
    handler = Handler(*journal, *(entry(name, 0, 3, kind="sleep", **WAITING) for name in later))
    handler.reach("b")
    while not handler.outcomes():
        handler.replay.unblock()
    handler.reach("sleep after b", kind="sleep", is_unnamed=True)
    if later:
        handler.replay.unblock()
    handler.ready()
    assert [*handler.replay.open] == [open_name]


def test_a_replayed_step_does_not_begin_again_before_its_outcome_is_delivered():
    handler = Handler(entry("a")).reach("a")
    assert (handler.ready(), handler.outcomes()) == ([], ["a"])


def test_a_removed_wait_does_not_keep_an_unnamed_sleep_from_its_entry():
    journal = [
        entry("wait", kind="wait", **WAITING),
        entry("sleep", kind="sleep", position=1, **WAITING),
    ]
    handler = Handler(*journal).reach("sleep after a", kind="sleep", is_unnamed=True)
    handler.replay.unblock()
    assert [*handler.replay.open] == ["sleep"]


def test_a_failure_that_the_handler_has_not_reached_again_is_not_replayed():
    handler = Handler(entry("a", 1, kind="child", **RETRIED), entry("refund", 2, 1))
    handler.replay.unblock()
    with pytest.raises(ReplayDiverged, match="already done 'refund'"):
        handler.replay.unblock()


def test_a_removed_step_is_accepted_if_the_handler_has_reached_a_wait_without_an_order():
    wait = entry("approved", kind="wait", begun_after=None, **WAITING)
    handler = Handler(entry("removed", 1), wait).reach("approved", kind="wait")
    assert (handler.ready_once_idle(), handler.replay.is_live) == (["approved"], True)
