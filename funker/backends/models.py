"""Data types of the backend interface."""

from __future__ import annotations

import math
import signal
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Literal, NamedTuple, Self

from funker.adoption.record import AdoptionRecord
from funker.protocol.conditions import WARNINGS, CauseKind, Condition, messages_of
from funker.protocol.upstreams import HealthCheck, ReportedTraefik
from funker.spec.access import Access, limited_http
from funker.spec.function import FunctionSettings
from funker.spec.policies.http_settings import HttpSettings

if TYPE_CHECKING:  # every command loads this module, and few need the parser of Traefik's labels
    from funker.adoption.settings import Adoption
    from funker.backends.errors import UrlCheckFailed
    from funker.protocol.anchors.usage import Sample
    from funker.protocol.key_permissions import Key


@dataclass(frozen=True, slots=True, kw_only=True)
class OneOffCommand:
    """What `funker exec` runs."""

    arguments: Sequence[str]
    #: Variables in addition to the function's.
    variables: Mapping[str, str]
    has_terminal: bool

    @property
    def stop_signal(self) -> int:
        """The signal that the command gets if `funker exec` is interrupted or killed."""
        return signal.SIGHUP if self.has_terminal else signal.SIGINT


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptedTask:
    """A task of an adopted service that runs, may yet run, or is stopping."""

    id: str
    #: `NAME.SLOT.ID`, which is also its container's name.
    name: str
    slot: int
    #: The node's host name. Empty until the task is scheduled.
    node: str = ""
    node_id: str = ""
    #: Empty until its container exists.
    container_id: str = ""
    #: Its IP address on the network that the gateway uses. Empty if it has none.
    address: str = ""
    image: str = ""
    #: The swarm's state. With a health check, a task is `starting` until that passes.
    state: str = "running"
    #: False once the swarm has decided to stop it, which is 2 s before it gets a signal.
    is_wanted: bool = True
    #: Whether it runs the service's current task template.
    is_current: bool = True
    #: The Unix time at which it reached its state, by the clock of its node.
    state_since: float = 0.0

    @property
    def is_running(self) -> bool:
        """Whether it runs, and the swarm means to keep it."""
        return self.is_wanted and self.state == "running"

    @property
    def is_up(self) -> bool:
        """Whether its container may be running."""
        return self.state in ("starting", "running")


class InspectedContainer(NamedTuple):
    id: str
    node_id: str
    #: The Unix time after which written files count as data. Earlier ones are part of each start.
    ready_at: float
    #: Whether that time is a guess, which a probe would replace at the next start.
    was_start_missed: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class InspectionRequest:
    """Asks whether an adopted service's containers have data that their removal would delete."""

    containers: tuple[InspectedContainer, ...]
    #: The paths whose data may be lost.
    disposable_paths: tuple[str, ...] = ()
    #: When the reconciler asked, on its monotonic clock. It distinguishes repeated requests.
    requested_at: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Inspection:
    """The result of an `InspectionRequest`. The lists have only the first few paths."""

    request: InspectionRequest
    #: The paths of anonymous volumes, and of those that have files in memory.
    volumes: tuple[str, ...] = ()
    #: The files outside of volumes that were written after `InspectedContainer.ready_at`.
    files: tuple[str, ...] = ()
    #: A program like `redis-server`, if it has no volume to which it saves its memory.
    memory_store: str = ""
    #: Why a container couldn't be inspected. Empty if all were.
    error: str = ""

    @property
    def has_data(self) -> bool:
        return bool(self.volumes or self.files or self.memory_store)


class Crash(NamedTuple):
    """The latest task that has ended, of a version that has lost more than its update tolerates."""

    #: A Unix time.
    created_at: float
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptedVersion:
    """What the swarm shows of an adopted service's current task template."""

    #: How long a task has to run to count as working, from `update_config.monitor`.
    monitor_s: float = 5.0
    #: Whether its `failure_action` is `rollback`, and it hasn't come from a rollback itself.
    rolls_back: bool = False
    #: The Unix time of its owner's last write.
    written_at: float = 0.0
    #: The hash of the template to which a rollback would return. Empty if there is none.
    previous_template: str = ""
    crash: Crash | None = None
    #: The latest Unix time since which two tasks of one slot have ended by themselves.
    restarting_since: float = -math.inf
    #: Whether one of its tasks has exited with status 0.
    has_completed: bool = False


