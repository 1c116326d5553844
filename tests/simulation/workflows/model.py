"""Generates random workflows as JSON data, and evaluates them without a runtime.

A workflow is a tree of nodes. Each node takes the *facts* that its branch knows, which map names to
outcomes, and either returns them with its own outcomes added, or raises them as a `Failure`.

    step      fails its first `failures` runs, and has `retries`. With `hangs`, it times out
    sleep     a durable sleep, with a generated name unless it `is_named`
    wait      its `signal` comes `in time`, `never`, or `maybe`. A timeout is a failure
    raise     fails
    sequence  runs its `children` in order
    loop      runs a step that returns `count`, and then its child that many times
    try       runs its second child if the first fails
    gather    runs its children concurrently, and fails with the first that fails
    race      ends like the first child that ends
    timer     an ordinary timer beats an operation, and then its child runs

With `cancels`, Python cancels the remaining branches. JavaScript can't.
"""

from __future__ import annotations

import contextlib
import itertools
import random
from collections.abc import Iterator
from typing import Any

Node = dict[str, Any]
Facts = dict[str, Any]

MAX_DEPTH = 3


class Generator:
    def __init__(self, rng: random.Random, *, has_races: bool) -> None:
        self._rng = rng
        self._has_races = has_races
        self._numbers = itertools.count()

    def workflow(self) -> Node:
        # The sleep forces a last replay, in which losers of races may have finished.
        return self._node("sequence", self._caught(self._tree(0)), self._sleep(), self._step())

    def _node(self, kind: str, *children: Node, **fields) -> Node:
        return {"kind": kind, "name": f"{kind}{next(self._numbers)}", "children": children} | fields

    def _tree(self, depth: int) -> Node:
        rng = self._rng
        if depth == MAX_DEPTH or rng.random() < 0.2 * depth:
            return self._leaf()
        kinds = ["sequence", "sequence", "gather", "gather", "loop", "try"]
        kind = rng.choice(kinds + (["race", "race", "race", "deadline"] * self._has_races))
        cancels = rng.random() < 0.5
        if kind == "loop":
            return self._node("loop", self._tree(depth + 1), count=rng.randint(1, 3))
        if kind == "deadline":
            expiry = self._node("sequence", self._sleep(), self._node("raise"))
            return self._caught(self._node("race", self._tree(depth + 1), expiry, cancels=cancels))
        count = 2 if kind == "try" else rng.randint(2, 3)
        children = [self._tree(depth + 1) for _ in range(count)]
        if kind == "gather" and not self._has_races:  # two failures would race
            children[1:] = map(self._caught, children[1:])
        return self._node(kind, *children, cancels=cancels)

    def _leaf(self) -> Node:
        rng = self._rng
        kind = rng.choice(["step", "step", "step", "fallible", "sleep", "wait", "wait", "timer"])
        if kind == "step":
            return self._step()
        if kind == "sleep":
            return self._sleep()
        if kind == "timer":
            return self._node("timer", self._step(), cancels=rng.random() < 0.5)
        if kind == "wait":
            signal = rng.choice(["in time", "never"] + ["maybe"] * self._has_races)
            leaf = self._node("wait", signal=signal, hours=rng.randint(1, 9))
        elif rng.random() < 0.3:
            leaf = self._step(hangs=True)
        else:
            leaf = self._step(failures=rng.randint(1, 2), retries=rng.randint(0, 2))
        return self._caught(leaf) if rng.random() < 0.5 else leaf

    def _step(self, *, failures: int = 0, retries: int = 0, hangs: bool = False) -> Node:
        policy = {"retries": retries, "idempotent": self._rng.random() < 0.4}
        return self._node("step", failures=failures, hangs=hangs, **policy)

    def _sleep(self) -> Node:
        rng = self._rng
        return self._node("sleep", hours=rng.randint(1, 9), is_named=rng.random() < 0.5)

    def _caught(self, node: Node) -> Node:
        return self._node("try", node, self._step())


