"""The canaries of the functions that `rm`, `scale` and `rollback` change."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from funker.cli import output
from funker.names.canaries import canary_of

if TYPE_CHECKING:
    from funker.backends.interfaces.combined import ReplayBackend
    from funker.backends.models import DeployedFunction
    from funker.spec import FunctionSpec


def canaries_of(names: Sequence[str], functions: Sequence[DeployedFunction]) -> list[str]:
    """Return the names of the deployed canaries of the named functions."""
    from funker.spec.canary import LABEL

    canary_names = {canary_of(name) for name in names}
    return [
        function.name
        for function in functions
        if function.name in canary_names and LABEL in function.labels
    ]


def warn_if_reopened(names: Sequence[str], functions: Sequence[DeployedFunction]) -> None:
    """Warn about each function that stays, and loses a canary with narrower access in `names`."""
    from funker.spec.access import Access, effects_of
    from funker.spec.canary import limited_by_canary

    specs = {function.name: function.spec for function in functions}
    for name in sorted(specs.keys() - {*names}):
        own = Access.of(specs[name])
        canary = specs.get(canary_of(name)) if canary_of(name) in names else None
        if opened := own.beyond(limited_by_canary(own, canary)):
            output.warn(f"without its canary, {name} is open again: {effects_of(opened)}")


def warn_of_stranded_jobs(
    backend: ReplayBackend, name: str, specs: Mapping[str, FunctionSpec]
) -> None:
    from funker.deploy.canary_watch import stranded_jobs

    for warning in stranded_jobs(backend, name, specs):
        output.warn(warning)
