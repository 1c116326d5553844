from __future__ import annotations

import pytest

from funker.jobs.dashboard.baselines import Baselines, CurrentVersion
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import Store
from funker.telemetry.rollups import MINUTE_S, Rollup, bucket_of

NOW = 1_700_000_040 + 30  # half a minute after a whole one


def minute(ago: int, *, version: int = 1, errors: int = 0, ms: int = 10) -> Rollup:
    at = NOW // MINUTE_S * MINUTE_S - ago * MINUTE_S
    return Rollup("add", version, at, 20, errors, 20, 20 * ms, {bucket_of(ms): 20 - errors}, {})


def test_a_new_function_isn_t_blamed_for_a_removed_one_with_its_name(store: Store) -> None:
    kept = RollupStore(store)
    kept.add([minute(3, errors=20), minute(2, errors=20)], "one")
    for created, errors in ((0.0, 40), (NOW - 70, 0)):
        paces = Baselines(kept)
        paces.refresh(NOW, {"add": CurrentVersion(1, created)})
        assert paces.latencies["add"].errors == errors


def test_calls_go_out_of_date_while_nothing_is_called(store: Store) -> None:
    kept = RollupStore(store)
    kept.add([minute(1, errors=20)], "one")
    paces, functions = Baselines(kept), {"add": CurrentVersion(1, NOW - 600)}
    errors = []
    for later in range(7):
        paces.refresh(NOW + later * MINUTE_S, functions)
        errors.append(paces.latencies["add"].errors)
    assert errors == [20] * 5 + [0] * 2


def test_a_young_version_that_gets_slow_is_noticed(store: Store) -> None:
    kept, created = RollupStore(store), NOW - 10 * MINUTE_S
    paces, said = Baselines(kept), []
    for ago in range(9, -1, -1):
        kept.add([minute(ago + 1, ms=30 if ago > 3 else 500)], "one")
        paces.refresh(NOW - ago * MINUTE_S, {"add": CurrentVersion(1, created)})
        said.append(paces.latencies["add"].is_slower)
    assert (said[0], said[-1]) == (None, True)


def test_neither_a_removed_function_nor_a_slow_version_makes_the_next_one_slow(
    store: Store,
) -> None:
    kept, created = RollupStore(store), NOW - 10 * MINUTE_S
    paces = Baselines(kept)
    said = []
    for version, ago, ms, born in (
        *((1, ago, 100, created) for ago in range(9, 3, -1)),
        (2, 3, 300, created),
        (3, 2, 420, created),  # not slower by 60 %
        (3, 1, 4000, NOW - 1.5 * MINUTE_S),  # another function
    ):
        kept.add([minute(ago, version=version, ms=ms)], "one")
        paces.refresh(NOW - (ago - 1) * MINUTE_S, {"add": CurrentVersion(version, born)})
        said.append(paces.latencies["add"].is_slower)
    assert said[-3:] == [True, False, None]


def test_what_one_reading_can_t_compare_the_next_ones_do(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("funker.jobs.dashboard.baselines.LOAD_BUDGET_S", 0.0)
    kept, names = RollupStore(store), ["add", "mail", "shop"]
    for ago in range(9, 0, -1):
        same = minute(ago, ms=30 if ago > 5 else 500)
        kept.add([same._replace(function=name) for name in names], "one")
    paces, present = Baselines(kept), dict.fromkeys(names, CurrentVersion(1, NOW - 600))
    readings = 0
    while readings == 0 or not paces.is_complete:
        paces.refresh(NOW, present)
        readings += 1
        assert readings < 10
    assert [paces.latencies[name].is_slower for name in names] == [True] * 3
