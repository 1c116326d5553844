"""`funker sleep`: let a function or an adopted service sleep without waiting for its idle time."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import exit_codes, options, output
from funker.cli.exit_codes import UsageError
from funker.cli.session import backend_of
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.backends.interfaces.connections import Controller
    from funker.backends.interfaces.function_reader import FunctionReader
    from funker.backends.models import DeployedFunction

MAX_TIMEOUT_S = 3600.0
#: Seconds for which a reported problem may keep the service awake before the command gives up. Its
#: owner may have just corrected it.
GIVE_UP_AFTER_S = 10.0
_POLL_INTERVAL_S = 0.2


class SleepFailed(FunkerError):
    """Raised when a service has stayed awake."""

    exit_code = exit_codes.FUNCTION_FAILED


def sleep(
    ctx: typer.Context,
    name: options.Service,
    timeout: Annotated[
        str, typer.Option(metavar="DURATION", help="How long to wait until it is asleep.")
    ] = "2m",
) -> None:
    """Let a function or an adopted service sleep now.

    Only the idle time is skipped. If anything else keeps the service awake, such as a request or
    data in its container, the command fails with that reason. The next request wakes it as usual.
    """
    from funker.backends.adopted_names import find_any
    from funker.deploy.database_guard import require_saved
    from funker.spec.parse.values import parse_positive_duration

    timeout_s = parse_positive_duration(timeout, field="timeout")
    if timeout_s > MAX_TIMEOUT_S:
        raise UsageError(f"--timeout {timeout} is more than an hour", hint="Write it like `5m`.")
    backend = backend_of(ctx)
    name = find_any(backend, name).name
    with backend.controller() as controller:
        controller.query("status")  # without a controller, nothing would wake it
        function = find_any(backend, name)
        _require_may_sleep(function, held_until=backend.held_until(name))
        require_saved(backend, function.spec, "sleep")
        deadline = time.monotonic() + timeout_s
        try:
            # It ends by itself if this command is killed.
            backend.request_sleep(name, time.time() + timeout_s)
            _wait_until_asleep(backend, controller, name, deadline)
        finally:
            backend.request_sleep(name, 0)
    output.data(f"{name}\n")
    output.note(f"{name} is asleep")


def _require_may_sleep(function: DeployedFunction, *, held_until: float) -> None:
    """Raise `UsageError` if its settings or a hold keep it awake."""
    from funker.spec.policies.awake_hours import is_within

    name = function.name
    policy = function.spec.scale
    adoption = function.adopted and function.adopted.settings
    hours = function.spec.awake_hours
    hint = f"See `funker inspect {name}`."
    if function.pinned:
        reason = "its number of replicas is pinned"
    elif policy is None and not function.wanted:
        reason, hint = "it is stopped", f"Start it with `funker scale {name}=1`."
    elif adoption and adoption.obstacles and not adoption.may_sleep:
        reason, fix = adoption.obstacles[0]
        hint = f"{fix}." if fix else hint
    elif policy is None or policy.min or not function.routed:
        reason = "it doesn't scale to zero"
        hint = "Deploy it with `--min 0`, or with the label funker.scale.min=0."
    elif held_until > time.time():
        reason = "`funker wake` keeps it awake"
        hint = f"End that with `funker wake {name} --for 0`."
    elif hours and is_within(hours, time.time()):
        reason = f"its awake hours are {hours}"
    else:
        return
    raise UsageError(f"{name} can't sleep: {reason}", hint=hint)


def _wait_until_asleep(
    backend: FunctionReader, controller: Controller, name: str, deadline: float
) -> None:
    """Raises `SleepFailed`. `deadline` is on the monotonic clock."""
    from funker.backends.adopted_names import find_any
    from funker.protocol.status import FunctionStatus, RouterStatus

    give_up_at = deadline
    shown = ""
    with output.progress() as show:
        while time.monotonic() < give_up_at:
            functions = RouterStatus.from_json(controller.query("status")).functions
            status = functions.get(name, FunctionStatus())
            # The router's count may be seconds old.
            if status.wanted == 0 and not (status.replicas or find_any(backend, name).wanted):
                return
            scaling = status.scaling or {}
            if (obstacle := scaling.get("sleep_waits_for")) is not None:
                problem = obstacle and scaling.get("sleep_problem")
                soon = min(give_up_at, time.monotonic() + GIVE_UP_AFTER_S)
                give_up_at = soon if problem else deadline
                if (reason := problem or obstacle or "its replicas have yet to stop") != shown:
                    shown = reason
                    show(f"waiting for {name}: {reason}")
            time.sleep(_POLL_INTERVAL_S)
    if shown:
        raise SleepFailed(f"{name} isn't asleep: {shown}", hint=f"See `funker inspect {name}`.")
    raise SleepFailed(
        f"{name} isn't asleep: the reconciler hasn't confirmed the request in time",
        hint="Run `funker up` to update the controller, and check this machine's clock.",
    )