class RoutingTraefik(NamedTuple):
    """A Traefik with tasks that may route to an adopted service."""

    name: str
    addresses: Sequence[str]
    #: What to tell its owner if its options lack the gateway. Otherwise empty.
    setup: str = ""


class Rollback(NamedTuple):
    """Asks for the rollback that an adopted service's own `failure_action` names."""

    #: The hash of the failing template.
    template: str


#: What the reconciler may ask of the fleet for an adopted service, apart from a replica count.
AdoptedAction = AdoptionRecord | InspectionRequest | Rollback


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptedService:
    """The settings and state that only a service with the label `funker.enable` has."""

    settings: Adoption
    #: The subnets of the networks that it shares with the gateway.
    subnets: tuple[str, ...] = ()
    tasks: tuple[AdoptedTask, ...] = ()
    version: AdoptedVersion = AdoptedVersion()  # immutable
    #: Why a new task could start without its data. Empty if none could.
    wake_obstacle: str = ""
    #: The IDs of the nodes on which a task would have a volume without its data.
    wrong_nodes: frozenset[str] = frozenset()
    #: Why its volumes wouldn't be safe during sleep. Empty if they would.
    unguarded: str = ""
    #: As it is stored.
    record: AdoptionRecord = AdoptionRecord()  # noqa: RUF009  # immutable
    #: The result of the latest inspection of its containers. None while that is pending.
    inspection: Inspection | None = None
    #: What to tell its owner if the options of its Traefik lack the gateway. Otherwise empty.
    traefik_setup: str = ""
    #: Whether its Traefik may select services by labels that Funker doesn't know.
    has_hidden_selection: bool = False
    traefiks: tuple[RoutingTraefik, ...] = ()
    #: Whether its tasks may have a health check in Docker.
    may_have_docker_check: bool = False
    #: The request that equals that check. None if only Docker can perform it.
    docker_request: HealthCheck | None = None
    #: The count that it would have without Funker. None if that is unknown.
    owner_replicas: int | None = None
    #: Why its owner's last write couldn't be stored, or a rollback be finished.
    owner_error: str = ""
    #: Whether its update is paused. Any write would resume that.
    is_paused: bool = False
    #: Whether it has no replicas, or had none before its last change.
    has_slept: bool = False
    #: The count to write, because Funker no longer scales it. None if it has that.
    count_to_restore: int | None = None
    #: Whether Traefik is to drop Funker's copy of its routes, because it is no longer adopted.
    is_withdrawn: bool = False

    @property
    def has_finished(self) -> bool:
        """Whether it isn't a server, and has done its work, as a migration does."""
        return self.version.has_completed and self.settings.kind != "web"

    def summary(self) -> dict[str, object]:
        """Return its `kind`, its `hosts` and the companions that it `needs`, as JSON values."""
        settings = self.settings
        hosts = settings.web.hosts if settings.web else ()
        return {"kind": settings.kind, "hosts": list(hosts), "needs": list(settings.companions)}


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployedFunction:
    """A deployed function: its spec and its observed state.

    A function from a stack file may lack settings that a deploy writes, or have values that a
    deploy would reject. `spec` has the defaults for those.
    """

    #: The settings that the function was deployed with, excluding its networks.
    spec: FunctionSettings
    #: Aliases for callers, like `add` for the function `shop_add` of the stack `shop`.
    names: tuple[str, ...] = ()
    #: The stack that owns the function. Empty if there is none.
    stack: str = ""
    #: The image's human-readable name.
    image: str = ""
    #: The image's identifier as replicas report it: a digest, an ID or a hash.
    digest: str = ""
    #: The spec's labels and those that the deploy or the stack has added.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: The spec's placement constraints, plus a node constraint if only one node has the image.
    constraints: tuple[str, ...] = ()
    #: Whether the backend makes the replicas' root filesystem read-only.
    read_only: bool = False
    #: Unix times in seconds.
    created: float = 0.0
    updated: float = 0.0

    #: The desired replica count.
    wanted: int
    #: The number of running replicas. Under load, a few others are always starting.
    running: int
    #: Whether a user has pinned the replica count, which suspends autoscaling.
    pinned: bool = False
    #: CPU cores of the nodes on which replicas can run.
    cores: int = 1
    #: Whether replicas can register with the router: they have a key and are on its network.
    routed: bool = True
    #: Whether replicas accept calls only from routers, because they have a key.
    needs_router: bool = False
    #: Identifies the version of a stack's function, for `Fleet.restore_version`. Otherwise empty.
    version: str = ""
    #: A hash of a stack function's task template, which also has its resources, placement and
    #: networks. Otherwise empty.
    template: str = ""
    #: Whether the latest change of a stack's function was made while it was pinned.
    was_pinned: bool = False
    #: Whether a rolling update is in progress, so that replicas of two versions are running.
    updating: bool = False
    #: Whether a `stop-first` change has scaled it to zero, and has yet to undo that.
    is_stopped_for_update: bool = False
    #: What the backend knows against it: conditions with a `CauseKind`.
    conditions: tuple[Condition, ...] = ()
    #: The host names of the nodes that aren't the home of its volumes.
    nodes_without_data: tuple[str, ...] = ()
    #: Whether payload samples (the first bytes of inputs and results) are recorded by default.
    records_by_default: bool = False
    #: The host names in this function's labels at which another function owns the address.
    lost_hosts: tuple[str, ...] = ()
    #: The replicas of replaced versions that allow less than this one, as a `Fleet` sees them.
    old_replicas: tuple[OldReplica, ...] = ()
    #: What else limits the access in the labels: that of the other version during a canary, or of
    #: old replicas.
    access_limits: tuple[Access, ...] = ()
    #: The fields and values of the policies in which the other version of a canary is stricter.
    stricter_policies: tuple[tuple[str, str], ...] = ()
    #: Set if this isn't a function, but an adopted service. `spec` then has only its policies.
    adopted: AdoptedService | None = None

    @property
    def name(self) -> str:
        return self.spec.name

    @property
    def is_asleep(self) -> bool:
        """Whether the autoscaler has scaled it to zero."""
        policy = self.spec.scale
        return policy is not None and not (policy.min or self.pinned or self.wanted)

    @property
    def has_local_data(self) -> bool:
        """Whether it has data that further replicas might lack, or corrupt."""
        if self.adopted:
            return self.adopted.settings.has_local_data
        return self.spec.stops_first or any(mount.holds_local_data for mount in self.spec.mounts)

    @property
    def records_payloads(self) -> bool:
        """Whether payload samples (the first bytes of inputs and results) are recorded."""
        configured = self.spec.calls.record
        return self.records_by_default if configured is None else configured

    @property
    def env(self) -> dict[str, str]:
        """The user's environment variables, excluding the replica's settings (`FUNKER_...`)."""
        variables = self.spec.env.items()
        return {name: value for name, value in variables if not name.startswith("FUNKER_")}

    @property
    def http(self) -> HttpSettings:
        """The HTTP settings that apply: without others' addresses, and within others' limits."""
        http = limited_http(self.labels)
        if self.stricter_policies:
            http = http.changed(**dict(self.stricter_policies))
        for limit in self.access_limits:
            http = Access.of(http).limited_to(limit).applied_to(http)
        if not self.lost_hosts:
            return http
        hosts = [address.host for address in http.addresses if address.host not in self.lost_hosts]
        return http.changed(http_host=",".join(hosts), http_path=http.http_path if hosts else "")

    def age(self, now: float | None = None) -> float:
        """Seconds since the function was created. Updates don't count."""
        return max(0.0, (time.time() if now is None else now) - self.created)

    @property
    def warnings(self) -> tuple[str, ...]:
        return tuple(messages_of(self.conditions, *WARNINGS))

    def has(self, kind: CauseKind) -> bool:
        return any(condition.kind == kind for condition in self.conditions)

    def with_conditions(self, *conditions: Condition) -> Self:
        return replace(self, conditions=(*self.conditions, *conditions))

    def policies(self) -> dict[str, object]:
        """Return the scaling, call, trigger and isolation settings as JSON-serializable values."""
        spec = self.spec
        return {
            "scale": None if spec.scale is None else spec.scale.model_dump(mode="json"),
            "pinned": self.pinned,
            "calls": spec.calls.model_dump(mode="json"),
            "triggers": spec.triggers.model_dump(mode="json"),
            "isolation": spec.isolation,
        }


