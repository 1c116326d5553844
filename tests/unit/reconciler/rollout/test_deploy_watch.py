"""When a deployed version is rolled back during its watch period, and to which version."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from funker.backends.labelled_store import VersionStore
from funker.backends.models import DeployedFunction
from funker.protocol.status import CrashLoop, FunctionStatus
from funker.reconciler.commands import RevertDeploy
from funker.reconciler.rollout.deploy_watch import (
    AUTHOR,
    LOAD_GRACE_S,
    DeployWatch,
    revert_target,
    rollback_note,
)
from funker.spec import FunctionSpec
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.function import DEFAULT_WATCH_S
from funker.spec.versions import (
    DeployInfo,
    NoVersion,
    Version,
    running_version,
    with_version_labels,
)
from tests.unit.cli.fake_backend import MemoryStore

HEALTHY = FunctionStatus()
LOOPING = FunctionStatus(crash_loop=CrashLoop(crashes=3, how="exited with status 1", uptime_s=5))
FAILING = FunctionStatus(failing="OSError: no database\nmore")
REASON = "crash loop: the process exited with status 1 after 5 s, 3 times in a row"
ANN = DeployInfo(by="ann@laptop")


class History:
    """The versions of a function, newest first. Version 1 is there from the start."""

    def __init__(self) -> None:
        self.versions: list[Version] = []
        self.deploy("good")

    def deploy(self, code: str, about: DeployInfo = ANN, back_to: int = 0, **fields: Any) -> float:
        """Add a version, and return its Unix time."""
        spec = FunctionSpec(name="add", image=f"sha256:{code}", **fields)
        self.spec = with_version_labels(spec, self.versions, about, back_to=back_to)
        self.versions.insert(0, running_version(self.spec, 0.0))
        return self.versions[0].at

    def seen(self, **state: Any) -> DeployedFunction:
        function = DeployedFunction(spec=self.spec, labels=self.spec.labels, wanted=1, running=1)
        return replace(function, **state)


def test_a_reconciler_that_has_just_started_rolls_a_crash_loop_back_once() -> None:
    history, watch = History(), DeployWatch()
    at = history.deploy("bad")
    assert watch.observe(history.seen(), HEALTHY, at + 1) is None
    assert watch.observe(history.seen(), LOOPING, at + 20) == RevertDeploy("add", 2, REASON)
    assert watch.observe(history.seen(), LOOPING, at + 21) is None
    watch.retry(at + 30)
    assert watch.observe(history.seen(), LOOPING, at + 29) is None
    assert watch.observe(history.seen(), LOOPING, at + 30) is not None


@pytest.mark.parametrize(
    ("fields", "state", "after_s"),
    [
        ({}, {}, DEFAULT_WATCH_S),
        ({"watch": "10s"}, {}, 20),
        ({"watch": "off"}, {}, -1),
        ({"back_to": 1, "about": DeployInfo(by=AUTHOR)}, {}, 20),
        ({}, {"updating": True}, 20),
        ({}, {"stack": "shop"}, 20),
        ({}, {"labels": {}}, 20),
        ({"labels": {CANARY_LABEL: "{}"}}, {}, 20),
    ],
    ids=["late", "short", "off", "automatic rollback", "rollout", "stack", "undescribed", "canary"],
)
def test_other_crash_loops_stay(
    fields: dict[str, Any], state: dict[str, Any], after_s: float
) -> None:
    history = History()
    at = history.deploy("bad", **fields)
    assert DeployWatch().observe(history.seen(**state), LOOPING, at + after_s) is None


def test_the_period_begins_at_the_end_of_a_slow_rollout() -> None:
    history, watch = History(), DeployWatch()
    watch.observe(history.seen(), HEALTHY, 0.0)
    at = history.deploy("bad")
    for after_s in (400, 600):
        watch.observe(history.seen(updating=True), HEALTHY, at + after_s)
    assert watch.observe(history.seen(), LOOPING, at + 599 + DEFAULT_WATCH_S) is not None


def test_a_failed_deploy_does_not_reopen_the_period_of_the_version_before() -> None:
    history, watch = History(), DeployWatch()
    later = history.deploy("proven") + 10 * DEFAULT_WATCH_S
    proven = history.seen()
    history.deploy("refused")
    for seen in (proven, history.seen(updating=True), replace(proven, updating=True)):
        watch.observe(seen, HEALTHY, later)
    assert watch.observe(proven, LOOPING, later + 20) is None


def test_a_handler_that_stops_loading_gets_time_to_recover() -> None:
    history, watch = History(), DeployWatch()
    at, seen = history.deploy("bad"), history.seen()
    assert watch.observe(seen, FAILING, at + 1) is None
    assert watch.observe(seen, HEALTHY, at + 7) is None
    assert watch.observe(seen, FAILING, at + DEFAULT_WATCH_S - 1) is None
    reason = "its handler can't be loaded: OSError: no database"
    assert watch.observe(seen, FAILING, at + DEFAULT_WATCH_S + LOAD_GRACE_S) == RevertDeploy(
        "add", 2, reason
    )


def test_an_abandoned_version_is_no_target() -> None:
    history = History()
    history.deploy("bad")
    history.deploy("good", back_to=1)
    at = history.deploy("worse")
    assert revert_target("add", history.versions, at).number == 1


def test_a_rollback_that_crash_loops_brings_back_the_version_that_it_gave_up() -> None:
    history = History()
    history.deploy("newer")
    at = history.deploy("good", back_to=1)
    assert DeployWatch().observe(history.seen(), LOOPING, at + 20) == RevertDeploy("add", 3, REASON)
    assert revert_target("add", history.versions, at + 20).number == 2


def test_a_withdrawn_canary_is_no_target() -> None:
    history, store = History(), VersionStore(MemoryStore())
    at = history.deploy("bad")
    for version in reversed(history.versions):
        store.add("add", version)
    store.reject(FunctionSpec(name="add", image="sha256:canary"), ANN)
    assert revert_target("add", store.history("add"), at + 20).number == 1


def test_a_version_with_the_same_replicas_is_skipped_only_while_it_is_watched() -> None:
    history = History()
    history.deploy("bad")
    at = history.deploy("bad", public=True, scale={"max": 3})
    assert revert_target("add", history.versions, at + 20).number == 1
    with pytest.raises(NoVersion, match="version 2 of add runs the same replicas"):
        revert_target("add", history.versions, at + DEFAULT_WATCH_S)


@pytest.mark.parametrize(
    ("by", "note"), [(AUTHOR, f"Rolled back from version 2 to 1: {REASON}"), (ANN.by, "")]
)
def test_the_labels_tell_of_an_automatic_rollback(by: str, note: str) -> None:
    history = History()
    history.deploy("bad")
    history.deploy("good", DeployInfo(by=by, message=REASON), back_to=1)
    assert rollback_note(history.spec.labels) == note
