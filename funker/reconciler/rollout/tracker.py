"""Follows all rollouts, and decides which record to store and which step to run. Pure.

Invariants:

- A step runs only for a record that is stored with that step's phase.
- A function has at most one command in progress. Functions don't wait for each other.
- After a step, the function is judged again only with an observation that began after the step.
- Everything here can be rebuilt from the stored records and the next observation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from funker.backends.models import DeployedFunction
from funker.names.canaries import canary_of, function_of_canary
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.reconciler.commands import (
    ForgetRollouts,
    RolloutCommand,
    RunStep,
    SaveRollout,
)
from funker.reconciler.rollout.judge import Observation, judge
from funker.spec.canary import is_canary
from funker.spec.rollout import COUNT_FIELDS, RolloutRecord
from funker.spec.versions import version_number_of

#: Seconds before a command that has failed, or had nothing to do yet, is repeated.
RETRY_DELAY_S = 2.0
#: Seconds between two saves of a canary's counts. They are lost only if the router and the
#: reconciler both restart, because the router's counters are cumulative.
COUNTS_SAVE_INTERVAL_S = 5.0


@dataclass(slots=True)
class _Function:
    #: By whether it is the canary's: the record as it is stored, and as the judge has last left it.
    stored: dict[bool, RolloutRecord] = field(default_factory=dict)
    latest: dict[bool, RolloutRecord] = field(default_factory=dict)
    #: The version number at the last judgement. None before the first.
    number: int | None = None
    is_busy: bool = False
    #: The first observation that may be judged, by `RolloutTracker._observations_begun`.
    min_observation: int = 0
    #: Monotonic times.
    retry_at: float = 0.0
    saved_at: float = 0.0


class RolloutTracker:
    def __init__(self) -> None:
        self._functions: dict[str, _Function] = {}
        self._observations_begun = 0
        self._observation = 0

    def load(self, records: Iterable[RolloutRecord]) -> None:
        """Continue with the records that an earlier reconciler has stored."""
        for record in records:
            state = self._functions.setdefault(record.function, _Function())
            state.stored[record.is_canary] = state.latest[record.is_canary] = record

    def begin_observation(self) -> None:
        self._observations_begun += 1

    def end_observation(self) -> None:
        self._observation = self._observations_begun

    def plan(
        self,
        active: Iterable[str],
        functions: Mapping[str, DeployedFunction],
        router: RouterStatus,
        now: float,
        unix: float,
    ) -> list[RolloutCommand]:
        """Judge the `active` functions, and the removed ones. `now` is monotonic time."""
        names = dict.fromkeys(active)
        names |= {
            function_of_canary(name): None for name in names if is_canary(functions[name].labels)
        }
        names |= dict.fromkeys(self._functions.keys() - functions.keys())
        commands = []
        for name in filter(None, names):
            state = self._functions.setdefault(name, _Function())
            if state.is_busy or now < state.retry_at or self._observation < state.min_observation:
                continue
            seen = _observation(name, state, functions, router)
            if seen.function is None and seen.canary is None and not state.stored:
                del self._functions[name]
            elif command := _next_command(state, seen, now, unix):
                state.is_busy = True
                commands.append(command)
        return commands

    def on_done(
        self, command: RolloutCommand, stored: RolloutRecord | None, now: float
    ) -> RolloutCommand | None:
        """Record a command's success, and return the step that follows at once, if any.

        `stored` is what the store has in place of the command's record.
        """
        state = self._functions[command.name]
        state.is_busy = False
        if isinstance(command, ForgetRollouts):
            del self._functions[command.name]
            return None
        slot = command.record.is_canary
        if stored is None:
            state.stored.pop(slot, None)
            state.latest.pop(slot, None)
        else:
            state.stored[slot] = state.latest[slot] = stored
        state.saved_at = now
        is_own = stored is not None and replace(stored, revision=0) == replace(
            command.record, revision=0
        )
        if not is_own:  # a step or another writer has changed the function
            state.min_observation = self._observations_begun + 1
        if stored is None or not stored.has_step:
            return None
        state.is_busy = True
        return RunStep(stored)

    def on_failed(self, command: RolloutCommand, now: float) -> None:
        """Record that a command has failed, possibly after it had some effect."""
        state = self._functions[command.name]
        state.is_busy = False
        state.retry_at = now + RETRY_DELAY_S
        state.min_observation = self._observations_begun + 1

    def records(self, name: str) -> list[RolloutRecord]:
        """Return a function's stored records: those in progress first, then the newest first."""
        state = self._functions.get(name)
        stored = state.stored.values() if state else ()
        return sorted(stored, key=lambda record: (record.phase == "ended", -record.started))

    def is_in_progress(self, name: str) -> bool:
        state = self._functions.get(name)
        if state is None:
            return False
        return state.is_busy or any(record.phase != "ended" for record in state.latest.values())

    def has_canary_under_test(self, name: str) -> bool:
        return any(record.is_canary and record.phase == "watching" for record in self.records(name))

    def has_rejected_canary(self, name: str) -> bool:
        """Whether the function's canary must get no more calls, even before it is removed."""
        return any(
            record.phase == "aborting" or (record.phase, record.outcome) == ("removing", "aborted")
            for record in self.records(name)
        )


def _observation(
    name: str, state: _Function, functions: Mapping[str, DeployedFunction], router: RouterStatus
) -> Observation:
    function = functions.get(name)
    canary = functions.get(canary_of(name))
    previous_number = state.number
    state.number = None if function is None else version_number_of(function.labels)
    return Observation(
        name=name,
        function=function,
        status=router.functions.get(name) or FunctionStatus(),
        canary=canary if canary and is_canary(canary.labels) else None,
        canary_status=router.functions.get(canary_of(name)) or FunctionStatus(),
        router_epoch=router.epoch,
        has_new_version=previous_number is not None and (state.number or 0) > previous_number,
    )


def _next_command(
    state: _Function, seen: Observation, now: float, unix: float
) -> RolloutCommand | None:
    if seen.function is None and seen.canary is None:
        return ForgetRollouts(seen.name)
    for slot in (True, False):
        if record := judge(state.latest.get(slot), seen, unix, of_canary=slot):
            state.latest[slot] = record
    for slot, record in sorted(state.latest.items(), reverse=True):
        stored = state.stored.get(slot)
        are_counts_due = slot and now >= state.saved_at + COUNTS_SAVE_INTERVAL_S
        if record != stored and (are_counts_due or _has_new_state(record, stored)):
            return SaveRollout(record)
        if record.has_step:
            return RunStep(record)
    return None


def _has_new_state(record: RolloutRecord, stored: RolloutRecord | None) -> bool:
    """Whether a record differs from the stored one in more than its counts."""
    if stored is None:
        return True
    return replace(record, **{name: getattr(stored, name) for name in COUNT_FIELDS}) != stored
