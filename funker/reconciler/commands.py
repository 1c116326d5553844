"""The commands that the planner emits and the reconcile loop executes."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class RepairReplicas:
    """Start missing replicas or stop surplus ones, where the engine has failed to do so."""

    name: str


@dataclass(frozen=True, slots=True)
class SetReplicas:
    name: str
    replicas: int
    reason: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class LogMessage:
    """Log a message, optionally about a function."""

    text: str
    function: str = ""


@dataclass(frozen=True, slots=True)
class RollBack:
    """Restore a previously observed version of a function that belongs to a stack."""

    name: str
    version: str


@dataclass(frozen=True, slots=True)
class RevertDeploy:
    """Roll back from the deployed version with this number, as `funker rollback` does."""

    name: str
    version: int
    reason: str


@dataclass(frozen=True, slots=True)
class PromoteCanary:
    """Promote the canary to be the function's only version."""

    name: str
    #: A summary of the canary's results.
    reason: str


@dataclass(frozen=True, slots=True)
class AbortCanary:
    """Abort the canary and keep the function's current version."""

    name: str
    reason: str


Command = (
    RollBack
    | RevertDeploy
    | PromoteCanary
    | RepairReplicas
    | SetReplicas
    | LogMessage
    | AbortCanary
)
