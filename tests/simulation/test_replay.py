"""Random concurrent workflows, which `funker.testing.job` suspends and replays after every step."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections import Counter

import pytest

import funker
import funker.testing
from funker import aio
from tests.effort import by_tier

LEAVES = ("step", "step", "failing", "sleep", "wait")
COMPOSITES = ("sequence", "gather", "race", "race")


def generate(chance: random.Random, numbers, depth: int = 3) -> tuple:
    """Return a tree of (kind, name, a duration or the subtrees)."""
    name = f"n{next(numbers)}"
    if depth == 0 or (depth < 3 and chance.random() < 0.3):
        return chance.choice(LEAVES), name, chance.randint(1, 9)
    children = [generate(chance, numbers, depth - 1) for _ in range(chance.randint(2, 3))]
    return chance.choice(COMPOSITES), name, children


@pytest.mark.parametrize("seed", range(by_tier(12, release=120)))
def test_no_effect_happens_twice_and_no_decision_is_revised(seed: int) -> None:
    chance = random.Random(seed)
    tree = generate(chance, itertools.count())
    answers = {f"signal n{number}": True for number in range(40) if chance.random() < 0.3}
    effects: list[tuple[str, int | None]] = []

    async def work(name: str, duration: int, decision: int | None = None) -> int | None:
        effects.append((name, decision))
        await asyncio.sleep(duration / 1000)
        if decision == -1:
            raise ValueError(name)
        return decision

    async def run(node: tuple) -> None:
        kind, name, argument = node
        if kind == "step":
            await aio.step(name, work, name, argument)
        elif kind == "sleep":
            await aio.sleep(3600 * argument, name=name)
        elif kind in ("failing", "wait"):
            try:
                if kind == "wait":
                    await aio.wait_for(f"signal {name}", within=3600 * argument)
                else:
                    await aio.step(name, work, name, argument, -1)
            except (funker.StepFailed, TimeoutError):
                await aio.step(f"undo {name}", work, f"undo {name}", 0)
        elif kind == "sequence":
            for child in argument:
                await run(child)
        elif kind == "gather":
            await asyncio.gather(*map(run, argument))
        else:
            tasks = [asyncio.create_task(run(child)) for child in argument]
            done, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            winner = min(map(tasks.index, done))
            tasks[winner].result()
            for task in losers if int(name[1:]) % 2 else ():  # the other races leave them running
                task.cancel()
            assert await aio.step(name, work, name, 0, winner) == winner, "revised"

    async def handle() -> str:
        await run(tree)
        await aio.sleep("30d", name="last")  # so that the last replay sees every loser finished
        return "done"

    assert funker.testing.job(handle, answers=answers).value == "done"
    assert max(Counter(name for name, _ in effects).values(), default=0) <= 1
