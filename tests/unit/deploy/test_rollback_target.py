"""Which version an automatic rollback deploys, and with which access."""

from __future__ import annotations

import pytest

from funker.backends.labelled_store import VersionStore
from funker.deploy.rollback_spec import with_access_limit
from funker.deploy.rollback_target import automatic_target
from funker.project import last_applied
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.function import DEFAULT_WATCH_S
from funker.spec.versions import NoVersion
from tests.unit.cli.fake_backend import MemoryStore
from tests.unit.version_history import ANN, History


def test_an_abandoned_version_is_no_target() -> None:
    history = History()
    history.deploy("bad")
    history.deploy("good", back_to=1)
    at = history.deploy("worse")
    assert automatic_target("add", history.versions, at).number == 1


def test_a_version_whose_runtime_is_too_old_is_no_target() -> None:
    def target(at: float) -> int:
        return automatic_target(
            "add", history.versions, at, is_too_old=lambda spec: spec.image.endswith("old")
        ).number

    history = History()
    history.deploy("old")
    assert target(history.deploy("bad")) == 1
    history.deploy("old")
    at = history.deploy("good", back_to=1)
    with pytest.raises(NoVersion, match="version 4 of add is too old"):
        target(at)


def test_a_rollback_that_crash_loops_returns_to_the_version_that_it_replaced() -> None:
    history = History()
    history.deploy("newer")
    at = history.deploy("good", back_to=1)
    assert automatic_target("add", history.versions, at + 20).number == 2


def test_a_withdrawn_canary_is_no_target() -> None:
    history, store = History(), VersionStore(MemoryStore())
    at = history.deploy("bad")
    for version in reversed(history.versions):
        store.add("add", version)
    store.reject(FunctionSpec(name="add", image="sha256:canary"), ANN, at=at + 1)
    assert automatic_target("add", store.history("add"), at + 20).number == 1


def test_a_version_with_the_same_replicas_is_skipped_only_while_it_is_watched() -> None:
    history = History()
    history.deploy("bad")
    at = history.deploy("bad", public=True, scale={"max": 3})
    assert automatic_target("add", history.versions, at + 20).number == 1
    with pytest.raises(NoVersion, match="version 2 of add runs the same replicas"):
        automatic_target("add", history.versions, at + DEFAULT_WATCH_S)


def test_an_access_limit_also_applies_to_the_settings_that_a_deploy_keeps():
    options = {"public": True, "allow_origins": ["https://a.example", "https://b.example"]}
    options |= {"timeout": "5s"}
    spec = FunctionSpec(name="add", image="sha256:1", labels=last_applied.label(options), **options)
    limit = Access(paths=("/hook",), origins=("https://b.example",))

    limited = with_access_limit(spec, limit)

    assert Access.of(limited) == limit
    assert last_applied.read(limited) == {
        "allow_origins": ["https://b.example"],
        "public_paths": ["/hook"],
        "timeout": "5s",
    }


@pytest.mark.parametrize(("back_to", "after_s"), [(0, DEFAULT_WATCH_S), (1, 0)])
def test_replicas_that_have_outlasted_their_watch_or_were_restored_count_as_stable(
    back_to, after_s
):
    history = History()
    history.deploy("other")
    at = history.deploy("good", back_to=back_to)
    history.deploy("good", public=True)
    with pytest.raises(NoVersion, match="version 3 of add runs the same replicas"):
        automatic_target("add", history.versions, at + after_s)


def test_several_versions_that_differ_only_in_labels_or_replica_counts_are_skipped():
    history = History()
    for fields in ({}, {"replicas": 2}, {"labels": {"team": "blue"}}):
        at = history.deploy("bad", **fields)
    assert automatic_target("add", history.versions, at).number == 1
