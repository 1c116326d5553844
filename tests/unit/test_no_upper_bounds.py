"""No test may assert an upper bound on a measured duration, which is flaky on a busy machine.

Instead, assert which timeout ended the wait, by the error or by the order of events, and disable
the competing timeouts with `tests.limits`. A state machine's unit test checks the exact value.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1]
#: These only detect a hang, so a duration may be compared with them.
TEST_TIMEOUTS = ("SHORT_TIMEOUT_S", "STEP_TIMEOUT_S", "WAIT_TIMEOUT_S")
CLOCK = re.compile(r"\b(monotonic|perf_counter|time|now)(_ns)?\((UTC)?\)")


def is_clock(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and bool(CLOCK.fullmatch(ast.unparse(node).split(".")[-1]))


def name_of(node: ast.AST) -> str:
    return getattr(node, "id", "") or getattr(node, "attr", "")


class Measurements:
    """The variables, attributes and functions of a module that hold times or durations."""

    def __init__(self, module: ast.Module) -> None:
        self._times: set[str] = set()
        self._durations: set[str] = set()
        bindings = [*self._bindings(module)]
        for _ in range(3):  # a duration may pass through a few names
            self._times |= {name for name, value in bindings if is_clock(value)}
            self._durations |= {name for name, value in bindings if self.has_duration(value)}
            self._durations.discard("")

    def has_duration(self, expression: ast.AST) -> bool:
        return any(
            name_of(node) in self._durations or self._is_difference(node)
            for node in ast.walk(expression)
        )

    def _is_difference(self, node: ast.AST) -> bool:
        if not (isinstance(node, ast.BinOp) and isinstance(node.op, ast.Sub)):
            return False
        is_since = is_clock(node.right) or name_of(node.right) in self._times - {""}
        return is_clock(node.left) or is_since

    @staticmethod
    def _bindings(module: ast.Module) -> Iterator[tuple[str, ast.AST]]:
        for node in ast.walk(module):
            match node:
                case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                    yield from zip(map(name_of, targets), values, strict=False)
                case ast.Assign([target], value) | ast.NamedExpr(target, value):
                    yield name_of(target), value
                case ast.Call(ast.Attribute(collection, "append"), [value]):
                    yield name_of(collection), value
                case ast.FunctionDef(name, body=[*_, ast.Return(ast.expr() as value)]):
                    yield name, value


def ordered_pairs(condition: ast.AST) -> Iterator[tuple[ast.expr, ast.expr]]:
    """Yield the smaller and the larger side of each comparison."""
    for node in ast.walk(condition):
        if isinstance(node, ast.Compare):
            sides = pairwise([node.left, *node.comparators])
            for operator, (left, right) in zip(node.ops, sides, strict=True):
                if isinstance(operator, ast.Lt | ast.LtE):
                    yield left, right
                elif isinstance(operator, ast.Gt | ast.GtE):
                    yield right, left


def upper_bounds(source: str) -> list[int]:
    """Return the lines of assertions that bound a duration by anything but the test's timeout."""
    if not CLOCK.search(source):
        return []
    module = ast.parse(source)
    measured = Measurements(module)
    loops = (node for node in ast.walk(module) if isinstance(node, ast.While))
    # A polling loop may give up at a deadline.
    polling = {node for loop in loops for node in ast.walk(loop)}
    return sorted(
        {
            node.lineno
            for node in ast.walk(module)
            if isinstance(node, ast.Assert)
            for smaller, larger in ordered_pairs(node.test)
            if name_of(larger) not in TEST_TIMEOUTS
            if measured.has_duration(smaller) or (is_clock(smaller) and node not in polling)
        }
    )


def test_no_test_bounds_a_duration_from_above() -> None:
    violations = [
        f"{path.relative_to(TESTS)}:{line}"
        for path in sorted(TESTS.rglob("*.py"))
        for line in upper_bounds(path.read_text(encoding="utf-8"))
    ]
    assert violations == [], __doc__


@pytest.mark.parametrize(
    ("code", "is_refused"),
    [
        ("assert time.monotonic() - started < 5", True),
        ("assert 1 < time.perf_counter() - started <= 5", True),
        ("assert 5 > loop.time() - started", True),
        ("assert time.monotonic() < started + 2", True),
        ("assert time.monotonic() - started < WAIT_TIMEOUT_S / 3", True),
        ("started = time.time(); assert event.at - started < 1", True),
        ("took = time.monotonic() - started; assert took < 1", True),
        ("seconds.append(time.monotonic() - started); assert max(seconds) < 1", True),
        ("self.longest = max(0, time.monotonic() - started); assert load.longest < 1", True),
        ("def waited(): return time.monotonic() - started\nassert waited() < 1", True),
        ("while busy(): assert time.monotonic() - started < 1", True),
        ("while busy(): assert time.monotonic() < give_up", False),
        ("assert time.monotonic() - started > 1", False),
        ("assert time.monotonic() - started < WAIT_TIMEOUT_S", False),
        ("assert before <= written <= datetime.now(UTC)", False),
        ("assert attempts <= 2 * (time.monotonic() - started)", False),
    ],
)
def test_the_scan_distinguishes_upper_bounds_from_other_comparisons(
    code: str, is_refused: bool
) -> None:
    assert bool(upper_bounds(code)) is is_refused
