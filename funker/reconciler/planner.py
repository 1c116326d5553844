"""Turns the reconciler's observations into commands. Pure.

- `autoscaler` chooses the replica count of functions that have a scaling policy.
- A repair starts missing replicas and stops surplus ones where the engine has failed to do so.
  Repairs that don't help are retried with exponential backoff.
- `adopted.supervisor` adds the rules for adopted services, which get no repairs and no rollouts.
- `autoscaling.keep_awake` adds floors for awake hours and for the holds of `funker wake`.
- `autoscaling.cpu_scaler` adds floors for CPU use.
- `rollout.tracker` follows new versions and canaries.
- Each change and each problem is logged once. A flapping problem is logged again only after it has
  been absent for `RESOLVED_AFTER_S` seconds.
- Only *active* functions are evaluated and listed in snapshots. A function becomes inactive once it
  has been asleep for `INACTIVE_AFTER_S` seconds, and the router has its final state. It is active
  again as soon as the backend or the router reports anything about it.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from funker.backends.models import DeployedFunction, Holds, Measurement
from funker.names.canaries import canary_of, function_of_canary
from funker.names.environments import Environments
from funker.protocol.conditions import (
    OBSTACLES,
    SHORTAGES,
    WARNINGS,
    Condition,
    causes,
    message_of,
    messages_of,
)
from funker.protocol.errors import FunkerError
from funker.protocol.hidden_errors import HIDE_ERRORS
from funker.protocol.key_permissions import Key
from funker.protocol.status import (
    FunctionStatus,
    RouterStatus,
    functions_from_json,
)
from funker.protocol.upstreams import ReportedTraefik
from funker.reconciler.adopted.supervisor import Supervisor
from funker.reconciler.autoscaling.autoscaler import Autoscaler
from funker.reconciler.autoscaling.cpu_scaler import CpuScaler
from funker.reconciler.autoscaling.floors import FloorCombiner
from funker.reconciler.autoscaling.keep_awake import KeepAwake
from funker.reconciler.autoscaling.usage import DEFAULT_WINDOWS, Windows
from funker.reconciler.commands import Command, LogMessage, RepairReplicas, SetReplicas
from funker.reconciler.key_grace_period import KeyGracePeriod, RetainedKey
from funker.reconciler.listing import Differences, Listing
from funker.reconciler.old_replicas import OldReplicas
from funker.reconciler.rollout.regression import Regression
from funker.reconciler.rollout.tracker import RolloutTracker
from funker.spec import access
from funker.spec.access import Access, OtherVersions, options_of
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.canary import is_canary, weight_of
from funker.spec.environments import environments, temporary_owner, with_environment_names
from funker.spec.rollout import RolloutRecord
from funker.spec.versions import version_number_of

#: Seconds for which a function must have no problems before they count as resolved.
RESOLVED_AFTER_S = 10.0
#: Seconds for which the replica count may be wrong before a repair. A one-shot replica is briefly
#: absent after each call, and a surplus replica may still be busy.
REPAIR_GRACE_S = 2.0
#: Initial seconds between repair attempts. Doubles with each attempt, and resets after progress.
REPAIR_DELAY_S = 2.0
#: Upper bound of that exponential backoff, in seconds.
MAX_REPAIR_DELAY_S = 60.0
#: Seconds for which a function must be asleep before it is no longer evaluated. Longer than the
#: timers that may still run then, such as `judge.STABLE_AFTER_S`.
INACTIVE_AFTER_S = 10.0
#: Maximum seconds between two snapshots that list all functions.
RESYNC_INTERVAL_S = 300.0
#: Maximum number of function names in a log message.
_MAX_LOGGED_NAMES = 8


class Planner:
    def __init__(self, cpu_windows: Windows = DEFAULT_WINDOWS) -> None:
        self.old_replicas = OldReplicas()
        self._listing = Listing()
        self._adopted_listing = Listing()
        self._functions: dict[str, _FunctionState] = {}
        self._active: dict[str, _FunctionState] = {}
        #: The version of the router's catalogue. None unless it confirmed the last snapshot.
        self._catalogue_version: int | None = None
        #: When the next snapshot must list all functions, on the monotonic clock.
        self._resync_at = 0.0
        #: The keys at the last such snapshot, and the Unix time at which the first one expires.
        self._sent_keys: Sequence[Key] = ()
        self._key_expiry = math.inf
        self._autoscaler = Autoscaler()
        self.adopted = Supervisor(self._autoscaler)
        self.awake = KeepAwake()
        self._cpu = CpuScaler(cpu_windows)
        self.measurement = Measurement()
        self._floors = FloorCombiner()
        #: The wall-clock time of the router's latest status.
        self._unix = 0.0
        self.rollouts = RolloutTracker()
        self._started = False
        self._epoch = ""
        self.keys: Sequence[Key] = ()
        self.traefiks: Sequence[ReportedTraefik] = ()
        self.nat_networks: Sequence[str] = ()
        #: Why the job service can't run. None if it can.
        self.jobs_problem: FunkerError | None = None
        #: What the controllers have found in the last pass, and the state of scheduled backups.
        self.conditions: Sequence[Condition] = ()
        #: The functions whose replicas are all unhealthy. Empty while the router is silent.
        self.unhealthy: Sequence[str] = ()
        self._key_grace_period = KeyGracePeriod()

    @property
    def is_urgent(self) -> bool:
        """Whether calls are queued, a canary is being evaluated, or a scale-down is draining."""
        has_canary = any(map(self.rollouts.has_canary_under_test, self._active))
        return self._autoscaler.has_queued_calls or has_canary or self.adopted.is_urgent

    def observe(self, observed: Sequence[DeployedFunction], now: float) -> list[Command]:
        """Process an observation of all functions. `now` is monotonic time."""
        self.rollouts.end_observation()
        differences = self._listing.update(self.old_replicas.limit(observed))
        functions = self._listing.functions
        found = [] if self._started else [LogMessage(f"found {_describe_names(sorted(functions))}")]
        commands = [*found, *self._apply(differences, functions, now)]
        self._started = True
        return commands

    def observe_adopted(self, observed: Sequence[DeployedFunction], now: float) -> list[Command]:
        """Process an observation of all adopted services."""
        differences = self._adopted_listing.update(observed)
        functions = self._adopted_listing.functions
        if differences.changed or differences.removed:
            self.adopted.observe(functions)
        return self._apply(differences, functions, now)

    def observe_holds(self, holds: Holds) -> None:
        self.awake.holds = holds.awake
        self._autoscaler.request_sleep(holds.sleep)

    def _apply(
        self, differences: Differences, functions: Mapping[str, DeployedFunction], now: float
    ) -> list[Command]:
        """Update the states of either the functions or the adopted services."""
        commands: list[Command] = []
        states = self._functions
        if differences.is_structural:
            self._resync_at = 0.0
        for name in differences.removed:
            if name in self._listing.functions or name in self._adopted_listing.functions:
                continue  # its labels have made it the other kind
            del states[name]
            self._active.pop(name, None)
            self._autoscaler.forget(name)
            self.awake.forget(name)
            self._cpu.forget(name)
            self._floors.forget(name)
            commands.append(LogMessage(f"{name} is gone", name))
        for name in differences.changed:
            self.awake.observe(functions[name])
            self._cpu.observe(functions[name])
            if name not in states:
                states[name] = _FunctionState(functions[name])
                if self._started:
                    replicas = _describe_replicas(functions[name])
                    commands.append(LogMessage(f"{name} is new: {replicas}", name))
            self._activate(name)
            self._activate(function_of_canary(name))  # a canary is compared with its function
        for name, state in self._active.items():
            if (function := functions.get(name)) is None:
                continue
            expected_before = self._autoscaler.expected_replicas(function.name)
            commands += self._autoscaler.observe(function, now)
            expected_after = self._autoscaler.expected_replicas(function.name)
            # The autoscaler logs the counts that it sets or restores, so don't log them twice.
            silently = expected_before == function.wanted or expected_after not in (
                None,
                function.wanted,
            )
            commands += state.observe(function, skip_replicas=silently)
            if not function.adopted and state.repair.is_due(function, now):
                commands.append(RepairReplicas(function.name))
        return commands

    def on_status(
        self, status: Mapping[str, Any] | None, now: float, unix: float = 0.0
    ) -> list[Command]:
        """Process the router's reply to a snapshot, or None if there was no reply.

        `now` is monotonic time, and `unix` is wall-clock time.
        """
        self._unix = unix
        router = RouterStatus.from_json(status or {})
        commands = self._check_router_epoch(router.epoch, now)
        self.unhealthy = [name for name, each in router.functions.items() if each.is_unhealthy]
        for name, function_status in router.functions.items():
            if not function_status.is_asleep:
                self._activate(name)
        for name in self.adopted.on_status(router, now, unix) if status else ():
            self._activate(name)
        for name in self._cpu.on_measurement(self.measurement, now):
            self._activate(name)
        for name, state in self._active.items():
            function_status = state.status = router.functions.get(name, FunctionStatus())
            problems = messages_of(self._causes(name), "exiting", "missing", "scaling", *WARNINGS)
            commands += state.log_problems([*problems, self.adopted.blocker(name)], now)
            if status and name not in self.adopted:
                state.track_errors(function_status)
        if not status:
            return commands
        self.old_replicas.on_status(router.functions)
        self._key_grace_period.on_status(router.functions, now)
        self.awake.on_status(router.functions)
        functions = self._listing.functions
        active_functions = [name for name in self._active if name in functions]
        commands += self.rollouts.plan(active_functions, functions, router, now, unix)
        statuses = {name: each for name, each in router.functions.items() if name in self._active}
        commands += self._scale(statuses, now, is_fresh=True)
        for name, state in self._active.items():
            is_asleep = name in statuses and statuses[name].is_asleep and self._is_asleep(name)
            state.asleep_since = min(state.asleep_since, now) if is_asleep else math.inf
        return commands

    def _scale(
        self, statuses: Mapping[str, FunctionStatus], now: float, *, is_fresh: bool
    ) -> list[Command]:
        floors = self._floors.combine(
            self.adopted.floors(now),
            self.awake.floors(self._unix),
            self._cpu.floors(self._autoscaler.expected_replicas, now),
        )
        commands = self._autoscaler.on_status(statuses, now, floors)
        for command in commands:
            if isinstance(command, SetReplicas):  # a floor may wake an inactive service
                self._activate(command.name)
        return self.adopted.filter(commands, now, is_fresh=is_fresh)

    def _activate(self, name: str) -> None:
        if (state := self._functions.get(name)) is not None:
            state.asleep_since = math.inf
            self._active[name] = state

    def _is_asleep(self, name: str) -> bool:
        """Whether the function has no replicas, and no decision about it depends on the time."""
        state = self._functions[name]
        function = state.function
        if (
            function.running
            or function.updating
            or function.has("exiting")
            or state.logged_problems
        ):
            return False
        if self.rollouts.is_in_progress(name) or function.old_replicas:
            return False
        has_canary = CANARY_LABEL in function.labels or canary_of(name) in self._functions
        return not has_canary and self._autoscaler.is_asleep(name)

    def on_demand(self, functions: Mapping[str, Mapping[str, Any]], now: float) -> list[Command]:
        """Process the metrics of functions whose calls are queued for lack of replicas."""
        for name in functions:
            self._activate(name)
        return self._scale(functions_from_json(functions), now, is_fresh=False)

    def on_scaled(self, name: str, replicas: int, now: float) -> None:
        self._autoscaler.on_scaled(name, replicas, now)

    def on_scale_failed(self, name: str, reason: str, now: float) -> None:
        """Record a failed scaling operation. It is logged later, if the function still exists."""
        self._autoscaler.on_scale_failed(name, reason, now)

    def snapshot(self, now: float, unix: float, pending: Sequence[DeployedFunction] = ()) -> bytes:
        """Return the body of a SNAPSHOT message. `unix` is wall-clock time.

        It lists only the active functions if the router has confirmed the previous snapshot, and
        has all functions and keys. `pending` functions are being deployed. Their calls queue until
        the first replica is ready.
        """
        base = self._catalogue_version
        self._catalogue_version = None
        retained = self._key_grace_period.update(self.keys, self._listing.functions, now)
        has_new_keys = self.keys != self._sent_keys or unix >= self._key_expiry
        if base is None or pending or has_new_keys or now >= self._resync_at:
            body = self._full_snapshot(now, unix, pending, retained)
        else:
            body = {"base": base, "changes": self._active_entries(now, unix)}
            self._deactivate_sleeping(now)
        conditions = [*self.conditions]
        if self.jobs_problem is not None:
            conditions.append(
                Condition("bad", "jobs", self.jobs_problem.message, self.jobs_problem.hint)
            )
        body["conditions"] = [condition.to_json() for condition in conditions]
        if self.traefiks:
            body["traefiks"] = [traefik._asdict() for traefik in self.traefiks]
        return json.dumps(body).encode()

    def on_snapshot_confirmed(self, status: Mapping[str, Any]) -> None:
        """Record that the router has the last snapshot."""
        self._catalogue_version = status["catalogue_version"]

    def _full_snapshot(
        self,
        now: float,
        unix: float,
        pending: Sequence[DeployedFunction],
        retained: Sequence[RetainedKey],
    ) -> dict[str, Any]:
        self._active = dict(self._functions)
        pending_entries = {
            function.name: {**_snapshot_entry(function), "wanted": function.wanted}
            for function in pending
        }
        # Outside of its environment, a draining function's calls would reach production.
        labels = {each.key.name: each.labels for each in retained}
        labels |= {name: state.function.labels for name, state in self._functions.items()}
        all_environments = environments({each.name: each.labels for each in pending} | labels)
        canaries = _canaries(labels, Environments(all_environments))
        keys = [_with_canary_of(key, canaries) for key in self.keys]
        keys += [
            _with_canary_of(each.key, canaries) if is_canary(each.labels) else each.key
            for each in retained
        ]
        valid_keys = [
            self._key_grace_period.restricted(key, now)
            for key in with_environment_names(keys, all_environments)
            if not key.is_expired(unix)
        ]
        self._sent_keys = self.keys
        self._key_expiry = min((key.expires for key in valid_keys if key.expires), default=math.inf)
        # Only another full snapshot can withdraw pending functions and retained keys.
        is_temporary = pending or retained
        self._resync_at = now if is_temporary else now + RESYNC_INTERVAL_S
        return {
            "functions": pending_entries | self._active_entries(now, unix),
            "keys": [key.to_json() for key in valid_keys],
            "environments": [environment.to_json() for environment in all_environments],
            "nat_networks": self.nat_networks,
        }

    def _active_entries(self, now: float, unix: float) -> dict[str, dict[str, Any]]:
        return {
            name: {
                **_snapshot_entry(state.function, gets_share=self._gets_share(name)),
                "wanted": self._autoscaler.desired_replicas(name),
                "conditions": [condition.to_json() for condition in self._causes(name)],
                "hint": state.access_hint or state.regression_hint or self._autoscaler.hint(name),
                **_rollout_entry(self.rollouts.records(name)),
                "scaling": self._scaling_report(name, now, unix),
                **self._cpu.snapshot_fields(state.function, state.status),
                **self.adopted.snapshot_fields(name),
            }
            for name, state in self._active.items()
        }

    def _scaling_report(self, name: str, now: float, unix: float) -> dict[str, Any] | None:
        report = self._autoscaler.report(name, now, unix)
        if report and "sleep_waits_for" in report:
            report["sleep_problem"] = self.adopted.problem(name)
        return report and report | self.awake.report(name, unix)

    def _causes(self, name: str) -> Sequence[Condition]:
        state = self._functions[name]
        own = state.function.conditions
        if name in self.adopted:
            own = (*self.adopted.conditions(name), *(each for each in own if each.kind != "wake"))
        return (*own, *state.last_start, *causes("scaling", self._autoscaler.problem(name)))

    def _gets_share(self, name: str) -> bool:
        return not self.rollouts.has_rejected_canary(function_of_canary(name))

    def _deactivate_sleeping(self, now: float) -> None:
        # A new dictionary, because iterating takes as long after deletions as before.
        active = self._active.items()
        self._active = {
            name: state for name, state in active if now < state.asleep_since + INACTIVE_AFTER_S
        }
        self._autoscaler.restrict_to(self._active)

    def on_repaired(self, name: str) -> list[Command]:
        """Record that the backend started missing replicas. Logged once per function."""
        state = self._functions[name]
        if state.was_repaired:
            return []
        state.was_repaired = True
        return [
            LogMessage(
                f"{name}: started replicas that had exited for good; its restart policy should be "
                "`any`, without a limit of attempts",
                name,
            )
        ]

    def on_repair_failed(self, name: str, reason: str) -> list[Command]:
        text = f"its replicas can't be started: {reason}"
        logged = self._functions[name].logged_problems
        if text in logged:
            return []
        logged.add(text)
        return [LogMessage(f"{name}: {text}", name)]

    def _check_router_epoch(self, epoch: str, now: float) -> list[Command]:
        previous_epoch = self._epoch
        self._epoch = epoch or self._epoch
        if previous_epoch and epoch and epoch != previous_epoch:
            self._autoscaler.on_new_router(now)
            self._key_grace_period.on_new_router(now)
            self._resync_at = 0.0
            return [LogMessage(f"the router has restarted (epoch {epoch})")]
        return []


@dataclass(slots=True)
class _RepairBackoff:
    """Schedules the repair attempts for one function, with exponential backoff."""

    #: Since when the replica count has been wrong. None if it is correct.
    _drift_since: float | None = None
    _too_many: bool = False
    #: The time of the last attempt.
    _last_attempt_at: float | None = None
    #: How many replicas were missing or surplus at the last attempt.
    _last_drift: int = 0
    #: Seconds between the last attempt and the next.
    _delay: float = REPAIR_DELAY_S

    def is_due(self, function: DeployedFunction, now: float) -> bool:
        """Return whether to repair the function now. If so, an attempt is recorded."""
        drift = abs(function.wanted - function.running)
        too_many = function.running > function.wanted
        # During a rolling update, old and new replicas run at the same time.
        if not drift or (too_many and function.updating):
            self._drift_since = self._last_attempt_at = None
            return False
        if self._drift_since is None or too_many != self._too_many:
            self._drift_since = now
            self._last_attempt_at = None
            self._too_many = too_many
        if now - self._drift_since < REPAIR_GRACE_S:
            return False
        helped = self._last_attempt_at is None or drift < self._last_drift
        if self._last_attempt_at is not None and now < self._last_attempt_at + (
            REPAIR_DELAY_S if helped else self._delay
        ):
            return False
        self._delay = REPAIR_DELAY_S if helped else min(self._delay * 2, MAX_REPAIR_DELAY_S)
        self._last_attempt_at = now
        self._last_drift = drift
        return True


@dataclass(slots=True)
class _FunctionState:
    """The planner's state for one function."""

    function: DeployedFunction
    #: The latest status from the router.
    status: FunctionStatus = field(default_factory=FunctionStatus)
    repair: _RepairBackoff = field(default_factory=_RepairBackoff)
    was_repaired: bool = False
    #: The problems that have already been logged.
    logged_problems: set[str] = field(default_factory=set)
    #: When the function last had a problem.
    last_problem_at: float = 0.0
    #: Why no replica could start. Cleared once a replica runs.
    start_error: str = ""
    regression: Regression = field(default_factory=Regression)
    #: Since when the function has been asleep and unchanged. Infinite if it isn't asleep.
    asleep_since: float = math.inf

    def observe(self, function: DeployedFunction, *, skip_replicas: bool) -> list[Command]:
        """Record an observation and log the changes. `skip_replicas` omits the replica count."""
        previous = self.function
        self.function = function
        if function.running or function.has("volume") or function.image != previous.image:
            self.start_error = ""
        elif function.wanted and not function.adopted:  # an adopted service has it in its record
            self.start_error = message_of(function.conditions, *SHORTAGES)
        changes = []
        spec = function.spec
        if (spec.scale, function.pinned) != (previous.spec.scale, previous.pinned):
            changes.append(_describe_scaling(function))
        if spec.calls != previous.spec.calls:
            changes.append(str(spec.calls))
        if function.wanted != previous.wanted and not skip_replicas:
            changes.append(f"{_describe_replicas(function)} (were {previous.wanted})")
        if function.image != previous.image:
            changes.append(f"its image is {function.image}")
        if function.routed and not previous.routed:
            changes.append("its replicas can join the router now")
        return [LogMessage(f"{function.name}: {change}", function.name) for change in changes]

    def log_problems(self, reported: Iterable[str], now: float) -> list[Command]:
        """Log new problems, and log once when all problems are resolved."""
        function, status = self.function, self.status
        problems = [*filter(None, reported)]
        if not function.routed:
            problems.append("its replicas can't join the router: they lack its key or its network")
        if status.failing:
            problems.append(f"its handler can't be loaded: {status.failing}")
        if status.crash_loop:
            problems.append(f"crash loop: the process {status.crash_loop.how}")
        if problems:
            self.last_problem_at = now
        elif self.logged_problems and now - self.last_problem_at >= RESOLVED_AFTER_S:
            self.logged_problems.clear()
            return [LogMessage(f"{function.name}: all problems are resolved", function.name)]
        new_problems = [problem for problem in problems if problem not in self.logged_problems]
        self.logged_problems.update(new_problems)
        return [
            LogMessage(f"{function.name}: {problem}", function.name) for problem in new_problems
        ]

    def track_errors(self, status: FunctionStatus) -> None:
        version = f"{self.function.image} {self.function.version}"
        self.regression.update(version, status.calls, status.faults)

    @property
    def last_start(self) -> tuple[Condition, ...]:
        """The failure of its last start, which persists after scaling to zero."""
        if self.function.wanted or not self.start_error:
            return ()
        return causes("last_start", f"its last replica couldn't start: {self.start_error}")

    @property
    def access_hint(self) -> str:
        """Describe what the version allows but doesn't get yet, if anything."""
        function = self.function
        if is_canary(function.labels) or not (
            function.access_limits or access.LABEL in function.labels
        ):
            return ""
        own = Access.from_labels(function.labels)
        if not (withheld := own.beyond(Access.of(function.http))):
            return ""
        options = options_of(withheld)
        if OtherVersions.from_labels(function.labels).upcoming is not None:
            return f"a deploy has turned off {options}. If it didn't finish, deploy again"
        if not (function.stack or function.old_replicas):
            return f"its canary has turned off {options}"
        return f"it gets {options} once its new replicas have replaced the old ones"

    @property
    def regression_hint(self) -> str:
        """Describe a regression of the new version, if any."""
        if not (problem := self.regression.problem):
            return ""
        stack = self.function.stack
        name = self.function.name
        remedy = f"deploy the stack {stack} as it was" if stack else f"`funker rollback {name}`"
        return f"{problem}. To roll back: {remedy}"


