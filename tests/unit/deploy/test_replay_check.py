"""When a deploy replays waiting jobs, and what it does if it gets no verdict."""

from __future__ import annotations

import contextlib
import json

import pytest

from funker.backends.errors import BackendError, DeployFailed, NoController
from funker.deploy import replay_check
from funker.protocol.messages import Result
from funker.spec import FunctionSpec

OLD = FunctionSpec(name="order", image="sha256:a")
NEW = OLD.changed(image="sha256:b")


class FakeBackend:
    """Has `places` with one job each, or no controller if that is None."""

    def __init__(self, places, output=""):
        self.places, self.output = places, output
        self.queries, self.replayed = 0, []

    def controller(self):
        self.queries += 1
        if self.places is None:
            raise NoController("there is no controller")
        return contextlib.nullcontext(self)

    def run(self, call):
        places = [{"id": f"job{n}", "jobs": 1, "waits_for": "ok"} for n in range(self.places)]
        return Result(id=call.id, body=json.dumps({"places": places, "is_complete": True}).encode())

    def run_with_settings(self, _spec, arguments, **_):
        self.replayed += arguments[3:]
        if isinstance(self.output, Exception):
            raise self.output
        return self.output


@pytest.mark.parametrize(
    ("spec", "before", "mode", "queries"),
    [
        (NEW, OLD, "error", 1),
        (OLD.changed(env={"A": "1"}), OLD, "warn", 1),
        (NEW, OLD, "off", 0),
        (NEW, None, "error", 0),
        (OLD.changed(replicas=3), OLD, "error", 0),
    ],
)
def test_without_waiting_jobs_a_deploy_makes_at_most_one_query(spec, before, mode, queries):
    backend = FakeBackend(0)
    assert replay_check.check_replays(backend, spec, before, mode) == ()
    assert (backend.queries, backend.replayed) == (queries, [])


def test_without_a_job_service_only_the_strict_check_fails():
    assert replay_check.check_replays(FakeBackend(None), NEW, OLD) == ()
    (warning,) = replay_check.check_replays(
        FakeBackend(None), NEW.changed(calls={"workflow": True}), OLD
    )
    assert "can't be checked: there is no controller" in warning
    with pytest.raises(DeployFailed, match="can't be checked"):
        replay_check.check_replays(FakeBackend(None), NEW, OLD, "error")


@pytest.mark.parametrize(
    ("output", "reason"),
    [
        ("python3: No module named funker_runtime.replay_check", "an earlier release"),
        (BackendError("no node fits"), "no node fits"),
    ],
)
def test_a_sample_without_verdicts_is_unverified(output, reason):
    backend = FakeBackend(replay_check.MAX_PLACES + 5, output)
    (warning,) = replay_check.check_replays(backend, NEW, OLD)
    assert len(backend.replayed) == replay_check.MAX_PLACES
    assert "is unverified for 20 jobs of order that wait for 'ok' (such as job0)" in warning
    assert reason in warning
    with pytest.raises(DeployFailed, match=reason):
        replay_check.check_replays(backend, NEW, OLD, "error")
