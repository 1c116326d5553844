"""The values that backends accept and return."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from funker.spec import FunctionSpec
from funker.spec.function import FunctionSettings
from funker.spec.labels import read_http


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployedFunction:
    """A function that runs: its spec and its state.

    Functions in stack files may lack settings that a deploy writes, or have values that no deploy
    accepts. Then `spec` has the defaults.
    """

    #: How the function was deployed, without its networks.
    spec: FunctionSettings
    #: Other names for callers, like `add` for the function `shop_add` of the stack `shop`.
    names: tuple[str, ...] = ()
    #: The stack that owns the function, or nothing.
    stack: str = ""
    #: The image's readable name, and what replicas call the image: a digest, an ID or a hash.
    image: str = ""
    digest: str = ""
    #: The spec's labels and those that the deploy or the stack has added.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: The spec's constraints, and the node of an image that only one node has.
    constraints: tuple[str, ...] = ()
    #: Whether the backend protects the replicas' root directory.
    read_only: bool = False
    #: Unix times in seconds.
    created: float = 0.0
    updated: float = 0.0

    #: The wanted and the running replicas. Under load a few are always starting.
    wanted: int
    running: int
    #: Whether a person has chosen `wanted`, so that the autoscaler leaves the number alone.
    pinned: bool = False
    #: CPU cores of the nodes on which replicas can run.
    cores: int = 1
    #: Whether replicas can join the router, with a key and on the router's network.
    routed: bool = True
    #: Whether replicas accept calls from routers alone, because the function has a key of its own.
    needs_router: bool = False
    #: Identifies the version for `Fleet.put_back`. Empty: the reconciler must not change versions.
    version: str = ""
    #: Whether an update is under way: replicas of two versions run.
    updating: bool = False
    #: Problems with the function's settings.
    warnings: tuple[str, ...] = ()
    #: Why replicas are missing, in the backend's words; else the warnings in one line.
    problem: str = ""
    #: Why replicas end before they are ready, in the backend's words. Empty: they don't.
    failing: str = ""
    #: Whether the beginnings of inputs and answers are kept if the spec doesn't say.
    records_by_default: bool = False
    #: The function that gets the requests to the host name and path in the labels. Empty: this one.
    address_owner: str = ""

    @property
    def name(self) -> str:
        return self.spec.name

    @property
    def records(self) -> bool:
        """Whether the beginnings of inputs and answers are kept."""
        wish = self.spec.calls.record
        return self.records_by_default if wish is None else wish

    @property
    def env(self) -> dict[str, str]:
        """The user's variables, without those that configure the replica (`FUNKER_...`)."""
        given = self.spec.env.items()
        return {name: value for name, value in given if not name.startswith("FUNKER_")}

    @property
    def http(self) -> dict[str, str | bool | int]:
        """What the labels say about HTTP, without an address that another function has."""
        http = read_http(self.labels)
        if self.address_owner:
            return {name: value for name, value in http.items() if name not in ("host", "path")}
        return http

    def age(self, now: float | None = None) -> float:
        """Seconds since the function was created. Updates don't count."""
        return max(0.0, (time.time() if now is None else now) - self.created)

    @property
    def has_only_warnings(self) -> bool:
        """Whether `problem` says nothing but the warnings, which are about the settings."""
        return self.problem == "; ".join(self.warnings)

    def policies(self) -> dict[str, object]:
        """Scaling, calls, triggers and isolation, ready for JSON."""
        spec = self.spec
        return {
            "scale": None if spec.scale is None else spec.scale.model_dump(mode="json"),
            "pinned": self.pinned,
            "calls": spec.calls.model_dump(mode="json"),
            "triggers": spec.triggers.model_dump(mode="json"),
            "isolation": spec.isolation,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Prepared:
    """An image for `Backend.deploy`."""

    #: A digest or an ID.
    image: str
    #: The readable name.
    image_name: str
    #: Like linux/amd64. Empty: the image runs anywhere.
    platform: str = ""
    #: Options to try if the replicas don't come up, like `--user root`.
    remedies: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Seen:
    """A function as the caller last saw it. `Backend.deploy` fails if the function has changed."""

    #: None: there was no such function.
    spec: FunctionSpec | None
    #: False: the function may have changed, but must not have been removed.
    is_exact: bool = True


#: What a deploy did to a function.
Outcome = Literal["created", "updated", "unchanged"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """The result of a deploy."""

    name: str
    outcome: Outcome
    image: str
    replicas: int
    #: The Docker network on which callers reach the function. Empty: this machine.
    network: str
    #: Whether replicas were replaced. New labels or another number of replicas replace none.
    restarted: bool
    #: For the user: the function can run on only one node, for example.
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LogLine:
    """One line of a replica's output."""

    text: str
    stream: Literal["stdout", "stderr"]
    #: `NAME.SLOT`, the task's ID and the node's host name, as far as the backend knows them.
    replica: str = ""
    task: str = ""
    node: str = ""
    #: RFC 3339, as exactly as the backend knows.
    time: str = ""
    #: The ID of the call that wrote the line, if known.
    call: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeReport:
    """What runs on one node."""

    name: str
    #: `ready`, or why nothing starts there: `down`, `drain`, `pause`.
    state: str
    #: `leader`, `manager` or `worker`.
    role: str
    #: Running replicas, by function.
    functions: Mapping[str, int]
    #: The controller's parts on this node.
    controller: tuple[str, ...] = ()
    #: What the node is missing, such as an image that it can't pull.
    lacks: tuple[str, ...] = ()
