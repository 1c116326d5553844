"""Storing the records of rollouts, and rejected versions, in memory and in files."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from funker.backends.labelled_store import ROLLOUT_LABEL, VersionStore
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import StoreBackend
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.rollout import CallCount, RolloutRecord
from funker.spec.versions import DeployInfo, next_version
from tests.unit.cli.fake_backend import MemoryStore

CANARY = RolloutRecord(
    function="add",
    kind="canary",
    id="a",
    phase="watching",
    started=1.0,
    access=Access(paths=("/hook",)),
    new=CallCount(3, 1, 30, 10),
)


class Store(StoreBackend):
    pass


@pytest.fixture(params=["memory", "files"])
def items(request, tmp_path):
    return MemoryStore() if request.param == "memory" else FileStore(StateDirectory(tmp_path))


def test_a_function_has_one_record_for_its_version_and_one_for_its_canary(items):
    store = Store(items)
    first = store.save_rollout(CANARY)
    canary = store.save_rollout(replace(first, phase="aborting"))
    deploy = store.save_rollout(replace(CANARY, kind="deploy"))
    other = store.save_rollout(replace(CANARY, function="add-more"))

    assert {*store.rollouts("add")} == {canary, deploy}
    assert len(items.items("config", ROLLOUT_LABEL)) == 3, "earlier revisions are removed"
    store.remove_rollouts("add")
    assert store.rollouts() == [other]


def test_of_concurrent_writers_only_one_succeeds(items):
    store = Store(items)
    record = store.save_rollout(CANARY)
    with ThreadPoolExecutor(8) as threads:
        results = [*threads.map(store.save_rollout, (replace(record, id=c) for c in "bcdefghi"))]
    assert [*filter(None, results)] == store.rollouts()
    assert store.save_rollout(record) is None


def test_a_record_of_a_later_release_is_replaced(items):
    content = json.dumps(CANARY.to_json() | {"format": 2, "revision": 7}).encode()
    items.put("config", "add.funker-canary-7", content, {ROLLOUT_LABEL: "add"})
    store = Store(items)
    (unknown,) = store.rollouts()
    assert (unknown.phase, unknown.is_canary) == ("ended", True)
    assert [store.save_rollout(replace(CANARY, revision=unknown.revision))] == store.rollouts()


def test_a_rejection_that_is_repeated_stores_its_versions_once(items):
    versions = VersionStore(items)
    good = FunctionSpec(name="add", image="sha256:good")
    versions.add("add", next_version([], good, DeployInfo(commit="abc")))
    for _ in range(12):
        versions.reject(good.changed(image="sha256:bad"), DeployInfo(commit="def"), at=5.0)
    assert [
        (version.number, version.repeats, version.about.commit)
        for version in versions.history("add")
    ] == [
        (3, 1, "abc"),
        (2, 0, "def"),
        (1, 0, "abc"),
    ]
