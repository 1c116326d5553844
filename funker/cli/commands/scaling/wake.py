"""`funker wake`: keep a function or an adopted service awake for some time."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import exit_codes, options, output
from funker.cli.exit_codes import UsageError
from funker.cli.session import backend_of
from funker.protocol.conditions import summary
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.backends.interfaces.connections import Controller
    from funker.backends.interfaces.function_reader import FunctionReader
    from funker.backends.models import DeployedFunction

#: The longest hold, and the longest wait. Messages give the end of a hold without its date.
MAX_DURATION_S = 86_400.0
#: Seconds until the command gives up, by kind of `wake_progress.Pending`. Both outlast a restart:
#: of the reconciler, or of a replica that has failed before.
GIVE_UP_AFTER_S = {"unconfirmed": 30.0, "failing": 15.0}
#: The reconciler usually confirms a hold within this time, so the wait isn't reported before.
_USUAL_CONFIRMATION_S = 2.0
_POLL_INTERVAL_S = 0.2


class WakeFailed(FunkerError):
    """Raised when a service hasn't become ready."""

    exit_code = exit_codes.FUNCTION_FAILED


def wake(
    ctx: typer.Context,
    name: options.Service,
    duration: Annotated[
        str,
        typer.Option(
            "--for",
            metavar="DURATION",
            help="How long it stays awake once it is ready, up to 24h. 0 ends an earlier hold.",
        ),
    ] = "1h",
    timeout: Annotated[
        str, typer.Option(metavar="DURATION", help="How long to wait until it is ready.")
    ] = "5m",
) -> None:
    """Wake a function or an adopted service, and keep it awake.

    The command returns once the service is ready, so a database dump can follow. The hold ends by
    itself, and never shortens an earlier one. The usual idle time begins then.
    """
    from funker.backends.adopted_names import find_any
    from funker.spec.parse.values import parse_duration, parse_positive_duration

    duration_s = parse_duration(duration, field="for")
    timeout_s = parse_positive_duration(timeout, field="timeout")
    if duration_s > MAX_DURATION_S:
        hint = "For longer, raise its minimum: `--min 1`, or the label funker.scale.min."
        raise UsageError(f"--for {duration} is more than 24 hours", hint=hint)
    if timeout_s > MAX_DURATION_S:
        raise UsageError(f"--timeout {timeout} is more than 24 hours", hint="Write it like `10m`.")
    backend = backend_of(ctx)
    name = find_any(backend, name).name
    previous = backend.held_until(name)
    if not duration_s:
        backend.hold_awake(name, 0)
        output.data(f"{name}\n")
        output.note(f"{name} is no longer held awake" if previous else f"{name} had no hold")
        return
    with output.progress():
        backend.operations.wait_while_stopped("wake-up", name)
    _require_wakeable(find_any(backend, name))
    with backend.controller() as controller:
        try:
            # Long enough for the slowest start. It ends by itself if this command is killed.
            backend.hold_awake(name, max(previous, time.time() + timeout_s + duration_s))
            _wait_until_ready(backend, controller, name, timeout_s)
        except BaseException:
            backend.hold_awake(name, previous)
            raise
    until = max(previous, time.time() + duration_s)
    backend.hold_awake(name, until)
    output.data(f"{name}\n")
    output.note(f"{name} is ready, and stays awake until {_local_time(until)}")


def _require_wakeable(function: DeployedFunction) -> None:
    """Raise `UsageError` if it has no replicas, and the autoscaler doesn't set their number."""
    is_autoscaled = function.spec.scale is not None and not function.pinned and function.routed
    if function.wanted or is_autoscaled or (function.adopted and function.adopted.count_to_restore):
        return
    name = function.name
    hint = f"Start it with `funker scale {name}=1`."
    reason = (
        "it is pinned at 0 replicas" if function.pinned else "it is stopped, and not autoscaled"
    )
    raise UsageError(f"{name} can't be woken: {reason}", hint=hint)


def _wait_until_ready(
    backend: FunctionReader, controller: Controller, name: str, timeout_s: float
) -> None:
    """Raises `WakeFailed`, or `BackendError` if the reconciler doesn't confirm the hold."""
    from funker.backends.adopted_names import find_any
    from funker.backends.errors import BackendError
    from funker.cli.wake_progress import Pending, pending
    from funker.protocol.status import RouterStatus

    deadline = time.monotonic() + timeout_s
    give_up_at = deadline
    quiet_until = time.monotonic() + _USUAL_CONFIRMATION_S
    last: Pending | None = None
    shown: Pending | None = None
    with output.progress() as show:
        while True:
            current = pending(name, RouterStatus.from_json(controller.query("status")).functions)
            if current is None:
                function = find_any(backend, name)  # the router's counts may be seconds old
                if function.wanted and function.running:
                    return
                current = Pending("starting", summary(function.conditions) or "it is starting")
            now = time.monotonic()
            if last is None or current.kind != last.kind:
                give_up_at = min(deadline, now + GIVE_UP_AFTER_S.get(current.kind, timeout_s))
            if current != shown and (current.kind != "unconfirmed" or now >= quiet_until):
                shown = current
                show(f"waiting for {name}: {current.reason}")
            last = current
            if now >= give_up_at:
                break
            time.sleep(_POLL_INTERVAL_S)
    message = f"{name} isn't ready: {current.reason}"
    if current.kind == "unconfirmed":
        hint = "Run `funker up` to start or update the controller, and check this machine's clock."
        raise BackendError(message, hint=hint)
    raise WakeFailed(message, hint=f"See `funker logs {name}` and `funker inspect {name}`.")


def _local_time(unix: float) -> str:
    return f"{datetime.fromtimestamp(unix, UTC).astimezone():%H:%M}"
