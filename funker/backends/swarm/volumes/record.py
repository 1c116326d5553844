"""The records of volumes and moves, which are stored as JSON in configs. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence, Set
from datetime import UTC, datetime
from typing import Literal

from pydantic import BaseModel

from funker.backends.swarm.services.home_label import HOME_PREFIX

#: The controller's components with a volume, each with the node label that its stack file requires.
#: A stack file can't name the record's own label, which depends on the stack's name.
COMPONENT_LABELS = {
    "jobs": ("funker.jobs", "here"),
    "registry": ("funker.registry", "here"),
    "caddy": ("funker.address.v1.https", "true"),
}
COMPONENT_CONSTRAINTS = {
    component: f"node.labels.{name}=={value}"
    for component, (name, value) in COMPONENT_LABELS.items()
}


def key_of(source: str, user: str = "") -> str:
    """Return what identifies a record in names and labels, which can't contain a path."""
    return hashlib.sha256((f"{source}\n{user}" if user else source).encode()).hexdigest()[:20]


def constraint_for(key: str) -> str:
    return f"node.labels.{HOME_PREFIX}{key}==true"


class Home(BaseModel, frozen=True):
    node_id: str
    hostname: str
    #: Changes if the volume is deleted and created again. Empty until a guard has reported it.
    stamp: str = ""
    #: Whether the node's volume has another stamp now.
    is_replaced: bool = False


class Record(BaseModel, frozen=True):
    #: 0 for a record that isn't stored yet.
    revision: int = 0

    @property
    def key(self) -> str:
        raise NotImplementedError


class VolumeRecord(Record, frozen=True):
    """It outlives the volume's users, as the volume does."""

    #: A volume's name, or a bind mount's path.
    source: str
    #: Set if the record is for one service only, which has its own copy on other nodes.
    user: str = ""
    #: Set for a volume of the controller. Its homes get the component's label, too.
    component: str = ""
    #: There are several for `--https-nodes`, and if it was in use on several without a record.
    homes: tuple[Home, ...] = ()
    #: The host names of earlier homes.
    copies: frozenset[str] = frozenset()
    #: When each of them stopped being the home, in Unix time. Not stored up to release 0.4.0.
    home_until: dict[str, float] = {}
    #: The host names of the destinations of cancelled moves.
    incomplete: frozenset[str] = frozenset()
    #: When a command last chose other data than the home's, in Unix time. 0 if none has.
    given_up_at: float = 0.0
    #: Set by `home --empty`. No function runs its code on the volume until a user says so.
    awaits_files: bool = False

    @property
    def key(self) -> str:
        return key_of(self.source, self.user)

    @property
    def node_ids(self) -> set[str]:
        return {home.node_id for home in self.homes}

    @property
    def labels(self) -> dict[str, str]:
        """The node labels of its homes."""
        own = [COMPONENT_LABELS[self.component]] if self.component else []
        return dict([(HOME_PREFIX + self.key, "true"), *own])

    def moved_to(
        self, homes: Sequence[Home], *, now: float, other_homes: Set[str] = frozenset()
    ) -> VolumeRecord:
        """`other_homes` are the host names of those that its users had in records of their own."""
        names = {home.hostname for home in homes}
        left = {*other_homes, *(home.hostname for home in self.homes)}
        home_until = self.home_until | dict.fromkeys(left, now)
        changes = {
            "homes": tuple(homes),
            "copies": (self.copies | left) - names,
            "home_until": {name: time for name, time in home_until.items() if name not in names},
            "incomplete": self.incomplete - names,
        }
        return self.model_copy(update=changes)

    def describe_copy(self, hostname: str) -> str:
        """Return how old the data is on a node that isn't a home."""
        if hostname in self.incomplete:
            return "incomplete"
        if hostname in self.home_until:
            until = datetime.fromtimestamp(self.home_until[hostname], UTC)
            return f"home until {until:%Y-%m-%d %H:%M} UTC"
        return "an earlier home" if hostname in self.copies else "never the home"


class Move(Record, frozen=True):
    """An unfinished move. The one write that ends `copying` decides for all of its volumes."""

    sources: tuple[str, ...]
    destination: Home
    #: The names of the operation records that its command holds.
    operations: tuple[str, ...]
    phase: Literal["stopping", "copying", "switched", "cancelled"] = "stopping"

    @property
    def key(self) -> str:
        return key_of(self.sources[0])
