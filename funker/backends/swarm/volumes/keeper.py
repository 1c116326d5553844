"""Makes labels, constraints and guards match the records, and records volumes that are in use.

The reconciler does that all the time, and a command does for the volumes that it concerns. Each
step is idempotent, so they needn't take turns.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import time
from collections.abc import Collection, Iterable, Sequence

import docker.errors

from funker.backends.errors import BackendError, Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import MountSpec, Service, ServiceSpec, Task
from funker.backends.swarm.services import home_label
from funker.backends.swarm.services.components import GUARD_LABEL, component_of, is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import hostname, is_down, node_state
from funker.backends.swarm.services.service_reader import is_function, labels_of
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    crash_loop_reason,
    has_started,
    is_running,
    state_of,
    stopping_tasks,
)
from funker.backends.swarm.stranded_tasks import StrandedTasks
from funker.backends.swarm.volumes import first_home, guard, store
from funker.backends.swarm.volumes.driver import Driver
from funker.backends.swarm.volumes.record import Home, VolumeRecord
from funker.backends.swarm.volumes.rule import (
    Homes,
    governed_mounts,
    is_placed_by_funker,
    local_mounts,
    user_of,
)
from funker.protocol.conditions import Condition
from funker.spec.labels import stops_first

#: How long a command waits for guards to start, which includes the swarm's restart delay.
_SETTLE_TIMEOUT_S = 45.0
#: The value in `Keeper.unguarded` while there is no reason to think that a guard won't start.
UNCHECKED = Condition("note", "unchecked", "nothing protects its volumes from a prune yet")

#: The records, and all services as of a later time.
type _Listing = tuple[Homes, Sequence[Service]]


def needs_keeper(spec: ServiceSpec) -> bool:
    """Whether a service has a volume to guard or to give a home, or a constraint for one."""
    is_guarded = any(map(guard.is_plain, local_mounts(spec).values()))
    return is_guarded or bool(governed_mounts(spec) or home_label.home_constraints(spec))


class Keeper:
    """Only `unguarded`, `wake_problem` and `require_checked` are for other threads."""

    def __init__(self, engine: Engine, sources: Collection[str] | None = None) -> None:
        """With `sources`, it looks after the guards of these volumes only."""
        self._engine = engine
        self._sources = sources
        self._stranded = StrandedTasks(engine, self._may_wake)
        self._homes = Homes()
        self._users: list[Service] = []
        self._guards: list[Service] = []
        self._tasks: list[Task] = []
        #: The stamps that each running guard task has printed, by its ID.
        self._printed: dict[str, dict[str, str]] = {}
        #: The guard task that has found each volume, and its stamp, by node ID and volume name.
        self._found: dict[tuple[str, str], tuple[str, str]] = {}
        #: Why a service's volumes aren't safe during sleep, by its name. None if they are.
        self.unguarded: dict[str, Condition | None] = {}
        #: Whether the last pass has found a volume or a guard. True before the first.
        self.has_work = True

    def users_of(self, source: str) -> list[Service]:
        return [user for user in self._users if source in governed_mounts(user["Spec"])]

    def settle(self) -> None:
        """Update until the guards on available nodes run, or have failed."""
        deadline = time.monotonic() + _SETTLE_TIMEOUT_S
        while not self.update() and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL_S)

    def update(self, listing: _Listing | None = None, *, repair: bool = False) -> bool:
        """Make one pass, and return whether no guard is starting.

        Without a `listing`, it reads the swarm itself.
        Only the reconciler may `repair` stranded tasks, because a repair can outlast a command.
        """
        # If a service has just been removed, the next pass does without it.
        with self._engine.errors(), contextlib.suppress(Removed, docker.errors.NotFound):
            anchor = self._observe(listing)
            self._record_volumes_in_use()
            store.write_labels(self._engine, self._homes, {})
            for user in self._users:
                if is_placed_by_funker(user["Spec"]):
                    self._constrain(user)
            is_settled = self._guard(anchor)
            self._check_stamps()
            if repair:
                services = [*self._guards, *self._users]
                self._stranded.replace(services, self._tasks, self._homes.nodes)
            self.has_work = bool(self._users or self._guards)
            return is_settled
        return False

    def wake_problem(self, spec: ServiceSpec) -> str:
        """Return why `require_checked` will go on failing, because a guard can't run."""
        if (unguarded := self.unguarded.get(spec["Name"])) is None or unguarded.kind == "unchecked":
            return ""
        for record in self._homes.records_of(spec):
            for home in record.homes:
                if home.stamp and (home.node_id, record.source) not in self._found:
                    command = f"funker volume home {record.source} {home.hostname}"
                    return f"{unguarded.message}. `{command}` accepts its volume unchecked"
        return ""

    def require_checked(self, spec: ServiceSpec) -> None:
        """Raise `BackendError` unless the guards that have found its volumes are still running."""
        homes, found = self._homes, self._found
        if governed_mounts(spec) and spec["Name"] not in self.unguarded:
            raise BackendError("its volumes haven't been checked yet")
        for record in homes.records_of(spec):
            for home in record.homes:
                node = homes.node(home)
                if home.stamp and not home.is_replaced and node and node_state(node) == "ready":
                    task, stamp = found.get((home.node_id, record.source), ("", ""))
                    is_same = stamp == home.stamp
                    if not is_same or state_of(self._engine.api.inspect_task(task)) != "running":
                        raise BackendError(f"its volume {record.source} hasn't been checked")
        if obstacle := homes.obstacle(spec):
            raise BackendError(obstacle.problem)

    def record(self, record: VolumeRecord, homes: Sequence[Home]) -> bool:
        """Store a volume's first homes, unless another client has. Its readers keep their nodes."""
        for own in self._records_in_use(record.source)[:-1]:
            if not {*own.homes} <= {*homes}:
                store.save(self._engine, own)
        return bool(store.save(self._engine, record, homes=tuple(homes)))

    def release(self) -> None:
        """Remove all guards, after the controller. Users are then free to replace a volume."""
        self._observe()
        for service in self._guards:
            self._remove(service)
        running = {task["ServiceID"] for task in self._tasks if is_running(task)}
        for record in self._homes.records.values():
            if running & {user["ID"] for user in self.users_of(record.source)}:
                self._save_homes(record, map(_unstamped, record.homes))

    def _may_wake(self, spec: ServiceSpec) -> bool:
        with contextlib.suppress(BackendError):
            self.require_checked(spec)
            return True
        return False

    def _observe(self, listing: _Listing | None = None) -> Service | None:
        """Read the swarm, and return the controller's anchor."""
        api = self._engine.api
        self._homes, services = listing or (store.load(self._engine), api.services())
        self._guards = [each for each in services if GUARD_LABEL in labels_of(each)]
        self._users = [
            each
            for each in services
            if needs_keeper(each["Spec"]) and (is_function(each) or is_adopted_service(each))
        ]
        ids = [each["ID"] for each in (*self._users, *self._guards)]
        self._tasks = api.tasks(filters={"service": ids}) if ids else []
        return next((each for each in services if component_of(each) == "anchor"), None)

    def _tasks_of(self, service: Service) -> list[Task]:
        return [task for task in self._tasks if task["ServiceID"] == service["ID"]]

    def _record_volumes_in_use(self) -> None:
        written = {
            source
            for user in self._users
            for source, mount in governed_mounts(user["Spec"]).items()
            if not (mount.get("ReadOnly") or self._homes.record(source))
        }
        for source in sorted(written):
            if (records := self._records_in_use(source))[-1].homes:
                for record in records:
                    store.save(self._engine, record)
                self._homes = store.load(self._engine)

    def _records_in_use(self, source: str) -> list[VolumeRecord]:
        return first_home.records_in_use(source, self.users_of(source), self._tasks, self._homes)

    def _constrain(self, function: Service) -> None:
        """Through the API, a new constraint restarts only the tasks that violate it."""
        spec = function["Spec"]
        if self._homes.constraints(spec) != home_label.home_constraints(spec):
            constrained = functools.partial(_constrained, store.load(self._engine))
            Services(self._engine).change_spec(function, constrained)

    def _places(self, user: Service) -> Iterable[tuple[str, MountSpec]]:
        """Yield each volume to guard for a service, with the node's ID."""
        spec = user["Spec"]
        for source, mount in local_mounts(spec).items():
            if not guard.is_plain(mount):
                continue
            if source in governed_mounts(spec) and (
                record := self._homes.record(source, user_of(spec))
            ):
                rejoined = (node for home in record.homes for node in self._homes.successors(home))
                node_ids = record.node_ids | {node["ID"] for node in rejoined}
            else:  # it has no home, and is guarded wherever it has been used
                earlier = (each for each in self._guards if source in local_mounts(each["Spec"]))
                node_ids = {labels_of(each)[GUARD_LABEL] for each in earlier}
                node_ids |= {task["NodeID"] for task in self._tasks_of(user) if has_started(task)}
                if len(allowed := self._homes.allowed(spec)) == 1:
                    node_ids.add(allowed[0]["ID"])
            yield from ((node_id, mount) for node_id in node_ids)

    def _guard(self, anchor: Service | None) -> bool:
        places = {user["Spec"]["Name"]: [*self._places(user)] for user in self._users}
        sources = {mount["Source"] for own in places.values() for _, mount in own}
        guarded = self._to_guard(sources) if anchor else set()
        wanted: dict[str, dict[str, MountSpec]] = {
            labels_of(each)[GUARD_LABEL]: {} for each in self._guards
        }
        for node_id, mount in (place for own in places.values() for place in own):
            if mount["Source"] in guarded:
                wanted.setdefault(node_id, {})[mount["Source"]] = mount
        found: dict[tuple[str, str], tuple[str, str]] = {}
        problems = {id: self._guard_on(id, mounts, anchor, found) for id, mounts in wanted.items()}
        self._found = found
        self._printed = {task: self._printed[task] for task, _ in found.values()}

        def problem(node_id: str, source: str) -> Condition | None:
            if (node_id, source) not in found:
                return problems[node_id] if source in guarded else None
            if found[node_id, source][1].endswith(guard.NO_BIRTH_TIME):
                return _unprotected(f"the file system of {source} doesn't show if that is replaced")
            return None

        specs = {user["Spec"]["Name"]: user["Spec"] for user in self._users}
        self.unguarded = {
            name: _worst(problem(node_id, mount["Source"]) for node_id, mount in own)
            or _template_problem(specs[name])
            for name, own in places.items()
        }
        return UNCHECKED not in problems.values()

    def _to_guard(self, sources: set[str]) -> set[str]:
        """Omit the shared volumes that were created with a driver or options.

        No prune takes them, and a driver may refuse other nodes while a guard has its volume.
        """
        homeless = {source for source in sources if not self._homes.record(source)}
        volumes = (self._engine.api.volumes()["Volumes"] or ()) if homeless else ()
        spared = {each["Name"] for each in volumes if Driver.of_volume(each) != Driver()}
        return sources - (homeless & spared)

    def _guard_on(
        self,
        node_id: str,
        mounts: dict[str, MountSpec],
        anchor: Service | None,
        found: dict[tuple[str, str], tuple[str, str]],
    ) -> Condition | None:
        """Replace a node's guard if necessary, and add its stamps. Return why it doesn't run."""
        node = next((node for node in self._homes.nodes if node["ID"] == node_id), None)
        existing = [each for each in self._guards if labels_of(each)[GUARD_LABEL] == node_id]
        concerned = {*mounts}.union(*(local_mounts(each["Spec"]) for each in existing))
        if self._sources is not None and concerned.isdisjoint(self._sources):
            return None
        if not (node and mounts and anchor):
            for service in existing:
                self._remove(service)
            return None
        spec = guard.service_spec(anchor, node_id, mounts.values())
        current = next((each for each in existing if each["Spec"]["Name"] == spec["Name"]), None)
        outdated = [each for each in existing if each is not current]
        for service in () if is_down(node) else (*outdated, *filter(None, [current])):
            for task in filter(is_running, self._tasks_of(service)):
                if not self._printed.get(task["ID"]):
                    self._printed[task["ID"]] = guard.read_stamps(self._engine, service, task)
                for source, stamp in self._printed[task["ID"]].items():
                    found[node_id, source] = task["ID"], stamp
        tasks = self._tasks_of(current) if current else []
        is_guarded = any(is_running(task) and self._printed.get(task["ID"]) for task in tasks)
        for service in outdated:
            if is_guarded or not any(map(has_started, self._tasks_of(service))):
                self._remove(service)
        if current is None:
            guard.create(self._engine, spec)
        if is_guarded or node_state(node) in ("down", "drain"):
            return None
        reason = "the node is paused" if node_state(node) == "pause" else crash_loop_reason(tasks)
        if reason:
            return _unprotected(
                f"nothing protects its volumes on {hostname(node)} from a prune: {reason}"
            )
        return UNCHECKED

    def _remove(self, service: Service) -> None:
        Services(self._engine).remove(service, wait=False)

    def _check_stamps(self) -> None:
        stamps = {
            place: "" if stamp.endswith(guard.NO_BIRTH_TIME) else stamp
            for place, (_, stamp) in self._found.items()
        }
        used = {
            record.key for user in self._users for record in self._homes.records_of(user["Spec"])
        }
        for record in self._homes.records.values():
            if record.awaits_files and not any(map(is_function, self.users_of(record.source))):
                store.set_awaits_files(self._engine, record.source, value=False)  # none to scale
            checked = (self._homes.checked(home, record.source, stamps) for home in record.homes)
            # Whoever removes a volume after its last user means to.
            self._save_homes(record, checked if record.key in used else map(_unstamped, checked))
        # After a partition, the swarm would start the new replica while the old one still runs.
        for user in (each for each in self._users if stops_first(labels_of(each))):
            for task in stopping_tasks(self._tasks_of(user)):
                for source in governed_mounts(user["Spec"]):
                    stamps.pop((task.get("NodeID", ""), source), None)
        store.write_labels(self._engine, self._homes, stamps)

    def _save_homes(self, record: VolumeRecord, homes: Iterable[Home]) -> None:
        if (homes := tuple(homes)) != record.homes:
            store.save(self._engine, record, homes=homes)
            self._homes = store.load(self._engine)


def _unstamped(home: Home) -> Home:
    return Home(node_id=home.node_id, hostname=home.hostname)


def _unprotected(message: str) -> Condition:
    return Condition("note", "unprotected", message)


def _worst(conditions: Iterable[Condition | None]) -> Condition | None:
    return min(filter(None, conditions), key=lambda each: each.kind == "unchecked", default=None)


def _template_problem(spec: ServiceSpec) -> Condition | None:
    for source, mount in governed_mounts(spec).items():
        if guard.is_template(source) and guard.is_prunable(mount):
            return _unprotected(
                f"nothing protects its volume {source} from a prune: give it a fixed name"
            )
    return None


def _constrained(homes: Homes, spec: ServiceSpec) -> ServiceSpec:
    spec = copy.deepcopy(spec)
    home_label.set_home_constraints(spec, homes.constraints(spec))
    return spec
