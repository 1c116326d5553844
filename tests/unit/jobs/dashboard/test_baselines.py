from __future__ import annotations

import pytest

from funker.jobs.dashboard.baselines import Baselines, CurrentVersion
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import Store
from funker.telemetry.rollups import MINUTE_S, Rollup, bucket_of

NOW = 1_700_000_040 + 30  # half a minute after a full minute


def minute(ago: int, *, version: int = 1, errors: int = 0, ms: int = 10) -> Rollup:
    at = NOW // MINUTE_S * MINUTE_S - ago * MINUTE_S
    return Rollup("add", version, at, 20, errors, 20, 20 * ms, {bucket_of(ms): 20 - errors}, {})


def test_a_new_function_isn_t_blamed_for_a_removed_one_with_its_name(store: Store) -> None:
    rollups = RollupStore(store)
    rollups.add([minute(3, errors=20), minute(2, errors=20)], "one")
    for created, errors in ((0.0, 40), (NOW - 70, 0)):
        baselines = Baselines(rollups)
        baselines.refresh(NOW, {"add": CurrentVersion(1, created)})
        assert baselines.latencies["add"].errors == errors


def test_errors_leave_the_window_even_without_new_calls(store: Store) -> None:
    rollups = RollupStore(store)
    rollups.add([minute(1, errors=20)], "one")
    baselines, functions = Baselines(rollups), {"add": CurrentVersion(1, NOW - 600)}
    errors = []
    for later in range(7):
        baselines.refresh(NOW + later * MINUTE_S, functions)
        errors.append(baselines.latencies["add"].errors)
    assert errors == [20] * 5 + [0] * 2


def test_a_young_version_that_gets_slow_is_noticed(store: Store) -> None:
    rollups, created = RollupStore(store), NOW - 10 * MINUTE_S
    baselines, verdicts = Baselines(rollups), []
    for ago in range(9, -1, -1):
        rollups.add([minute(ago + 1, ms=30 if ago > 3 else 500)], "one")
        baselines.refresh(NOW - ago * MINUTE_S, {"add": CurrentVersion(1, created)})
        verdicts.append(baselines.latencies["add"].is_slower)
    assert (verdicts[0], verdicts[-1]) == (None, True)


def test_neither_a_removed_function_nor_a_slow_version_makes_the_next_one_slow(
    store: Store,
) -> None:
    rollups, created = RollupStore(store), NOW - 10 * MINUTE_S
    baselines = Baselines(rollups)
    verdicts = []
    for version, ago, ms, created_at in (
        *((1, ago, 100, created) for ago in range(9, 3, -1)),
        (2, 3, 300, created),
        (3, 2, 420, created),  # not slower by 60 %
        (3, 1, 4000, NOW - 1.5 * MINUTE_S),  # another function
    ):
        rollups.add([minute(ago, version=version, ms=ms)], "one")
        baselines.refresh(NOW - (ago - 1) * MINUTE_S, {"add": CurrentVersion(version, created_at)})
        verdicts.append(baselines.latencies["add"].is_slower)
    assert verdicts[-3:] == [True, False, None]


def test_refreshes_continue_where_the_load_budget_ended(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("funker.jobs.dashboard.baselines.LOAD_BUDGET_S", 0.0)
    rollups, names = RollupStore(store), ["add", "mail", "shop"]
    for ago in range(9, 0, -1):
        same = minute(ago, ms=30 if ago > 5 else 500)
        rollups.add([same._replace(function=name) for name in names], "one")
    baselines, functions = Baselines(rollups), dict.fromkeys(names, CurrentVersion(1, NOW - 600))
    refreshes = 0
    while refreshes == 0 or not baselines.is_complete:
        baselines.refresh(NOW, functions)
        refreshes += 1
        assert refreshes < 10
    assert [baselines.latencies[name].is_slower for name in names] == [True] * 3
