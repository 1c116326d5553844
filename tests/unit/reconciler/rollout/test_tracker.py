"""Which command the reconciler runs next for a rollout, and which observation it may judge."""

from __future__ import annotations

from dataclasses import replace

import pytest

from funker.backends.models import DeployedFunction
from funker.protocol.status import CrashLoop, FunctionStatus, RouterStatus
from funker.reconciler.commands import ForgetRollouts, RunStep, SaveRollout
from funker.reconciler.rollout.tracker import RolloutTracker
from funker.spec import FunctionSpec
from funker.spec.canary import as_canary
from funker.spec.rollout import RolloutRecord
from tests.unit.version_history import History

ADD = FunctionSpec(name="add", image="sha256:1")
SERVING = FunctionStatus(free=1)
LOOPING = FunctionStatus(crash_loop=CrashLoop(crashes=3, how="exited with status 1", uptime_s=5))
RECORD = RolloutRecord(function="add", kind="deploy", id="1", phase="watching", started=0)


def deployed(spec, **state):
    return DeployedFunction(spec=spec, labels=spec.labels, **{"wanted": 1, "running": 1} | state)


FUNCTION, CANARY = deployed(ADD), deployed(as_canary(ADD, 0.1))


class Reconciler:
    """Drives a tracker. Each plan has a new observation, unless `is_stale`."""

    def __init__(self, *functions, unix=0.0):
        self.tracker = RolloutTracker()
        self.functions, self.statuses, self.epoch = functions, {}, "first"
        self.now, self.unix = 100.0, unix

    def plan(self, after_s=0.0, *, is_stale=False, active=None):
        self.now += after_s
        if not is_stale:
            self.tracker.begin_observation()
            self.tracker.end_observation()
        functions = {function.name: function for function in self.functions}
        router = RouterStatus(epoch=self.epoch, functions=self.statuses)
        return self.tracker.plan(active or functions, functions, router, self.now, self.unix)

    def store(self, command, record=None):
        """End a command that has stored its own record, or else this one."""
        stored = replace(record or command.record, revision=command.record.revision + 1)
        return self.tracker.on_done(command, stored, self.now)


def with_new_version(status=SERVING):
    history = History()
    at = history.deploy("new")
    reconciler = Reconciler(history.seen(), unix=at)
    reconciler.statuses["add"] = status
    return reconciler


def with_watched_canary():
    reconciler = Reconciler(FUNCTION, CANARY)
    reconciler.store(*reconciler.plan())
    return reconciler


def test_a_decision_is_stored_before_its_step_runs_and_commands_do_not_overlap():
    reconciler = with_new_version(LOOPING)
    (save,) = reconciler.plan()
    assert (type(save), save.record.phase) == (SaveRollout, "rolling_back")
    assert reconciler.plan(60) == []
    assert reconciler.store(save) == RunStep(replace(save.record, revision=1))
    assert reconciler.plan(60) == []


def test_a_function_with_a_command_in_progress_does_not_delay_another():
    reconciler = with_new_version()
    reconciler.plan()
    other = ADD.changed(name="other")
    reconciler.functions += (deployed(other), deployed(as_canary(other, 0.1)))
    assert [(type(each), each.name) for each in reconciler.plan()] == [(SaveRollout, "other")]


def test_a_new_reconciler_runs_the_step_of_a_stored_decision():
    reconciler = Reconciler(FUNCTION)
    decided = RECORD.decide("rolling_back", "crash loop", 0)
    reconciler.tracker.load([decided])
    assert reconciler.plan(is_stale=True) == [RunStep(decided)]


def test_a_failed_command_is_repeated_after_two_seconds():
    reconciler = with_new_version()
    (save,) = reconciler.plan()
    reconciler.tracker.on_failed(save, reconciler.now)
    assert reconciler.plan(1.5) == []
    assert reconciler.plan(0.5) == [save]


@pytest.mark.parametrize("ending", ["failed", "another record", "no record"])
def test_a_function_that_may_have_changed_is_not_judged_by_an_observation_that_began_before(ending):
    reconciler = with_new_version()
    tracker = reconciler.tracker
    (save,) = reconciler.plan()
    tracker.begin_observation()
    if ending == "failed":
        tracker.on_failed(save, reconciler.now)
    else:
        tracker.on_done(save, RECORD if ending == "another record" else None, reconciler.now)
    tracker.end_observation()
    assert reconciler.plan(60, is_stale=True) == []
    assert [command.record.id for command in reconciler.plan()] == [save.record.id]


def test_storing_a_record_does_not_make_the_observation_stale():
    reconciler = with_new_version()
    assert reconciler.store(*reconciler.plan()) is None
    assert reconciler.plan(60, is_stale=True) == []
    reconciler.statuses["add"] = LOOPING
    assert [command.record.phase for command in reconciler.plan(is_stale=True)] == ["rolling_back"]


