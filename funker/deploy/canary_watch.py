"""Reports the metrics of canaries until the controller promotes them or rolls them back."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from funker.backends.errors import DeployFailed
from funker.backends.interfaces.combined import ReplayBackend, RolloutBackend
from funker.backends.propagation import router_status
from funker.deploy.replacement import StartedCanary
from funker.deploy.replay_check import check_replays
from funker.names.canaries import canary_of
from funker.progress_log import report_note, report_progress, report_warning
from funker.protocol.errors import FunkerError
from funker.protocol.status import FunctionStatus
from funker.spec import FunctionSpec
from funker.spec.canary import CANARY_TIMEOUT_S, PROMOTION_CALLS
from funker.spec.rollout import canary_id

_POLL_INTERVAL_S = 1.0
#: Seconds for which the controller may be unreachable before the command fails. Failover after a
#: lost node takes 40 s. The controller's decision doesn't depend on this command.
_CONTROLLER_TIMEOUT_S = 90.0
_PROMOTED = "all calls go to the new version"
_REMOVED = "the new version was removed"


def watch_canaries(
    backend: RolloutBackend, canaries: Mapping[str, StartedCanary], weight: float
) -> Iterator[DeployFailed]:
    """Report the metrics of both versions, and yield an error for each canary that is aborted.

    `canaries` are by the name of their function, and `weight` is their fraction of the calls.
    """
    if not canaries:
        return
    specs = backend.deployed()  # while the canaries still exist
    last_lines = dict.fromkeys(canaries, "")
    last_seen = time.monotonic()
    report_note(
        f"{weight:.0%} of the calls go to the new version. The controller decides after "
        f"{PROMOTION_CALLS} calls or {CANARY_TIMEOUT_S / 60:.0f} "
        "minutes, or earlier if it fails more often. "
        "Ctrl-C stops only this command"
    )
    try:
        while last_lines:
            try:
                endings = _endings(backend, {name: canaries[name] for name in last_lines})
                statuses = router_status(backend).functions
            except FunkerError:
                if time.monotonic() > last_seen + _CONTROLLER_TIMEOUT_S:
                    raise
                time.sleep(_POLL_INTERVAL_S)
                continue
            last_seen = time.monotonic()
            for name, last_line in [*last_lines.items()]:
                if ending := endings[name]:
                    del last_lines[name]
                    if ending.is_promoted:
                        report_note(f"{name}: {ending.text}")
                    else:
                        yield DeployFailed(f"{name}: {ending.text}")
                        for warning in stranded_jobs(backend, name, specs):
                            report_warning(warning)
                    continue
                line = _progress_line(name, canaries[name], statuses)
                if line and line != last_line:
                    report_progress(line)
                    last_lines[name] = line
            time.sleep(_POLL_INTERVAL_S)
    except KeyboardInterrupt:
        names = " ".join(map(canary_of, last_lines))
        report_note(f"the canary keeps running; `funker rm {names}` removes the new version")
        raise


def stranded_jobs(
    backend: ReplayBackend, name: str, specs: Mapping[str, FunctionSpec]
) -> list[str]:
    """Describe the jobs that can't go on without the function's canary, which is in `specs`."""
    if (spec := specs.get(name)) is None:
        return []
    return [*check_replays(backend, spec, specs.get(canary_of(name))).problems]


class _Ending(NamedTuple):
    text: str
    is_promoted: bool = False


def _endings(
    backend: RolloutBackend, canaries: Mapping[str, StartedCanary]
) -> dict[str, _Ending | None]:
    # Read before the records, because a decision is stored before its canary is removed.
    running = {canary_id(spec.labels) for spec in backend.deployed().values()}
    return {
        name: _ending(backend, name, canary, is_running=canary.id in running)
        for name, canary in canaries.items()
    }


def _ending(
    backend: RolloutBackend, name: str, canary: StartedCanary, *, is_running: bool
) -> _Ending | None:
    """Return how a canary has ended, or None if it hasn't."""
    record = next((each for each in backend.rollouts(name) if each.id == canary.id), None)
    if record is None:
        return None if is_running else _Ending(_REMOVED)
    if is_running or (record.has_step and not record.outcome):
        return None
    if record.outcome == "promoted":
        return _Ending(f"{_PROMOTED}; promoted: {record.reason}", is_promoted=True)
    if record.outcome == "aborted":
        return _Ending(record.reason if record.decided_by else f"canary aborted: {record.reason}")
    return _Ending(f"{_REMOVED}: {record.reason}" if record.decided else _REMOVED)


def _progress_line(name: str, canary: StartedCanary, statuses: dict[str, FunctionStatus]) -> str:
    """Return "" during the promotion, which resets the counts of the current version."""
    if (statuses.get(name, FunctionStatus()).version or 0) > canary.previous_version:
        return ""
    new, old = _format_metrics(statuses, canary_of(name)), _format_metrics(statuses, name)
    return f"{name}: new version {new}; current version {old}"


def _format_metrics(functions: dict[str, FunctionStatus], name: str) -> str:
    status = functions.get(name, FunctionStatus())
    recent = status.recent
    median = "-" if recent.median_s is None else f"{recent.median_s * 1000:.0f}ms"
    refused = f", {recent.client_errors} got a 4xx status" if recent.client_errors else ""
    abandoned = f", {recent.abandoned} got no response" if recent.abandoned else ""
    failed = recent.errors + recent.step_failures
    return f"{recent.calls} calls, {failed} failed{refused}{abandoned}, p50 {median}"