class Holds(NamedTuple):
    """The Unix times at which the requests of `funker wake` and `funker sleep` end, by name."""

    awake: Mapping[str, float] = {}
    sleep: Mapping[str, float] = {}


class ReplicaReading(NamedTuple):
    """What is known of a replica that has a node."""

    task: str
    node: str
    #: It has been running for at least this many seconds. None while it is starting.
    age_s: float | None
    sample: Sample | None
    #: Why its node has given no sample, with the remedy.
    problem: str = ""
    #: The same for a replica's restarts, but not for another version. Empty means the task's ID.
    slot: str = ""


class Measurement(NamedTuple):
    """The CPU time and the memory of functions and adopted services, by name."""

    #: On the monotonic clock.
    at: float = -math.inf
    replicas: Mapping[str, Sequence[ReplicaReading]] = {}
    #: The bytes that one replica of each sleeping service has used.
    sleep_memory: Mapping[str, int] = {}


class AdoptedObservation(NamedTuple):
    services: Sequence[DeployedFunction] = ()
    #: Seconds until they have to be observed again, even if the fleet reports no change.
    valid_for_s: float = math.inf
    traefiks: Sequence[ReportedTraefik] = ()


class Observation(NamedTuple):
    """All that one pass of the reconciler reads from a backend."""

    #: All functions, including those from stack files, sorted by name.
    functions: Sequence[DeployedFunction]
    #: All keys except the controller's own, including those of the functions.
    keys: Sequence[Key] = ()
    holds: Holds = Holds()
    adopted: AdoptedObservation = AdoptedObservation()
    #: The latest one, which an earlier pass has started.
    measurement: Measurement = Measurement()
    #: The addresses and networks with which Docker replaces those of clients.
    nat_networks: Sequence[str] = ()
    #: What is wrong with nodes, images and addresses.
    conditions: Sequence[Condition] = ()


