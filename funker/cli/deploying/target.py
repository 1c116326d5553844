"""Where a deploy request goes, and how a command reads the functions before it builds."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Protocol

import typer

from funker.backends.interfaces.combined import DeployBackend
from funker.cli import output
from funker.cli.call_body import from_arguments
from funker.cli.exit_codes import UsageError
from funker.cli.session import Session
from funker.deploy.apply import apply
from funker.deploy.baseline import Baseline, Reading
from funker.deploy.events import Event
from funker.deploy.request import DeployRequest
from funker.project.kept_options import Previous
from funker.project.setting_items import Unset
from funker.spec.settings_table import SETTINGS
lazy from funker.cli.deploying.by_key import KeyTarget
lazy from funker.cli.fleet_client import FleetClient

_POLL_INTERVAL_S = 0.25


class Target(Protocol):
    """Carries out one deploy. Methods raise `FunkerError`."""

    def read(self, names: Sequence[str], preview: str) -> Reading:
        """See `Baseline.read`. `preview` is the full name of the functions' preview, if any."""

    def apply(self, request: DeployRequest, emit: Callable[[Event], None]) -> None:
        """See `funker.deploy.apply`. The target adds what it has read to the request."""


class BackendTarget:
    """Deploys with access to the backend, which is opened at the first reading."""

    def __init__(self, open_backend: Callable[[], DeployBackend]) -> None:
        self._open_backend = open_backend

    @functools.cached_property
    def _baseline(self) -> Baseline:
        return Baseline(self._open_backend())

    def read(self, names: Sequence[str], preview: str) -> Reading:  # noqa: ARG002
        return self._baseline.read(names)

    def apply(self, request: DeployRequest, emit: Callable[[Event], None]) -> None:
        request = replace(
            self._baseline.completed(request),
            encode_arguments=lambda arguments: from_arguments(arguments).body,
        )
        apply(self._baseline.backend, request, emit)


def open_target(
    ctx: typer.Context, key: str | None, unset: Collection[Unset], subnet: str | None = None
) -> Target:
    """Raises `UsageError` for an option that would have no effect with the key."""
    session: Session = ctx.obj
    if not key:
        return BackendTarget(functools.partial(session.backend, subnet=subnet))
    fixed = {row.field for row in SETTINGS.values() if row.deployers == "keep"}
    refused = [str(removal) for removal in unset if removal.field in fixed]
    if refused := refused + ["--show-secrets"] * ctx.params["show_secrets"]:
        hint = "Leave it out, or deploy with access to the swarm's Docker engine."
        raise UsageError(f"{refused[0]} and --key exclude each other", hint=hint)
    client = ctx.with_resource(contextlib.closing(FleetClient(key, session.environ)))
    return KeyTarget(client, session.build_backend)


def read_when_idle(
    target: Target, names: Sequence[str], preview: str = "", *, wait: bool = True
) -> dict[str, Previous]:
    """Return the functions' settings, once no other command is changing them."""
    reported: set[tuple[str, str]] = set()
    while (reading := target.read(names, preview)).busy and wait:
        for name, change in sorted(reading.busy.items() - reported):
            output.note(f"{name}: waiting for the {change}")
        reported.update(reading.busy.items())
        time.sleep(_POLL_INTERVAL_S)
    return reading.previous
