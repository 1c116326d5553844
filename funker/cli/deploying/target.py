"""Where a deploy request goes, and how a command reads the functions before it builds."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Protocol

from funker.backends.interfaces.combined import DeployBackend
from funker.cli import output
from funker.cli.call_body import from_arguments
from funker.deploy.apply import apply
from funker.deploy.baseline import Baseline, Reading
from funker.deploy.events import Event
from funker.deploy.request import DeployRequest
from funker.project.kept_options import Previous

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
    def backend(self) -> DeployBackend:
        return self._open_backend()

    @functools.cached_property
    def baseline(self) -> Baseline:
        return Baseline(self.backend)

    def read(self, names: Sequence[str], preview: str) -> Reading:  # noqa: ARG002
        return self.baseline.read(names)

    def apply(self, request: DeployRequest, emit: Callable[[Event], None]) -> None:
        request = replace(
            self.baseline.completed(request),
            encode_arguments=lambda arguments: from_arguments(arguments).body,
        )
        apply(self.backend, request, emit)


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