def generate(seed: int) -> Node:
    """Return a workflow. That of every third seed has no race, and so only one possible result."""
    return Generator(random.Random(seed), has_races=seed % 3 != 0).workflow()


def instances(node: Node, suffix: str = "") -> Iterator[tuple[str, Node]]:
    """Yield each node with its name at run time, once for each iteration of the loops around it."""
    yield node["name"] + suffix, node
    is_loop = node["kind"] == "loop"
    for iteration in [f".{number}" for number in range(node["count"])] if is_loop else [""]:
        for child in node["children"]:
            yield from instances(child, suffix + iteration)


class Failure(Exception):
    def __init__(self, facts: Facts) -> None:
        self.facts = facts


class Undecided(Exception):
    """Raised for a branch that can't continue without a decision."""


class Reference:
    """Evaluates a workflow, given the winners of its races."""

    def __init__(self, decisions: Facts) -> None:
        self._decisions = decisions
        #: The steps that may run, each with the facts that it depends on.
        self.inputs: dict[str, Facts] = {}

    def evaluate(self, node: Node, suffix: str, facts: Facts) -> Facts:
        """Raises `Failure` or `Undecided`."""
        name, children = node["name"] + suffix, node["children"]
        match node["kind"]:
            case "step":
                self.inputs[name] = facts
                if node["hangs"] or node["failures"] > node["retries"]:
                    raise Failure(facts | {name: "timeout" if node["hangs"] else "failed"})
                return facts | {name: f"result of {name}"}
            case "sleep":
                return facts | {name: "slept"}
            case "wait":
                is_signalled = node["signal"] == "in time"
                if node["signal"] == "maybe":
                    is_signalled = self._decision(name) != "timeout"
                if not is_signalled:
                    raise Failure(facts | {name: "timeout"})
                return facts | {name: f"signal {name}"}
            case "raise":
                raise Failure(facts)
            case "sequence":
                for child in children:
                    facts = self.evaluate(child, suffix, facts)
                return facts
            case "loop":
                self.inputs[name] = facts
                facts = facts | {name: node["count"]}
                for number in range(node["count"]):
                    facts = self.evaluate(children[0], f"{suffix}.{number}", facts)
                return facts
            case "try":
                try:
                    return self.evaluate(children[0], suffix, facts)
                except Failure as failure:
                    return self.evaluate(children[1], suffix, failure.facts)
            case "timer":
                self.inputs[name] = facts
                return self.evaluate(children[0], suffix, facts | {name: "expired"})
        ends = [self._end(child, suffix, facts) for child in children]
        if node["kind"] == "race":
            return self._end_like(name, ends, self._decision(name))
        if all(isinstance(end, dict) for end in ends):
            return {key: value for end in ends for key, value in end.items()}
        failed = [index for index, end in enumerate(ends) if isinstance(end, Failure)]
        is_certain = len(failed) == 1 and None not in ends
        first = failed[0] if is_certain else self._decision(name)
        if first not in failed:
            raise Undecided(name)
        return self._end_like(name, ends, first)

    def _decision(self, name: str):
        if name not in self._decisions:
            raise Undecided(name)
        return self._decisions[name]

    def _end(self, node: Node, suffix: str, facts: Facts) -> Facts | Failure | None:
        try:
            return self.evaluate(node, suffix, facts)
        except Failure as failure:
            return failure
        except Undecided:
            return None

    def _end_like(self, name: str, ends: list[Facts | Failure | None], index: int) -> Facts:
        if (end := ends[index]) is None:
            raise Undecided(name)
        if isinstance(end, Failure):
            raise Failure(end.facts | {name: index})
        return end | {name: index}

    def result(self, workflow: Node) -> Facts | None:
        """Return the workflow's result, or None if the decisions don't lead to one."""
        with contextlib.suppress(Undecided):
            return self.evaluate(workflow, "", {})
        return None
