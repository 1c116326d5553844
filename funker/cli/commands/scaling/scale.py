"""`funker scale` and `funker restart`: change a function's replicas, but not its version."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.canaries import canaries_of
from funker.cli.exit_codes import UsageError
from funker.cli.session import Session, backend_of
from funker.protocol.defaults import CATALOGUE_OVERDUE_S
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.backends.interfaces.connections import Connector
    from funker.backends.models import DeployedFunction

_USAGE = "Usage: funker scale NAME=N [NAME=auto]..."
#: The value that resumes autoscaling, in place of a number.
_AUTO = "auto"


def scale(
    ctx: typer.Context,
    words: Annotated[
        list[str],
        options.function_argument(
            "A function or adopted service, and its number of replicas. NAME=auto resumes "
            "autoscaling.",
            metavar="NAME=N",
            with_adopted=True,
        ),
    ],
) -> None:
    """Set the number of replicas and wait until they are running.

    An autoscaled function stays at this number until `funker scale NAME=auto` or its next deploy.
    `funker scale NAME N` is the same as `funker scale NAME=N`.

    For an adopted service, the number is your `replicas`, as with `docker service scale`. At 0, the
    service is stopped, and no request wakes it.
    """
    from funker.backends.adopted_names import find_any
    from funker.backends.errors import BackendError, NoPolicy
    from funker.deploy.database_guard import require_saved

    requested = parse_counts(words)
    backend = backend_of(ctx)
    # Resolve all names before changing anything.
    targets = [(find_any(backend, name), count) for name, count in requested]
    for function, count in targets:
        if function.adopted:
            if count and not function.wanted and (obstacle := function.adopted.wake_obstacle):
                raise BackendError(f"{function.name} can't start: {obstacle}")
        elif count is None and function.spec.scale is None:
            raise NoPolicy(function.name, stack=function.stack)
        elif count is not None and count < function.wanted:
            require_saved(backend, function.spec, "scaling down")
    for function, count in targets:
        with output.progress():
            if function.adopted:
                backend.scale_adopted(function.name, count)
            elif count is None:
                backend.unpin(function.name)
            else:
                backend.scale(function.name, count)
        output.data(f"{function.name}\n")
        output.note(_summary(function, count))
    if stopped := [function.name for function, count in targets if count == 0]:
        for canary in canaries_of(stopped, backend.functions()):
            output.warn(f"{canary} still gets calls; `funker rm {canary}` removes it")
    if any(count is None for _, count in targets):
        _warn_unless_autoscaler_runs(backend)


def _warn_unless_autoscaler_runs(backend: Connector) -> None:
    from funker.backends import propagation

    try:
        if propagation.router_status(backend).report_age_s > CATALOGUE_OVERDUE_S:
            raise propagation.ReconcilerDown
    except FunkerError as error:
        output.warn(f"autoscaling may not work until `funker up`: {error.message}")


def restart(
    ctx: typer.Context,
    names: options.Functions,
    key: Annotated[
        str | None,
        typer.Option(
            "--key",
            metavar="FILE",
            help="Restart with this key for funker.fleet, instead of access to the Docker engine.",
        ),
    ] = None,
    url_check: options.UrlCheck = True,
) -> None:
    """Replace the replicas of functions, without downtime.

    A new replica has to start and stay up before any old one stops. Otherwise the old replicas keep
    serving, and the command fails.
    """
    from funker.deploy.database_guard import require_saved

    session: Session = ctx.obj
    if key:
        _restart_by_key(key, names, session, url_check=url_check)
        return
    backend = session.backend()
    # Resolve all names before changing anything.
    functions = [backend.find(name) for name in names]
    for function in functions:
        require_saved(backend, function.spec, "a restart")
    for name in dict.fromkeys(function.name for function in functions):
        with output.progress():
            replicas = backend.restart(name, url_check=url_check)
        _report_restart(name, replicas)


def _restart_by_key(key: str, names: list[str], session: Session, *, url_check: bool) -> None:
    from funker.admin import fleet_api
    from funker.cli.fleet_client import FleetClient
    from funker.protocol.errors import Unauthorized
    from funker.protocol.key_permissions import FLEET

    with contextlib.closing(FleetClient(key, session.environ)) as client:
        for name in dict.fromkeys(names):
            try:
                result = client.send(fleet_api.restart(name, url_check=url_check))
            except Unauthorized as error:
                error.hint = f"`funker keys create NAME --call {FLEET}` makes a suitable key."
                raise
            _report_restart(result["name"], result["replicas"])


def _report_restart(name: str, replicas: int) -> None:
    output.data(f"{name}\n")
    if replicas:
        output.note(f"{name} restarted with {replicas} replica{'' if replicas == 1 else 's'}")
    else:
        output.note(f"{name} has no replicas to restart")


def _summary(function: DeployedFunction, count: int | None) -> str:
    if function.adopted and count == 0:
        return f"{function.name} is stopped until `funker scale {function.name}=auto`"
    if function.adopted and count is None:
        return f"{function.name} follows its labels"
    if count is None:
        assert function.spec.scale is not None
        between = f"between {function.spec.scale.min} and {function.spec.scale.max}"
        return f"{function.name} scales with the load, {between} replicas"
    text = f"{function.name} scaled to {count} replica{'' if count == 1 else 's'}"
    if function.spec.scale is None or function.adopted:
        return text
    return f"{text}, and pinned there; `funker scale {function.name}=auto` unpins it"


def parse_counts(arguments: list[str]) -> list[tuple[str, int | None]]:
    """Parse `add=3 sub=auto` or `add 3`. A count of None means auto. Raises `UsageError`."""
    from funker.spec.parse.values import is_whole_number

    if len(arguments) == 2 and "=" not in arguments[0] and "=" not in arguments[1]:
        arguments = ["=".join(arguments)]
    counts: dict[str, int | None] = {}
    for argument in arguments:
        name, equals, text = argument.partition("=")
        if not name or not equals:
            raise UsageError(f"{argument!r} has no number of replicas", hint=_USAGE)
        if text != _AUTO and not is_whole_number(text):
            raise UsageError(f"{name}: {text!r} isn't a number of replicas", hint=_USAGE)
        if name in counts:
            raise UsageError(f"{name} is given twice", hint=_USAGE)
        counts[name] = None if text == _AUTO else int(text)
    return list(counts.items())
