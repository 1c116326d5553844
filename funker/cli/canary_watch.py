"""Shows the metrics of canaries until the controller promotes them or rolls them back."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from funker.cli import exit_codes, output
from funker.cli.output import milliseconds
from funker.names.canaries import canary_of
from funker.protocol.errors import FunkerError
from funker.protocol.status import FunctionStatus, RouterStatus

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.backends.models import DeployedFunction

_POLL_INTERVAL_S = 1.0
#: Seconds for which the controller may be unreachable before the command fails. Failover after a
#: lost node takes 40 s. The controller's decision doesn't depend on this command.
_CONTROLLER_TIMEOUT_S = 90.0


def watch_canaries(backend: Backend, previous_versions: Mapping[str, int], weight: float) -> int:
    """Show the metrics of both versions until each canary is promoted or rolled back.

    `previous_versions` maps each function to its version before the deploy, and `weight` is the
    canary's fraction of the calls. Return the exit code.
    """
    from funker.spec.canary import CANARY_TIMEOUT_S, PROMOTION_CALLS

    last_lines = dict.fromkeys(previous_versions, "")
    code = exit_codes.OK
    last_seen = time.monotonic()
    output.note(
        f"{weight:.0%} of the calls go to the new version. The controller decides after "
        f"{PROMOTION_CALLS} calls or {CANARY_TIMEOUT_S / 60:.0f} "
        "minutes, or earlier if it fails more often. "
        "Ctrl-C stops only this command"
    )
    try:
        with output.progress() as show:
            while last_lines:
                try:
                    deployed = backend.deployed()
                    with backend.controller() as controller:
                        statuses = RouterStatus.from_json(controller.query("status")).functions
                except FunkerError:
                    if time.monotonic() > last_seen + _CONTROLLER_TIMEOUT_S:
                        raise
                    time.sleep(_POLL_INTERVAL_S)
                    continue
                last_seen = time.monotonic()
                for name, last_line in [*last_lines.items()]:
                    if canary_of(name) not in deployed:
                        del last_lines[name]
                        code = _report_decision(backend, name, previous_versions[name]) or code
                        continue
                    new = _format_metrics(statuses, canary_of(name))
                    old = _format_metrics(statuses, name)
                    line = f"{name}: new version {new}; current version {old}"
                    if line != last_line:
                        show(line)
                        last_lines[name] = line
                time.sleep(_POLL_INTERVAL_S)
    except KeyboardInterrupt:
        names = " ".join(map(canary_of, last_lines))
        output.note(f"the canary keeps running; `funker rm {names}` removes the new version")
        return exit_codes.INTERRUPTED
    return code


def canaries_of(names: Sequence[str], functions: Sequence[DeployedFunction]) -> list[str]:
    """Return the names of the deployed canaries of the named functions."""
    from funker.spec.canary import LABEL

    canary_names = {canary_of(name) for name in names}
    return [
        function.name
        for function in functions
        if function.name in canary_names and LABEL in function.labels
    ]


def _report_decision(backend: Backend, name: str, previous_version: int) -> int:
    """Print the controller's decision. Return the exit code."""
    newest = next(iter(backend.versions(name)), None)
    if newest is None or newest.number == previous_version:
        output.note(f"{name}: the new version was removed")
        return exit_codes.FUNCTION_FAILED
    if newest.gives_up:
        output.note(f"{name}: {newest.about.message}")
        return exit_codes.FUNCTION_FAILED
    output.note(f"{name}: all calls go to the new version; {newest.about.message}")
    return exit_codes.OK


def _format_metrics(functions: dict[str, FunctionStatus], name: str) -> str:
    status = functions.get(name, FunctionStatus())
    recent = status.recent
    median = milliseconds(None if recent.median_s is None else recent.median_s * 1000)
    return f"{recent.calls} calls, {recent.errors} failed, p50 {median}"
