"""Permissions for the history of calls."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

import pytest
import sqlalchemy as sa

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.records import CallHistoryStore, HistoryQuery, RouterProgress
from funker.jobs.history.replica_store import ReplicaStore
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import Store
from funker.protocol.call_record import CallRecord

ROUTER = RouterProgress("0e" * 16, 1.0, dropped=0, dropped_at=0.0, complete=False)


class FakeRouter:
    """A router that knows a key's permissions."""

    def __init__(self, *grants: str) -> None:
        self.grants = grants
        self.routers = {ROUTER.epoch: 1}

    async def query(self, what: str, *, id: str) -> Sequence[str]:
        assert id == "shop"
        return {"grants": self.grants, "record_reader": id}[what]


async def visible_calls(store: Store, *grants: str, function: str = "") -> list[str]:
    history = CallHistory(
        CallHistoryStore(store),
        RollupStore(store),
        ReplicaStore(store),
        cast(LoopTransport, FakeRouter(*grants)),
    )
    permissions = await history.grants("shop")
    result: dict[str, Any] = await history.find(
        HistoryQuery(), function=function, caller="shop", grants=permissions
    )
    assert result["gaps"] == []
    return [call["function"] for call in result["calls"]]


@pytest.mark.parametrize(
    ("grants", "names"), [(["*"], ["sell", "buy"]), (["b*"], ["buy"]), ([], [])]
)
async def test_callers_see_the_calls_of_functions_that_they_may_call(
    store: Store, grants: list[str], names: list[str]
) -> None:
    calls = [
        CallRecord("b", "buy", "ok", at=1.0, caller="shop"),
        CallRecord("a", "sell", "ok", at=2.0, caller="shop"),
    ]
    CallHistoryStore(store).add(calls, ROUTER)
    assert await visible_calls(store, *grants) == names
    assert await visible_calls(store, *grants, function="buy") == [
        name for name in names if name == "buy"
    ]


async def test_only_a_key_for_the_fleet_sees_the_calls_of_others(store: Store) -> None:
    calls = [
        CallRecord("a", "own", "ok", at=5.0, caller="shop"),
        CallRecord("b", "longer", "ok", at=4.0, caller="shop2"),
        CallRecord("c", "capital", "ok", at=3.0, caller="Shop"),
        CallRecord("d", "forged", "ok", at=2.0, caller="eve", output='", "caller": "shop", "'),
        CallRecord("e", "anonymous", "ok", at=1.0),
    ]
    CallHistoryStore(store).add(calls, ROUTER)
    assert await visible_calls(store, "*") == ["own"]
    assert await visible_calls(store, "*", "funker.fleet") == [call.function for call in calls]


async def test_a_key_for_all_functions_finds_calls_among_any_number_of_names(store: Store) -> None:
    with store.transaction() as connection:
        connection.execute(
            sa.text(
                "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 66000) "
                "INSERT INTO receipts (id, function, ended_at, failed, size, record) "
                "SELECT 'f' || i, 'f' || i, i, i > 0, 1, "
                """'{"id": "f", "function": "f", "outcome": "function_not_found"}' FROM n"""
            )
        )
    assert await visible_calls(store, "*", "funker.fleet") == ["f"] * 20
