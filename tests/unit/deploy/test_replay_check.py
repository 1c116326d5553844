"""When a deploy replays waiting jobs, and what it does if it gets no verdict."""

from __future__ import annotations

import contextlib
import json

import pytest

from funker.backends.errors import BackendError, DeployFailed, NoController, NoNodeFits
from funker.deploy import replay_check
from funker.deploy.rollout_steps import PERMANENT_ERRORS
from funker.progress_log import progress_handler
from funker.protocol.messages import Result
from funker.spec import FunctionSpec

OLD = FunctionSpec(name="order", image="sha256:a")
NEW = OLD.changed(image="sha256:b")


class FakeBackend:
    """Has `places` with one job each, or no controller if that is None, or raises it."""

    def __init__(self, places, output="", *, is_complete=True, has_store=True):
        self.places, self.output, self.is_complete = places, output, is_complete
        self.queries, self.replayed = 0, []
        self.has_job_store = lambda: has_store

    def controller(self):
        self.queries += 1
        if self.places is None:
            raise NoController("there is no controller", hint="Run `funker up`.")
        return contextlib.nullcontext(self)

    def run(self, call):
        if isinstance(self.places, Exception):
            raise self.places
        place = {"jobs": 1, "waits_for": "ok", "is_running": False}
        places = [{"id": f"job{n}", **place} for n in range(self.places)]
        waiting = {"places": places, "is_complete": self.is_complete, "jobs": len(places)}
        return Result(id=call.id, body=json.dumps(waiting).encode())

    def run_with_settings(self, _spec, arguments, *, timeout_s):
        assert (*arguments[:3], timeout_s) == ("-m", "funker_runtime.replay_check", "90", 150)
        self.replayed += arguments[3:]
        if isinstance(self.output, Exception):
            raise self.output
        return self.output


@pytest.mark.parametrize(
    ("spec", "before", "queries"),
    [
        (NEW, OLD, 1),
        (OLD.changed(env={"A": "1"}), OLD, 1),
        (OLD.changed(secrets=["db"]), OLD, 1),
        (OLD.changed(may_call=["add"]), OLD, 1),
        (NEW, None, 1),
        (OLD.changed(replicas=3), OLD, 0),
    ],
)
def test_without_waiting_jobs_a_deploy_makes_at_most_one_query(spec, before, queries):
    backend = FakeBackend(0)
    assert replay_check.check_deploy(backend, spec, before) == ()
    assert (backend.queries, backend.replayed) == (queries, [])


WORKFLOW = NEW.changed(calls={"workflow": True})
SERVER = NEW.changed(port=80, isolation="none")
WORKER = NEW.changed(worker=True, isolation="none")
TIMEOUT = BackendError("timed out")


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("spec", [SERVER, WORKER])
def test_what_has_no_handler_needs_no_job_service(spec, is_new):
    before = None if is_new else spec.changed(image="sha256:a")
    assert replay_check.check_deploy(backend := FakeBackend(TIMEOUT), spec, before) == ()
    assert backend.queries == 0


@pytest.mark.parametrize("spec", [SERVER, WORKER])
def test_what_has_no_handler_breaks_every_waiting_job(spec):
    assert replay_check.check_deploy(FakeBackend(0), spec, OLD) == ()
    with pytest.raises(DeployFailed, match=r"breaks 25 jobs .* no steps\. Give it another name"):
        replay_check.check_deploy(FakeBackend(25), spec, OLD)


@pytest.mark.parametrize("before", [OLD, None])
@pytest.mark.parametrize("spec", [NEW, WORKFLOW])
def test_without_a_job_store_a_deploy_needs_no_controller(spec, before):
    assert replay_check.check_deploy(FakeBackend(None, has_store=False), spec, before) == ()


def test_a_new_function_needs_the_job_service_because_a_removed_one_may_have_left_jobs():
    with pytest.raises(BackendError, match="can't be checked: timed out"):
        replay_check.check_deploy(FakeBackend(TIMEOUT), NEW, None)


QUERY_ERRORS = [
    (FakeBackend(None), "can't be checked: there is no controller. Run `funker up`"),
    (FakeBackend(TIMEOUT), "can't be checked: timed out"),
    (FakeBackend(TIMEOUT, has_store=False), "can't be checked: timed out"),
]
REPLAY_ERRORS = [
    (FakeBackend(1, TIMEOUT), "unverified for 1 job"),
    (FakeBackend(1, NoNodeFits("no node fits")), "no node fits"),
]


@pytest.mark.parametrize(
    ("spec", "backend", "problem"),
    [(spec, *case) for spec in (NEW, WORKFLOW) for case in QUERY_ERRORS + REPLAY_ERRORS]
    + [(SERVER, *case) for case in QUERY_ERRORS],
)
def test_an_error_in_the_check_fails_a_deploy_but_not_a_rollback(spec, backend, problem):
    with pytest.raises(BackendError, match=problem) as raised:
        replay_check.check_deploy(backend, spec, OLD)
    assert "--no-replay-check" in raised.value.hint
    assert not isinstance(raised.value, PERMANENT_ERRORS), "a promotion has to try again"
    assert replay_check.check_replays(backend, spec, OLD).problems == (raised.value.message,)