@dataclass(frozen=True, slots=True)
class OldReplica:
    """A replica of a replaced version that is running, or may yet start."""

    name: str
    #: What its version allows.
    access: Access
    #: Whether its node is down. It may still be connected to the router.
    is_unreachable: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class PreparedImage:
    """An image for `FunctionWriter.deploy`."""

    #: A digest or an ID.
    image: str
    #: The human-readable name.
    image_name: str
    #: For example linux/amd64. Empty if the image runs on any platform.
    platform: str = ""
    #: Options to suggest if the replicas fail to start, like `--user root`.
    startup_hints: tuple[str, ...] = ()
    #: The port of a web server whose image got the runtime. It may be the image's exposed port.
    port: int | None = None
    #: The image's own user. Empty if it is root or unknown, and replicas get the default user.
    user: str = ""


#: What a deploy did to a function.
Outcome = Literal["created", "updated", "unchanged"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """The result of a deploy."""

    name: str
    outcome: Outcome
    image: str
    replicas: int
    #: The Docker network on which callers reach the function. Empty for this machine.
    network: str
    #: Whether replicas were replaced. Changing only labels or the replica count replaces none.
    restarted: bool
    #: Warnings for the user, for example that the function can run on only one node.
    warnings: tuple[str, ...] = ()
    #: False if a warning says that the router may not apply the new settings yet.
    is_confirmed: bool = True
    #: Set if the function is deployed, but its URL doesn't work.
    url_error: UrlCheckFailed | None = None

    def to_json(self) -> dict[str, object]:
        """Return the public fields."""
        names = ("name", "outcome", "image", "replicas", "network", "restarted")
        return {name: getattr(self, name) for name in names} | {"warnings": self.problems}

    @property
    def problems(self) -> tuple[str, ...]:
        return (*self.warnings, self.url_error.message) if self.url_error else self.warnings


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretChange:
    """The result of storing a secret."""

    outcome: Literal["created", "replaced"]
    #: The functions and other services that have the secret.
    users: tuple[str, ...]
    #: After a forced change, the users that still have replicas from before it.
    outdated: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LogLine:
    """One line of a replica's output."""

    text: str
    stream: Literal["stdout", "stderr"]
    #: `NAME.SLOT`, the task's ID and the node's host name. Each is empty if unknown.
    replica: str = ""
    task: str = ""
    node: str = ""
    #: RFC 3339, with the precision that the backend provides.
    time: str = ""
    #: The ID of the call that wrote the line, if known.
    call: str = ""
    #: The text with its secrets masked. Empty if the replica has found none in it.
    masked: str = ""

    @property
    def quotable(self) -> str:
        """The text for messages. Only `funker logs` shows secrets."""
        return self.masked or self.text

    def is_from(self, instance: str) -> bool:
        """Whether the line is from `instance`: NAME.SLOT, TASK, NAME.SLOT.TASK, or "" for any."""
        return instance in ("", self.replica, self.task, f"{self.replica}.{self.task}")


#: What the loss of the only node takes down.
EVERYTHING = "everything"
#: What happens to large packets between two nodes. With `no reply`, small ones are lost, too.
PacketStatus = Literal["ok", "lost", "no reply", "untested"]


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeReport:
    """What runs on one node."""

    name: str
    #: `ready`, or why nothing starts there: `down`, `drain`, `pause`.
    state: str
    #: `leader`, `manager` or `worker`.
    role: str
    #: Running replicas, by function or adopted service.
    functions: Mapping[str, int]
    #: The controller components on this node.
    controller: tuple[str, ...] = ()
    #: What the node is missing, such as an image that it can't pull.
    lacks: tuple[str, ...] = ()
    #: What would be unavailable for as long as the node is down, such as `the registry`.
    takes_down: tuple[str, ...] = (EVERYTHING,)
    #: The result of a test between the command's node and this one. None for the command's node.
    large_packets: PacketStatus | None = None
    #: What that test has found, with the remedy, or why it has failed.
    network_problem: str = ""
    #: Why functions and adopted services can't start with their volumes on this node.
    waiting: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeReport:
    """A volume whose data is on one node. Nodes are given by their host names."""

    #: Its name, or a bind mount's path.
    name: str
    homes: tuple[str, ...]
    #: The functions and other services that mount it.
    users: tuple[str, ...]
    #: The other nodes that have a volume of this name.
    copies: tuple[str, ...] = ()
    #: How old each of these copies is, as in `home until 2027-01-08 13:20 UTC`.
    copy_ages: dict[str, str] = field(default_factory=dict)
    #: Those of them whose copy is from a cancelled move.
    incomplete: tuple[str, ...] = ()
    status: str = "ok"
    #: Why it is unavailable, with the ways out.
    problem: str = ""
    #: The placement constraint with which any service follows the home.
    constraint: str = ""
    #: On the local backend, the directory with its files.
    directory: str = ""


@dataclass(frozen=True, slots=True)
class HomeChange:
    """The outcome of `funker volume home`."""

    #: The host names of the previous homes.
    previous: tuple[str, ...]
    #: The commands that start the users which were left stopped.
    start_commands: tuple[str, ...]
