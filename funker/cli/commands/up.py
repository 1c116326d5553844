"""`funker up` and `funker down`: start and stop the controller."""

from __future__ import annotations

import contextlib
import inspect
import os
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker import __version__
from funker.backends.controller_settings import CONTROLLER_SETTINGS, ControllerSetting
from funker.cli import exit_codes, migrated, options, output
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import option_parameter
from funker.cli.output import Format, as_data
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.backends.interfaces.combined import FunctionLocator
    from funker.backends.interfaces.controller import ControllerManager
    from funker.backends.interfaces.function_reader import FunctionReader

#: A validation regex and an example, by variable. The first two values end up in a Caddyfile, where
#: spaces and braces are syntax. NAME.localhost is reserved for functions.
_VALUE_PATTERNS = {
    "FUNKER_EMAIL": (r"[^\s@{}]+@[^\s@{}]+\.[^\s@{}]+", "ada@example.com"),
    "FUNKER_ACME": (r"https?://[^\s{}]+", "https://ca.example.com/acme/directory"),
    "FUNKER_PAGE_HOST": (r"(?ai)(?!.*\.localhost$)[\w.-]+", "funker.example.com"),
    "FUNKER_PREVIEW_HOST": (r"[a-z0-9-]+(\.[a-z0-9-]+)*", "preview.example.com"),
    "FUNKER_PROMETHEUS": (
        r"off|https?://([\w.-]+|\[[\da-fA-F:]+\])(:\d{1,5})?(/[^\s?#]*)?",
        "http://prometheus:9090",
    ),
}
#: The Python type of an option, by the `unit` of its setting.
_TYPES = {"text": str, "count": int, "switch": bool, "flag": bool, "list": list[str]}


class ControllerOptions:
    """The controller settings given on the command line."""

    @staticmethod
    def parameters() -> list[inspect.Parameter]:
        return [
            option_parameter(row.option, _TYPES[row.unit], _typer_option(row))
            for row in CONTROLLER_SETTINGS.values()
            if row.option
        ]

    def __init__(self, **values: Any) -> None:
        #: The given settings, by environment variable name.
        self.values = {
            row.variable: _as_text(value)
            for row in CONTROLLER_SETTINGS.values()
            if (value := values.get(row.option)) not in (None, "", [])
        }


def _as_text(value: object) -> str:
    if isinstance(value, list):
        return "".join(f"{item}\n" for item in value)
    return str(int(value) if isinstance(value, bool) else value)


def _typer_option(row: ControllerSetting) -> Any:
    flag = f"{row.flag}/--no-{row.flag[2:]}" if row.unit == "switch" else row.flag
    return typer.Option(
        flag,
        envvar=row.variable if row.read_by in ("option", "both") else None,
        metavar=row.metavar or None,
        min=row.minimum,
        max=row.maximum,
        help=row.help,
        rich_help_panel=row.group,
    )


def up(
    ctx: typer.Context,
    settings: ControllerOptions,
    reset: Annotated[
        bool,
        typer.Option("--reset", help="Discard the options saved by earlier `up` commands."),
    ] = False,
    resume: Annotated[
        bool,
        typer.Option("--resume", help="Run jobs and schedules again, after a restore or a pause."),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run", help="Show what would change, and exit with status 3 if anything would."
        ),
    ] = False,
    yes: options.Yes = False,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Start or update the controller.

    Options persist from one `up` to the next until you turn them off or add --reset.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    variables = settings.values
    _check(variables)
    if resume:
        variables["FUNKER_PAUSED"] = ""
    if login := os.environ.get("FUNKER_BACKUP_LOGIN"):
        variables["FUNKER_BACKUP_LOGIN"] = login
    has_certificate = _load_certificate(variables)
    if has_certificate or variables.keys() & {"FUNKER_EMAIL", "FUNKER_ACME", "FUNKER_HTTPS_NODES"}:
        variables.setdefault("FUNKER_HTTPS", "1")
    backend = backend_of(ctx)
    if host := variables.get("FUNKER_PAGE_HOST"):
        _require_free(host, backend)
        variables["FUNKER_PAGE_HOST"] = host.lower()
    _check_runtimes(backend, yes=yes or dry_run)
    from funker.cli.traefik_option import TraefikOption

    traefiks = TraefikOption(backend, variables)
    variables |= traefiks.variables
    if dry_run:
        from funker.backends.controller_plan import is_change

        with output.progress():
            steps = [
                *migrated.describe(ctx.obj, backend),
                *backend.preview_up(variables, reset=reset),
                *traefiks.steps(),
            ]
        print_changes(steps, output_format, if_unchanged="Nothing would change.")
        traefiks.print_manual_steps()
        has_changes = any(map(is_change, steps))
        raise typer.Exit(exit_codes.CHANGES_PENDING if has_changes else exit_codes.OK)

    from funker.backends.errors import BackendError, NodesNotReady

    if (mtu := variables.get("FUNKER_MTU")) and (stopped := backend.stopped_by_mtu(int(mtu))):
        names = ", ".join(stopped)
        output.confirm(
            f"Recreate the networks with the MTU {mtu}, and stop {names} meanwhile", yes=yes
        )
    traefiks.confirm(yes=yes)
    try:
        changes = migrated.up(ctx.obj, backend, variables, reset=reset)
    except NodesNotReady as error:
        if error.changes:
            print_changes(error.changes, output_format, if_unchanged="")
        raise
    try:
        for change in traefiks.apply():
            changes.append(change)
    except BackendError:
        if changes:
            print_changes(changes, output_format, if_unchanged="")
        raise
    print_changes(
        changes, output_format, if_unchanged="The controller is up already; nothing was changed."
    )
    _warn_of_outdated_urls(backend)
    for address in () if changes else backend.gateways():
        output.note(f"Functions have URLs: http://{address}/function/NAME")
    if traefiks.setups:
        traefiks.print_manual_steps()
    elif networks := set(variables.get("FUNKER_PROXY_NETWORK", "").split()) - {"off"}:
        from funker.backends import proxy_setup

        output.note("\n".join(proxy_setup.instructions(backend.describe_services(), networks)))