def test_a_sample_without_verdicts_is_unverified():
    output = "python3: No module named funker_runtime.replay_check"
    backend = FakeBackend(replay_check.MAX_PLACES + 5, output)
    (warning,) = replay_check.check_deploy(backend, NEW, OLD)
    assert len(backend.replayed) == replay_check.MAX_PLACES
    assert "is unverified for 20 jobs of order that wait for 'ok' (such as job0)" in warning
    assert "an earlier release" in warning


def verdicts(*results):
    lines = (
        {"id": f"job{n}", "result": result, "reason": "why"} for n, result in enumerate(results)
    )
    return "\n".join(["a warning of Python", *map(json.dumps, lines)])


def test_jobs_that_are_compatible_or_have_resumed_pass():
    backend = FakeBackend(2, verdicts("compatible", "resumed"))
    assert replay_check.check_deploy(backend, NEW, OLD) == ()


PASSED = json.dumps({"id": "job0", "result": "compatible", "reason": "", "is_new_code": True})


@pytest.mark.parametrize("old_output", [PASSED, "", BackendError("no node fits")])
def test_a_version_that_cannot_replay_is_replaced_with_a_note(old_output):
    class TwoVersions(FakeBackend):
        def run_with_settings(self, spec, arguments, *, timeout_s):
            self.output = old_output if spec == OLD else PASSED
            return super().run_with_settings(spec, arguments, timeout_s=timeout_s)

    notes = []
    with progress_handler(lambda _: None, note=notes.append):
        assert replay_check.check_deploy(TwoVersions(1), NEW, OLD) == ()
    assert ("couldn't replay 1 of 1 sampled jobs" in "".join(notes)) == (old_output != PASSED)


def test_each_distinct_problem_is_named_with_its_jobs():
    backend = FakeBackend(4, verdicts("compatible", "diverged", "unknown", "diverged"))
    with pytest.raises(DeployFailed) as raised:
        replay_check.check_deploy(backend, NEW, OLD)
    broken, unverified = raised.value.message.split("\n")
    assert broken.startswith(
        "this version breaks 2 jobs of order that wait for 'ok' (such as job1): why. Put"
    )
    assert (
        unverified
        == "this version is unverified for 1 job of order that waits for 'ok' (job2): why"
    )
    assert raised.value.hint.startswith("order was not changed.")


def test_jobs_that_wait_for_nothing_are_described_without_a_name():
    place = {"id": "job0", "jobs": 1, "waits_for": "", "is_running": False}
    (message,) = replay_check.describe("order", [(place, replay_check.Verdict("unknown"))])
    assert message == "this version is unverified for 1 job of order that waits (job0): "


@pytest.mark.parametrize(
    ("fields", "obstacle", "reason"),
    [
        ({"update_order": "stop-first"}, "", "stop-first"),
        ({"may_call": ["add"]}, "", "--may-call"),
        ({}, "no image", "no image"),
    ],
)
def test_a_version_that_cannot_run_beside_the_old_one_is_not_replayed(fields, obstacle, reason):
    backend = FakeBackend(1)
    (warning,) = replay_check.check_deploy(backend, NEW.changed(**fields), OLD, obstacle=obstacle)
    assert (backend.replayed, reason in warning) == ([], True)


@pytest.mark.parametrize(("is_complete", "of"), [(True, "20 of"), (False, "20 of at least")])
def test_the_progress_message_says_how_much_is_sampled(is_complete, of):
    messages = []
    with progress_handler(messages.append):
        replay_check.check_deploy(FakeBackend(25, is_complete=is_complete), NEW, OLD)
    assert messages == [
        f"replaying waiting jobs: {of} 25 places ({of} 25 jobs)",
        (
            "outside the replay check's sample: 5 of 25 unfinished jobs of order, 0 of them with "
            "the same steps as a job in it"
        ),
    ]


def test_the_jobs_at_the_place_of_one_that_has_ended_meanwhile_are_outside_the_sample():
    places = [{"jobs": 3, "is_running": False}, {"jobs": 5, "is_running": True}]
    judged = [*zip(places, map(replay_check.Verdict, ["compatible", "resumed"]), strict=True)]
    outside, running = replay_check.coverage("order", {"places": places, "jobs": 9000}, judged)
    assert "8999 of 9000 unfinished jobs of order, 2 of them" in outside
    assert "5 running jobs of order" in running


def test_a_caveat_of_a_compatible_replay_is_a_note_and_no_problem():
    place = {"id": "a", "jobs": 1, "waits_for": "go", "is_running": False}
    judged = [(place, replay_check.Verdict("compatible", "it omits 'go'"))]
    (note,) = replay_check.coverage("order", {"places": [place], "jobs": 1}, judged)
    assert "the job a of order passes the replay check with a caveat: it omits 'go'" in note
    assert replay_check.describe("order", judged) == []
