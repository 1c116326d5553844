"""Who may read a job for a replay check."""

from __future__ import annotations

import asyncio

import pytest

from funker.jobs.api.replay_requests import FrozenJob
from funker.jobs.queue.store import State
from funker.protocol.errors import Unauthorized
from tests.unit.jobs.api.test_step_requests import order  # noqa: F401 - a fixture


def test_only_its_function_and_operators_read_an_unfinished_job(order):  # noqa: F811
    async def scenario():
        for caller in ("order", "operator"):
            assert (await order.send(FrozenJob, caller, function="order", image=""))[
                "caller"
            ] == "shop"
        assert await order.send(FrozenJob, "other", function="other", image="") is None
        with pytest.raises(Unauthorized):
            await order.send(FrozenJob, "other", function="order", image="")
        order.end_call(State.DONE)
        assert await order.send(FrozenJob, function="order", image="") is None

    asyncio.run(scenario())