def test_a_record_that_has_vanished_from_the_store_is_begun_again():
    reconciler = with_new_version()
    reconciler.store(*reconciler.plan())
    reconciler.statuses["add"] = LOOPING
    reconciler.tracker.on_done(*reconciler.plan(), None, reconciler.now)
    assert reconciler.tracker.records("add") == []
    reconciler.statuses["add"] = SERVING
    (save,) = reconciler.plan()
    assert (save.record.phase, save.record.revision) == ("watching", 0)


def test_only_a_version_that_appears_while_the_reconciler_runs_is_watched_from_then_on():
    history = History()
    reconciler = Reconciler(unix=history.deploy("old") + 3600)
    reconciler.functions = (history.seen(),)
    assert reconciler.plan() == reconciler.plan() == []
    history.deploy("new")
    reconciler.functions = (history.seen(),)
    (save,) = reconciler.plan()
    assert save.record.deadline == reconciler.unix + 300


def test_the_records_of_a_removed_function_are_removed_once():
    reconciler = Reconciler()
    reconciler.tracker.load([RECORD])
    assert reconciler.plan() == [ForgetRollouts("add")]
    assert reconciler.tracker.on_done(ForgetRollouts("add"), None, reconciler.now) is None
    assert (reconciler.plan(), reconciler.tracker.is_in_progress("add")) == ([], False)


def test_a_removed_function_without_records_is_forgotten_without_a_command():
    reconciler = Reconciler(FUNCTION)
    reconciler.plan()
    reconciler.functions = ()
    assert (reconciler.plan(), reconciler.tracker._functions) == ([], {})


# Canaries


def test_an_active_canary_has_its_function_judged():
    (save,) = Reconciler(FUNCTION, CANARY).plan(active=[CANARY.name])
    assert (save.name, save.record.kind) == ("add", "canary")


def test_the_canary_of_a_removed_function_is_removed():
    (save,) = Reconciler(CANARY).plan()
    assert save.record.phase == "removing"


def test_a_function_that_only_has_the_name_of_a_canary_is_none():
    reconciler = Reconciler(deployed(ADD.changed(name=CANARY.name)))
    reconciler.tracker.load([RECORD])
    assert reconciler.plan() == [ForgetRollouts("add")]


def test_the_counts_of_a_canary_are_stored_every_five_seconds_if_they_have_changed():
    reconciler = with_watched_canary()
    reconciler.statuses = {"add": FunctionStatus(calls=9), CANARY.name: FunctionStatus(calls=2)}
    assert reconciler.plan(4.5) == []
    (save,) = reconciler.plan(0.5)
    assert (save.record.new.calls, save.record.old.calls) == (2, 9)
    reconciler.store(save)
    assert reconciler.plan(60) == []


def test_the_counts_of_a_canary_are_stored_at_once_after_the_router_has_restarted():
    reconciler = with_watched_canary()
    reconciler.epoch = "second"
    assert [command.record.router_epoch for command in reconciler.plan()] == ["second"]


def test_the_record_of_a_canary_comes_before_that_of_its_function():
    reconciler = with_new_version()
    reconciler.functions += (CANARY,)
    assert [command.record.kind for command in reconciler.plan()] == ["canary"]


@pytest.mark.parametrize(
    ("fields", "is_under_test", "is_rejected"),
    [
        ({"phase": "watching"}, True, False),
        ({"phase": "watching", "kind": "deploy"}, False, False),
        ({"phase": "promoting"}, False, False),
        ({"phase": "aborting"}, False, True),
        ({"phase": "removing", "outcome": "aborted"}, False, True),
        ({"phase": "removing", "outcome": "promoted"}, False, False),
        ({"phase": "ended", "outcome": "aborted"}, False, False),
    ],
)
def test_a_canary_is_rejected_from_its_abort_until_its_removal(fields, is_under_test, is_rejected):
    tracker = RolloutTracker()
    tracker.load([replace(RECORD, **{"kind": "canary"} | fields)])
    assert tracker.has_canary_under_test("add") == is_under_test
    assert tracker.has_rejected_canary("add") == is_rejected
    assert tracker.is_in_progress("add") == (fields["phase"] != "ended")


def test_records_in_progress_are_listed_first_and_then_the_newest():
    canary = replace(RECORD, kind="canary", started=10)
    for listed in ([canary, RECORD], [RECORD, canary.end("promoted")]):
        tracker = RolloutTracker()
        tracker.load(reversed(listed))
        assert (tracker.records("add"), tracker.records("other")) == (listed, [])