def _rollout_entry(records: Sequence[RolloutRecord]) -> dict[str, Any]:
    entry = {"rolled_back": ""}
    if rollback := next((record for record in records if record.outcome == "rolled_back"), None):
        # A stack's versions have no numbers.
        rollback_id = str(rollback.version or rollback.started)
        entry = {"rolled_back": rollback.summary, "rollback_id": rollback_id}
    return {**entry, "rollout": records[0].to_status()} if records else entry


def _canaries(labels: Mapping[str, Mapping[str, str]], index: Environments) -> dict[str, str]:
    """Return the function of each canary, unless that function is in another environment."""
    functions = {name: function_of_canary(name) for name, own in labels.items() if is_canary(own)}
    return {
        canary: function
        for canary, function in functions.items()
        if function not in labels or index.of(function) is index.of(canary)
    }


def _with_canary_of(key: Key, canaries: Mapping[str, str]) -> Key:
    is_canary_key = key.name in canaries and key.is_function_key
    return key._replace(canary_of=canaries[key.name]) if is_canary_key else key


def _snapshot_entry(function: DeployedFunction, *, gets_share: bool = True) -> dict[str, Any]:
    limit = function.spec.max_body
    weight = weight_of(function.labels) if gets_share else 0.0
    scale = function.spec.scale
    is_blocked = function.pinned or message_of(function.conditions, *OBSTACLES)
    wakes = weight and scale is not None and not is_blocked
    return {
        "names": list(function.names),
        "running": function.running,
        "image": function.image,
        "digest": function.digest,
        "created": function.created,
        "version": version_number_of(function.labels),
        "updating": function.updating,
        "routed": function.routed,
        **(
            {"nodes_without_data": function.nodes_without_data}
            if function.nodes_without_data
            else {}
        ),
        "sleeps": scale is not None and not scale.min and not function.pinned,
        "timeout_s": float(function.spec.timeout),
        "http": _http_entry(function),
        "triggers": function.spec.triggers.model_dump(mode="json", exclude_defaults=True),
        "calls": function.spec.calls.model_dump(exclude={"record"})
        | ({"record": True} if function.records_payloads else {})
        | ({"max_body": limit} if limit else {})
        | ({"share": weight} if weight else {})
        | ({"wakes": True} if wakes else {}),
    }


