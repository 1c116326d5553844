"""The commands that the planner emits and the reconcile loop executes."""

from __future__ import annotations

from dataclasses import dataclass, field

from funker.backends.models import AdoptedAction
from funker.spec.rollout import RolloutRecord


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
class ActOnAdopted:
    name: str
    action: AdoptedAction


@dataclass(frozen=True, slots=True)
class LogMessage:
    """Log a message, optionally about a function."""

    text: str
    function: str = ""


@dataclass(frozen=True, slots=True)
class _RecordCommand:
    record: RolloutRecord

    @property
    def name(self) -> str:
        return self.record.function


@dataclass(frozen=True, slots=True)
class SaveRollout(_RecordCommand):
    """Store the record, unless another writer has changed it."""


@dataclass(frozen=True, slots=True)
class RunStep(_RecordCommand):
    """Run the step of a stored record's phase, and store the next record."""


@dataclass(frozen=True, slots=True)
class ForgetRollouts:
    """Remove the records of a function that is gone."""

    name: str


RolloutCommand = SaveRollout | RunStep | ForgetRollouts
Command = RepairReplicas | SetReplicas | ActOnAdopted | LogMessage | RolloutCommand
