"""Derives from the records where a service may run, and why it has to wait. Pure.

- Only the label `funker.shared-volumes` exempts a volume with lasting data. Its driver and options
  prove nothing about other nodes, because Docker creates a volume on each node separately.
- Funker writes no constraint into a stack's function or an adopted service, because their owner
  would remove it again. They wait until their own constraints confine them to the home.
- After `home --empty`, a function waits for `funker scale`, or it would start a new database where
  the user is about to put the old one.
- A home keeps its label while it is paused, or unknown as after an election.
- On a node that is drained or down, no guard protects the volume. The swarm has given up its tasks
  anyway, so the home loses its label, and gets it back once a guard has found the same volume.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from funker.adoption.finding import Finding
from funker.adoption.labels import shares_volumes
from funker.backends.swarm.engine.objects import MountSpec, Node, ServiceSpec
from funker.backends.swarm.services.home_label import HOME_PREFIX, home_constraints
from funker.backends.swarm.services.placement import hostname, is_down, matching_nodes, node_state
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
    is_function,
    policies_of,
    stack_of,
)
from funker.backends.swarm.volumes.driver import Driver
from funker.backends.swarm.volumes.record import (
    COMPONENT_CONSTRAINTS,
    Home,
    Move,
    VolumeRecord,
    constraint_for,
    key_of,
)
from funker.names.canaries import function_of_canary
from funker.spec.attachments import bind_holds_data
from funker.spec.canary import is_canary
from funker.spec.reserved_names import SHARED_VOLUMES

#: Without `unknown`, which every node is for a moment after an election.
_AWAY = {"down": "down", "drain": "drained", "pause": "paused"}

#: What the running guards report, by node ID and volume name.
Stamps = Mapping[tuple[str, str], str]


def local_mounts(spec: ServiceSpec) -> dict[str, MountSpec]:
    """Return the mounts whose data another node may lack, by source."""
    mounts: dict[str, MountSpec] = {}
    for mount in container_of({"Spec": spec}).get("Mounts") or ():
        source = mount.get("Source", "").replace("{{.Service.Name}}", spec["Name"])
        if mount.get("Type") == "bind":
            is_local = bind_holds_data(source, read_only=False)
        else:
            is_local = mount.get("Type", "volume") == "volume"
        if source and is_local and not (source in mounts and mount.get("ReadOnly")):
            mounts[source] = {**mount, "Source": source}
    return mounts


def governed_mounts(spec: ServiceSpec) -> dict[str, MountSpec]:
    """Like `local_mounts`, without a tmpfs, and empty for a service that uses each node's own."""
    is_exempt = "Global" in spec.get("Mode", ()) or shares_volumes(spec.get("Labels") or {})
    mounts = {} if is_exempt else local_mounts(spec)
    return {
        name: mount for name, mount in mounts.items() if not Driver.of_mount(mount).is_in_memory
    }


def is_placed_by_funker(spec: ServiceSpec) -> bool:
    """Whether Funker writes the service's constraints."""
    return is_function({"Spec": spec}) and not stack_of({"Spec": spec})


def user_of(spec: ServiceSpec) -> str:
    """Return the name of the service whose data this one uses. A canary has none of its own."""
    name = str(spec["Name"])
    return (is_canary(spec.get("Labels") or {}) and function_of_canary(name)) or name


def describe(source: str) -> str:
    return f"path {source}" if source.startswith("/") else f"volume {source}"


def restore_command(source: str) -> str:
    return f"`funker restore BACKUP --key FILE --volume {source}`"


def home_on(node: Node) -> Home:
    return Home(node_id=node["ID"], hostname=hostname(node))


def has_label(node: Node, key: str) -> bool:
    return HOME_PREFIX + key in (node["Spec"].get("Labels") or {})