def _http_entry(function: DeployedFunction) -> dict[str, Any]:
    http = function.http.to_json()
    is_outside_gateway = function.adopted and not http  # the empty entry says so
    if is_outside_gateway or temporary_owner(function.labels):
        return http
    return http | {HIDE_ERRORS: True}


def _describe_scaling(function: DeployedFunction) -> str:
    policy = function.spec.scale
    if policy is None:
        return "it has a fixed number of replicas"
    if function.pinned:
        return f"it is pinned at {function.wanted}"
    cpu = f" and a CPU target of {policy.cpu}" if policy.cpu else ""
    idle = f", to zero after {policy.idle:g} s" if not policy.min else ""
    return (
        f"it is scaled automatically, from {policy.min} to {policy.max}{idle}, with a headroom of "
        f"{policy.headroom:g}{cpu}"
    )


def _describe_replicas(function: DeployedFunction) -> str:
    return f"{function.wanted} replica{'' if function.wanted == 1 else 's'} wanted"


def _describe_names(names: Sequence[str]) -> str:
    if not names:
        return "no functions"
    number = f"{len(names)} function{'' if len(names) == 1 else 's'}"
    more = ", ..." if len(names) > _MAX_LOGGED_NAMES else ""
    return f"{number}: {', '.join(names[:_MAX_LOGGED_NAMES])}{more}"
