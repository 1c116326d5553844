"""What the planner wants done."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Revive:
    """Have the backend start missing replicas, or end surplus replicas, in the engine's place."""

    name: str


@dataclass(frozen=True, slots=True)
class SetReplicas:
    name: str
    replicas: int
    reason: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class TellOperator:
    """Log a message, perhaps about a function."""

    text: str
    function: str = ""


@dataclass(frozen=True, slots=True)
class RollBack:
    """Return a stack's function to a version that the fleet has observed."""

    name: str
    version: str


@dataclass(frozen=True, slots=True)
class RevertDeploy:
    """Give up the deployed version with this number, as `funker rollback` does."""

    name: str
    version: int
    reason: str


@dataclass(frozen=True, slots=True)
class ReleaseCanary:
    """Deploy the canary as the function's only version."""

    name: str
    #: How the canary did.
    why: str


@dataclass(frozen=True, slots=True)
class WithdrawCanary:
    name: str
    why: str


Command = (
    RollBack | RevertDeploy | ReleaseCanary | Revive | SetReplicas | TellOperator | WithdrawCanary
)
