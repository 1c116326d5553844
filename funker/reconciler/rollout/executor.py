"""Runs the commands of `tracker` in threads, because a deploy takes minutes."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor

from funker.backends.interfaces.combined import RolloutBackend
from funker.backends.interfaces.fleet import Fleet
from funker.deploy import rollout_steps
from funker.reconciler.commands import (
    ForgetRollouts,
    RolloutCommand,
    RunStep,
    SaveRollout,
)
from funker.spec.rollout import RolloutRecord

log = logging.getLogger(__name__)

#: Maximum concurrent promotions, and maximum concurrent rollbacks. All of a project's functions may
#: crash for the same reason.
MAX_CONCURRENT_DEPLOYS = 4
#: The outcomes that are logged as warnings.
_BAD_OUTCOMES = ("aborted", "rolled_back", "failed")


class RolloutExecutor:
    def __init__(
        self, backend: RolloutBackend, fleet: Fleet, *, clock: Callable[[], float] = time.time
    ) -> None:
        self._backend = backend
        self._fleet = fleet
        self._clock = clock
        # Apart, so that no promotion delays a rollback, and no deploy delays an abort.
        self._deploy_threads = {
            phase: ThreadPoolExecutor(MAX_CONCURRENT_DEPLOYS, thread_name_prefix=f"funker-{phase}")
            for phase in ("promoting", "rolling_back")
        }
        self._record_thread = ThreadPoolExecutor(1, thread_name_prefix="funker-rollouts")

    def stored_records(self) -> list[RolloutRecord]:
        """Raises `BackendError`."""
        return self._backend.rollouts()

    def threads_for(self, command: RolloutCommand, fleet_thread: Executor) -> Executor:
        """Return where `execute` has to run. Only `fleet_thread` may use the fleet."""
        if not isinstance(command, RunStep):
            return self._record_thread
        if command.record.kind == "stack":
            return fleet_thread
        return self._deploy_threads.get(command.record.phase, self._record_thread)

    def execute(self, command: RolloutCommand) -> RolloutRecord | None:
        """Return what the store has in place of the command's record. Raises `FunkerError`."""
        match command:
            case SaveRollout(record):
                stored = rollout_steps.save(self._backend, record)
                if stored is not None and stored.has_step:
                    _log(stored)
                return stored
            case RunStep(record):
                with self._backend.operations.lock("rollout step", record.function):
                    stored = rollout_steps.advance(self._backend, record, self._run_step)
                if stored is not None and stored.phase != "removing":
                    _log(stored)
                return stored
            case ForgetRollouts(name):
                self._backend.remove_rollouts(name)
        return None

    def _run_step(self, record: RolloutRecord) -> RolloutRecord:
        if record.kind == "stack":
            return rollout_steps.restore_stack(self._fleet, record, self._clock())
        return rollout_steps.run_step(self._backend, record, self._clock())


def _log(record: RolloutRecord) -> None:
    level = logging.WARNING if record.outcome in _BAD_OUTCOMES else logging.INFO
    log.log(level, "%s: %s", record.function, record.summary, extra={"function": record.function})
