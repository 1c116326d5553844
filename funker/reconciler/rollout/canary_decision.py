"""Decides when to promote or abort a canary. Pure.

A canary is aborted if it is a regression: its error rate is more than twice that of the current
version, with statistical significance. While there is too little data to compare, it is neither
promoted nor aborted, unless all of its calls fail or the evaluation times out.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from funker.names.canaries import canary_of, function_of_canary
from funker.protocol.status import FunctionStatus
from funker.reconciler.commands import AbortCanary, Command, PromoteCanary
from funker.reconciler.rollout.regression import CallCount
from funker.spec.canary import CANARY_TIMEOUT_S, PROMOTION_CALLS
from funker.telemetry.latency_regression import fails_more, is_failing


@dataclass(slots=True)
class _Evaluation:
    #: The value of the canary's label, which distinguishes it from later canaries.
    label: str
    since: float
    new: CallCount = field(default_factory=CallCount)
    old: CallCount = field(default_factory=CallCount)
    is_decided: bool = False

    def decide(self, name: str, now: float) -> Command | None:
        new = self.new
        old = self.old
        is_overdue = now >= self.since + CANARY_TIMEOUT_S
        never_works = new.errors == new.calls and is_failing(new.errors, new.calls, old.error_rate)
        is_worse = never_works or fails_more(new.calls, new.errors, old.calls, old.errors)
        # Unlike `is_worse`, this can be true while the current version has too few calls to
        # compare.
        may_be_worse = is_failing(new.errors, new.calls, 2 * old.error_rate)
        if is_worse or (may_be_worse and is_overdue):
            baseline = f"{old.errors} of {old.calls} in the current version"
            return AbortCanary(name, f"{new.errors} of {new.calls} calls failed, {baseline}")
        if new.calls >= PROMOTION_CALLS and not may_be_worse:
            return PromoteCanary(name, f"{new.errors} of {new.calls} calls failed")
        if is_overdue:
            return AbortCanary(
                name, f"it had only {new.calls} calls in {CANARY_TIMEOUT_S / 60:.0f} minutes"
            )
        return None


class Canaries:
    """Evaluates all canaries, keyed by the name of their function."""

    def __init__(self) -> None:
        self._evaluations: dict[str, _Evaluation] = {}

    @property
    def is_evaluating(self) -> bool:
        return any(not evaluation.is_decided for evaluation in self._evaluations.values())

    def reevaluate(self, name: str) -> None:
        """Reevaluate a canary because the last decision could not be executed."""
        if name in self._evaluations:
            self._evaluations[name].is_decided = False

    def evaluate(
        self, labels: Mapping[str, str], functions: Mapping[str, FunctionStatus], now: float
    ) -> list[Command]:
        """Evaluate all canaries. `labels` maps each canary that gets traffic to its label."""
        self._evaluations = {
            name: evaluation
            for name, evaluation in self._evaluations.items()
            if labels.get(canary_of(name)) == evaluation.label
        }
        commands = []
        for canary, label in labels.items():
            name = function_of_canary(canary)
            evaluation = self._evaluations.setdefault(name, _Evaluation(label, now))
            for counter, function_name in ((evaluation.new, canary), (evaluation.old, name)):
                status = functions.get(function_name, FunctionStatus())
                counter.update(status.calls, status.faults)
            crash_loop = functions.get(canary, FunctionStatus()).crash_loop
            if evaluation.is_decided:
                continue
            command = (
                AbortCanary(name, f"crash loop: {crash_loop}")
                if crash_loop
                else evaluation.decide(name, now)
            )
            if command is not None:
                evaluation.is_decided = True
                commands.append(command)
        return commands