class AdoptedPlacement(NamedTuple):
    """Why an adopted service must not wake, and the IDs of the nodes on which it is stopped."""

    obstacle: Finding | None = None
    wrong_nodes: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Homes:
    """The records of a swarm, and its nodes."""

    #: By key.
    records: Mapping[str, VolumeRecord] = field(default_factory=dict)
    moves: Sequence[Move] = ()
    nodes: Sequence[Node] = ()

    def record(self, source: str, user: str = "") -> VolumeRecord | None:
        return self.records.get(key_of(source, user)) or self.records.get(key_of(source))

    def records_of(self, spec: ServiceSpec) -> list[VolumeRecord]:
        records = (self.record(source, user_of(spec)) for source in governed_mounts(spec))
        return [record for record in records if record]

    def of_component(self, component: str) -> VolumeRecord | None:
        records = self.records.values()
        return next((each for each in records if each.component == component and each.homes), None)

    def node(self, home: Home) -> Node | None:
        return next((node for node in self.nodes if node["ID"] == home.node_id), None)

    def allowed(self, spec: ServiceSpec) -> list[Node]:
        """Return the nodes that the spec's other constraints allow."""
        placement = spec["TaskTemplate"].get("Placement") or {}
        own = [text for text in constraints_of(spec) if text not in COMPONENT_CONSTRAINTS.values()]
        placement = {**placement, "Constraints": own}
        return matching_nodes({"Placement": placement}, self.nodes)

    def with_data(self, spec: ServiceSpec) -> list[Node]:
        """Return the allowed nodes that are a home of each of the spec's recorded volumes."""
        records = self.records_of(spec)
        return [n for n in self.allowed(spec) if all(n["ID"] in each.node_ids for each in records)]

    def is_paused(self, spec: ServiceSpec) -> bool:
        """Whether a node with its data starts no replicas, but keeps those that it has."""
        return any(node_state(node) == "pause" for node in self.with_data(spec))

    def without_data(self, spec: ServiceSpec) -> tuple[str, ...]:
        """Return the host names of the nodes whose replicas must get no calls."""
        names: set[str] = set()
        for record in self.records_of(spec):
            intact = (self.node(home) for home in record.homes if not home.is_replaced)
            known = record.copies.union(map(hostname, self.nodes))
            names |= known - {hostname(node) for node in intact if node}
        return tuple(sorted(names))

    def constraints(self, spec: ServiceSpec) -> set[str]:
        """Return the constraints that a function needs. One whose record is missing stays."""
        missing = (each for each in governed_mounts(spec) if not self.record(each, user_of(spec)))
        kept = {constraint_for(key_of(source)) for source in missing} & home_constraints(spec)
        return kept | {constraint_for(record.key) for record in self.records_of(spec)}

    def gets_label(self, record: VolumeRecord, node: Node, stamps: Stamps) -> bool:
        home = next((home for home in record.homes if home.node_id == node["ID"]), None)
        if home is None or home.is_replaced:
            return False
        for move in self.moves:
            is_left = move.phase == "switched" and node["ID"] != move.destination.node_id
            if record.source in move.sources and (is_left or move.phase == "copying"):
                return False
        if not home.stamp:
            return True
        is_found = stamps.get((node["ID"], record.source)) == home.stamp
        is_unprotected = is_down(node) or node["Spec"].get("Availability") == "drain"
        return not is_unprotected and (is_found or has_label(node, record.key))

    def successors(self, home: Home) -> list[Node]:
        """Return the nodes that may be a lost home, which has joined again with a new ID."""
        if not home.stamp or ((node := self.node(home)) and not is_down(node)):
            return []
        return [n for n in self.nodes if hostname(n) == home.hostname and not is_down(n)]

    def rejoined(self, home: Home) -> Home:
        """Return the home with its node's new ID, if that has joined again. It needs no guard.

        A second node with the same name has another address while the first is still listed.
        """
        old = self.node(home)
        for node in self.nodes if old is None or is_down(old) else ():
            is_same_address = old is None or node["Status"].get("Addr") == old["Status"].get("Addr")
            if hostname(node) == home.hostname and is_same_address and not is_down(node):
                return home_on(node)
        return home

    def checked(self, home: Home, source: str, stamps: Stamps) -> Home:
        """Return the home with what the guards report."""
        for node in self.successors(home):
            if stamps.get((node["ID"], source)) == home.stamp:
                return Home(node_id=node["ID"], hostname=home.hostname, stamp=home.stamp)
        if (found := stamps.get((home.node_id, source))) is None:
            return home
        stamp = home.stamp or found
        return home.model_copy(update={"stamp": stamp, "is_replaced": found != stamp})

    def obstacle(self, spec: ServiceSpec) -> Finding | None:
        """Return why no replica can start now, or none that is certain to have its data."""
        return self.misplacement(spec) or self._awaited_files(spec)

    def misplacement(self, spec: ServiceSpec) -> Finding | None:
        """Return why no container with this spec is certain to run at the home of its data."""
        is_in_stack = is_function({"Spec": spec}) and not is_placed_by_funker(spec)
        return self._unavailable(spec) or (self._unconfined(spec) if is_in_stack else None)

    def _awaited_files(self, spec: ServiceSpec) -> Finding | None:
        record = next((each for each in self.records_of(spec) if each.awaits_files), None)
        if record is None or not is_function({"Spec": spec}):
            return None
        count = "auto" if policies_of({"Spec": spec}).scale else desired_replicas(spec) or 1
        return Finding(
            f"its {describe(record.source)} got an empty home, and its users are stopped",
            f"Restore any files. Then start a user, as with `funker scale {user_of(spec)}={count}`",
        )

    def _unconfined(self, spec: ServiceSpec) -> Finding | None:
        """Return how the swarm could start a stack's function without its data."""
        mounts = governed_mounts(spec)
        if not mounts:
            return None
        if self.strays(spec):
            constraints = " and ".join(sorted(self.constraints(spec)))
            fix = f"Add the placement constraint {constraints} to its stack file, and deploy that"
        elif len(matching_nodes(spec["TaskTemplate"], self.nodes)) > 1 and not all(
            mount.get("ReadOnly") or self.record(source, user_of(spec))
            for source, mount in mounts.items()
        ):
            fix = "Add the placement constraint node.hostname==NODE to its stack file"
        else:
            return None
        fix += f". If all nodes have the data, add the label {SHARED_VOLUMES}=true"
        return Finding("the swarm could start it on a node without its data", fix)

    def strays(self, spec: ServiceSpec) -> list[Node]:
        """Return the nodes that the swarm could choose, although they lack the spec's data."""
        matching, with_data = matching_nodes(spec["TaskTemplate"], self.nodes), self.with_data(spec)
        # If its owner has ruled the home out, a start elsewhere is deliberate.
        return [node for node in matching if with_data and node not in with_data]

    def _unavailable(self, spec: ServiceSpec) -> Finding | None:
        for source in governed_mounts(spec):
            data = f"its {describe(source)}"
            if move := next((move for move in self.moves if source in move.sources), None):
                return Finding(f"{data} is being moved to {move.destination.hostname}")
            record = self.record(source, user_of(spec))
            if record and record.homes:
                findings = [self.home_problem(record, home, spec) for home in record.homes]
                if all(findings):
                    return findings[0]
            elif constraint_for(key_of(source)) in home_constraints(spec):
                return Finding(f"{data} has no home", f"Run `funker volume home {source} NODE`")
        if self.records_of(spec) and not self.with_data(spec):
            places = (f"{each.source} on {_names(each)}" for each in self.records_of(spec))
            return Finding(
                f"its volumes are on different nodes: {', '.join(places)}",
                "Bring them together with `funker volume move NAME NODE`",
            )
        return None

    def home_problem(
        self,
        record: VolumeRecord,
        home: Home,
        spec: ServiceSpec | None = None,
        *,
        article: str = "its",
    ) -> Finding | None:
        source, node = record.source, self.node(home)
        name = hostname(node) if node else home.hostname
        data, command = f"{article} {describe(source)}", f"funker volume home {source}"
        if node is None:
            fix = (
                f"Run {restore_command(source)}. Without a backup, choose another copy with "
                f"`{command} NODE`, or add `--empty`"
            )
            return Finding(f"{data} is on {name}, which has left the swarm", fix)
        if spec and node not in self.allowed(spec):
            return Finding(
                f"{data} is on {name}, which its constraints or its image rule out",
                f"Allow {name}, and use `funker volume move {source} NODE`. If you have copied "
                f"the data: `{command} NODE --force`. A cache can have the label "
                f"{SHARED_VOLUMES}=true",
            )
        if state := _AWAY.get(node_state(node)):
            fix = f"To make it available, run `docker node update --availability active {name}`"
            if state == "down":
                fix = f"Wait until {name} is back. If it is lost, run {restore_command(source)}"
            return Finding(f"{data} is on {name}, which is {state}", fix)
        if home.is_replaced:
            fix = (
                f"Run {restore_command(source)}. Or put its files back and run `{command} {name}`, "
                "with `--empty` to start anew"
            )
            return Finding(f"{data} on {name} was deleted or replaced", fix)
        if home.stamp and not has_label(node, record.key):
            fix = f"If that doesn't end, `{command} {name}` accepts it as it is"
            return Finding(f"the controller has yet to check {data} on {name}", fix)
        return None

    def for_adopted(self, spec: ServiceSpec, *, has_slept: bool = True) -> AdoptedPlacement:
        """Funker writes no constraint, so the service may wake only if no other node can get it."""
        records, name = self.records_of(spec), spec["Name"]
        matching = matching_nodes(spec["TaskTemplate"], self.nodes)
        replaced = {home.node_id for each in records for home in each.homes if home.is_replaced}
        with_data, others = self.with_data(spec), self.strays(spec)
        obstacle = self.obstacle(spec)
        if others and not obstacle:
            home = hostname(with_data[0])
            is_unique = sum(hostname(node) == home for node in self.nodes) == 1
            constraint = f"node.hostname=={home}" if is_unique else f"node.id=={with_data[0]['ID']}"
            problem = f"its data is on {home}, but it could start on {hostname(others[0])}"
            obstacle = Finding(problem, _constrain(name, constraint))
        elif not records and len(matching) > 1:
            fix = _constrain(name, "node.hostname==NODE")
            fix += f". If all have it, add {SHARED_VOLUMES}=true"
            obstacle = Finding("Funker doesn't know which node has its data", fix)
        # The rule governs its wake-ups. Where the swarm moves it meanwhile is up to its owner.
        wrong_nodes = replaced | {node["ID"] for node in others if has_slept}
        return AdoptedPlacement(obstacle, frozenset(wrong_nodes))

    def warnings(self, spec: ServiceSpec) -> Iterator[str]:
        """Yield how a function may still get separated from its data."""
        records = self.records_of(spec)
        if not records or len(self.allowed(spec)) < 2:
            return
        for record in records:
            if len(record.homes) > 1 or record.user:
                where = f"on {_names(record)}" + (", unlike its other users" if record.user else "")
                yield (
                    f"each node has a {describe(record.source)} of its own, and {spec['Name']} "
                    f"uses it {where}. `funker volume home {record.source} NODE --force` chooses "
                    f"one. If each may have its own, add the label {SHARED_VOLUMES}=true"
                )


def _names(record: VolumeRecord) -> str:
    return " and ".join(sorted(home.hostname for home in record.homes))


def _constrain(name: str, constraint: str) -> str:
    command = f"docker service update --constraint-add {constraint} {name}"
    return f"Run `{command}`, and add that constraint to its stack file"
