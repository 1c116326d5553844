"""Finishes or undoes the changes of commands that were interrupted or killed."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from functools import partial

from funker.backends.controllers import Action, FleetSnapshot
from funker.backends.errors import Busy, Overtaken
from funker.backends.interfaces.combined import DeployBackend
from funker.backends.operations.locks import current_locks
from funker.backends.operations.record import ENDED
from funker.deploy import rollout_steps
from funker.names.canaries import canary_of
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.canary import is_canary, weight_of
from funker.spec.rollout import RolloutRecord, version_id

log = logging.getLogger(__name__)

#: Seconds between two attempts for a function.
RETRY_DELAY_S = 2.0
#: Seconds for which a worker that has stopped for a migration waits for its own, pending deploy.
PAUSED_WORKER_TIMEOUT_S = 30.0


class Recovery:
    """Recovers each function in an action of its own, since its replicas may drain for minutes."""

    def __init__(self, backend: DeployBackend) -> None:
        self._backend = backend
        self._operations = backend.operations
        #: When each function was first seen stopped without a record, on the monotonic clock.
        self._stopped_since: dict[str, float] = {}

    def reconcile(self, snapshot: FleetSnapshot) -> Iterator[Action]:
        """Raises `BackendError`."""
        now = time.monotonic()  # an earlier time would shorten the leases
        records = self._operations.store.observe(now)
        due = {name for name, record in records.items() if not record.expires}
        # The rollback of a stack leaves no record.
        stopped = {
            function.name: function
            for function in snapshot.functions
            if function.is_stopped_for_update
            and (function.name not in records or records[function.name].phase == ENDED)
            and (
                function.wanted or self._operations.leftovers.release_state(function.name) == "none"
            )
        }
        self._stopped_since = {name: self._stopped_since.get(name, now) for name in stopped}
        for name, function in stopped.items():
            is_recent = now < self._stopped_since[name] + PAUSED_WORKER_TIMEOUT_S
            if not (function.spec.worker and is_recent and name in self._backend.pending_deploys()):
                due.add(name)
        for name in due:
            yield Action(f"recover {name}", partial(self._run, name), RETRY_DELAY_S)

    def _run(self, name: str) -> None:
        try:
            with self._operations.lock("recovery", name):
                self._recover(name)
        except Busy, Overtaken:  # the next holder goes on
            pass
        except FunkerError as error:
            log.warning("can't recover %s: %s", name, error.message, extra={"function": name})

    def _recover(self, name: str) -> None:
        backend, lock = self._backend, current_locks.get()[name]
        if lock.replaced is None:  # otherwise `hold` has done this
            self._operations.leftovers.recover(name)
        elif lock.replaced.kind != "recovery":
            log.warning("%s: the %s was interrupted", name, lock.replaced, extra={"function": name})
        canary = backend.deployed_spec(canary_of(name))
        if canary and is_canary(canary.labels) and not weight_of(canary.labels):  # for `--check`
            backend.remove(canary.name, wait=False)
        if lock.unverified and (spec := backend.deployed_spec(name)) and not is_canary(spec.labels):
            function = backend.find(name)
            # A deploy would unpin the function, or start it after an interrupted release command.
            is_held_back = function.pinned or self._operations.leftovers.is_stopped(name)
            if version_id(function.labels) == lock.unverified and not is_held_back:
                self._verify(spec, lock.unverified)
        lock.unverified = ""

    def _verify(self, spec: FunctionSpec, version: str) -> None:
        """Wait for the version's replicas as its deploy would have, and roll back if they fail."""
        try:
            self._backend.deploy(spec)
            self._backend.clear_pending_deploy(spec.name)
        except Overtaken:
            raise
        except rollout_steps.PERMANENT_ERRORS as error:
            now = time.time()
            reason = f"its deploy was interrupted, and it doesn't start: {error.message}"
            record = RolloutRecord(
                function=spec.name,
                kind="deploy",
                id=version,
                phase="watching",
                started=now,
                access=Access.of(spec),
            ).decide("rolling_back", reason, now)
            ended = rollout_steps.run_step(self._backend, record, now)
            log.warning("%s: %s", spec.name, ended.summary, extra={"function": spec.name})
