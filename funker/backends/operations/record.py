"""The operation record, which says who is changing a function, and how far they are. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, NamedTuple


class Kind(NamedTuple):
    """The rules for one kind of change."""

    #: It preempts a holder with a lower priority, and waits for any other.
    priority: int
    #: What it does to an app that is stopped for the release command of an interrupted deploy.
    #: `wait` and `refuse` both wait until that command has ended.
    after_migration: Literal["ignore", "wait", "refuse"]
    #: Whether the reconciler makes it. The reconciler doesn't wait, but tries again later.
    is_automatic: bool = False
    #: Whether an urgent change may preempt it.
    is_preemptible: bool = True


#: Changes with a higher priority are urgent.
NORMAL_PRIORITY = 1
KINDS = {
    "recovery": Kind(0, "ignore", is_automatic=True),
    "automatic restart": Kind(0, "refuse", is_automatic=True),
    "rollout step": Kind(1, "refuse", is_automatic=True),
    "expiry": Kind(1, "ignore", is_automatic=True),
    "deploy": Kind(1, "wait"),
    "scaling": Kind(1, "wait"),
    "restart": Kind(1, "wait"),
    "exec": Kind(1, "wait"),
    "wake-up": Kind(1, "refuse"),
    "rebuild": Kind(1, "refuse"),
    "key rotation": Kind(1, "refuse"),
    "secret replacement": Kind(1, "refuse"),
    "change of a volume's home": Kind(1, "ignore"),
    "volume move": Kind(1, "refuse", is_preemptible=False),
    "restore of a volume": Kind(1, "refuse", is_preemptible=False),
    "rollback": Kind(2, "wait"),
    "scaling to zero": Kind(3, "ignore"),
    "removal": Kind(4, "ignore"),
}

#: What a command leaves behind if it is interrupted in each phase.
LEFT_BEHIND = {
    "preparing": "it keeps its version",
    "stopping": "it keeps its version, and the controller starts that again",
    "paused": "it keeps its version, and starts again once its app does",
    "release command": "its release command keeps running, and the next deploy waits for it",
    "preflight": "it keeps its version",
    "writing": "it may have been changed: see `funker ls`",
    "starting": "it was changed, and its new replicas go on starting: see `funker ls`",
    "moving": "it starts again with the complete copy: see `funker volume ls`",
    "restoring": "it returns to its previous state: see `funker ls`",
}
#: The phase of a record that stays only to tell a preempted command who has preempted it.
ENDED = "ended"


@dataclass(frozen=True, slots=True, kw_only=True)
class OperationRecord:
    function: str
    #: Shared by all records that a command has taken together.
    id: str
    #: For users, such as `ann@laptop`.
    holder: str = "another release of Funker"
    #: Identifies the holder's process, for commands on the same machine.
    process: str = ""
    kind: str = "change"
    phase: str = "preparing"
    #: For a deploy, the `deploy_id` of its versions.
    deploy_id: str = ""
    #: The id of a version whose replicas nobody has seen start. It passes to the next holder.
    unverified: str = ""
    #: The project for which the holder puts the function on the network of previews.
    preview_project: str = ""
    #: Unix times on the holder's clock. `expires` is 0 once the holder has given up.
    started: float = 0.0
    expires: float = 1.0
    revision: int = 0

    @property
    def priority(self) -> int:
        return KINDS[self.kind].priority if self.kind in KINDS else NORMAL_PRIORITY

    @property
    def is_automatic(self) -> bool:
        return self.kind in KINDS and KINDS[self.kind].is_automatic

    def blocks(self, other: OperationRecord) -> bool:
        """Whether the other change has to wait for this one."""
        is_preemptible = self.kind not in KINDS or KINDS[self.kind].is_preemptible
        return bool(self.expires) and not (is_preemptible and other.priority > self.priority)

    def __str__(self) -> str:
        return f"{self.kind} by {self.holder} ({self.phase})"