def _check_runtimes(backend: ControllerManager, *, yes: bool) -> None:
    """Raise `RuntimeTooOld`. Before an upgrade, ask about the images that can't be inspected."""
    release = backend.controller_release()
    is_current = release == __version__  # then its router has already checked each replica
    with output.progress():
        unknown = backend.check_runtimes(pull=not is_current)
    if is_current or not unknown:
        return
    for name, reason in unknown.items():
        output.warn(
            f"the runtime of {name} can't be checked: {reason}. If it is too old, calls fail "
            f"until you run `funker rebuild {name}` where the image is"
        )
    if release is not None:  # without a controller, there are no calls to break
        output.confirm(f"Upgrade without checking {', '.join(unknown)}", yes=yes)


def _warn_of_outdated_urls(backend: FunctionLocator) -> None:
    from funker.backends.errors import BackendError
    from funker.deploy.app_url import with_outdated_urls

    with contextlib.suppress(BackendError):  # the controller is up all the same
        if names := with_outdated_urls(backend):
            output.warn(
                f"these apps have their former URL in FUNKER_APP_URL until they are deployed "
                f"again: {', '.join(names)}"
            )


def _check(variables: Mapping[str, str]) -> None:
    """Raise `UsageError` for conflicting options, or an invalid value of an option or variable."""
    if "FUNKER_REGISTRY" in variables:
        if variables.get("FUNKER_IMAGE", "off") != "off":
            raise UsageError(
                "--image and --registry exclude each other", hint="Push the image yourself."
            )
        if "FUNKER_WITH_REGISTRY" in variables:
            raise UsageError(
                "--with-registry and --registry exclude each other", hint="Choose one registry."
            )
    if variables.keys() >= {"FUNKER_NEW_JOBS", "FUNKER_MOVE_JOBS"}:
        raise UsageError(
            "--new-jobs and --move-jobs exclude each other",
            hint="If the store in use is lost, run `--new-jobs` first.",
        )
    if re.search("[@?]", variables.get("FUNKER_PROMETHEUS", "")):
        raise UsageError(
            "--prometheus: the URL can't have credentials or a query, because it is stored in "
            "plain text",
            hint="Use an address that needs none, such as one on the network `funker`.",
        )
    for variable, (pattern, example) in _VALUE_PATTERNS.items():
        value = variables.get(variable) or os.environ.get(variable)
        if value and not re.fullmatch(pattern, value):
            setting = CONTROLLER_SETTINGS[variable]
            problem = f"{setting.flag}: {setting.shown(value)} isn't valid"
            raise UsageError(problem, hint=f"Write it like {example}.")


def _load_certificate(variables: dict[str, str]) -> bool:
    """Replace the paths of certificate and key with their PEM text. Return whether there is one."""
    key_path = variables.pop("FUNKER_TLS_KEY", "")
    cert_path = variables.get("FUNKER_TLS_CERT", "off")
    if cert_path == "off":
        if key_path:
            raise UsageError("--tls-key needs a certificate", hint="Add `--tls-cert FILE`.")
        return False
    from funker.cli.certificate import read_certificate  # `ssl` is slow to import

    certificate = read_certificate(cert_path, key_path)
    output.note(
        f"The certificate covers {', '.join(certificate.names)} until {certificate.expires}."
    )
    variables["FUNKER_TLS_CERT"] = certificate.pem
    return True


def _require_free(host: str, backend: FunctionReader) -> None:
    """Raise `UsageError` if a function has the dashboard's host name."""
    from funker.backends.route_conflicts import owner_of_host

    if owner := owner_of_host(host.lower(), backend.functions()):
        raise UsageError(
            f"the dashboard can't have the host name {host}: {owner} has it",
            hint="The function could read the dashboard's key. Choose another name.",
        )


def down(
    ctx: typer.Context,
    yes: options.Yes = False,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Stop the controller. Functions stay deployed, and serve again after `funker up`.

    Adopted services first get your replica count back, and keep running.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    backend = backend_of(ctx)
    if not yes:
        output.confirm(_down_question(backend), yes=False)
    migrated.prepare_swarm(ctx.obj, backend)
    with output.progress():
        lines = backend.down()
    print_changes(
        lines, output_format, if_unchanged="The controller isn't up; nothing was changed."
    )


def _down_question(backend: FunctionReader) -> str:
    question = "Stop the controller; calls wait until the next `funker up`"
    behind_gateway = [
        service.name
        for service in backend.adopted()
        if service.adopted and (web := service.adopted.settings.web) and web.is_routed_by_host
    ]
    if not behind_gateway:
        return question
    names = ", ".join(behind_gateway)
    return f"{question}, and requests for {names} fail while the proxy points at the gateway"


def print_changes(changes: list[str], output_format: Format, *, if_unchanged: str) -> None:
    """Print the changes one per line, or `if_unchanged` if there are none."""
    text = "".join(f"{line}\n" for line in changes or [if_unchanged])
    output.data(as_data({"changes": changes}, output_format) or text)
