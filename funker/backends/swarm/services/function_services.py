"""Lists, creates, updates, scales and removes the services of a swarm."""

from __future__ import annotations

import copy
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import docker.auth
import docker.errors

from funker.backends.errors import (
    BackendError,
    NameTaken,
    NoPolicy,
    NotAFunction,
    Overtaken,
    Removed,
)
from funker.backends.operations.locks import require_lock
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.engine.version_conflicts import is_version_conflict, retry_on_conflict
from funker.backends.swarm.services.adoption_records import announce_write
from funker.backends.swarm.services.availability import require_no_mtu_change
from funker.backends.swarm.services.components import is_adoptable, is_adopted_service
from funker.backends.swarm.services.network import removed_network_error
from funker.backends.swarm.services.placement import add_constraint, is_down
from funker.backends.swarm.services.service_reader import (
    access_of,
    container_of,
    desired_replicas,
    grace_period_of,
    is_function,
    labels_of,
    policies_of,
    stack_of,
)
from funker.backends.swarm.services.tasks import (
    POLL_INTERVAL_S,
    TERMINAL_STATES,
    dead_slots,
    live_tasks,
    mark_orphaned,
    revision_of,
    state_of,
    stopping_tasks,
    surplus_replicas,
)
from funker.names import lookup
from funker.progress_log import report_progress
from funker.spec.access import Access, OtherVersions, with_access
from funker.spec.labels import FUNCTION_LABEL, PINNED_LABEL, STOPPED_LABEL, read_policies

#: Extra time after the stop grace period for the swarm to report that a replica has stopped.
_STOP_TIMEOUT_MARGIN_S = 30.0
#: Interval between attempts to make the swarm stop surplus replicas.
_SURPLUS_RETRY_INTERVAL_S = 2.0
#: States of an unfinished update or rollback, which the swarm or an operator must complete first.
_UPDATING_STATES = ("updating", "paused", "rollback_started", "rollback_paused")


class Services:
    """The services of a swarm. Updates use optimistic concurrency, and retry on a conflict."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: The nodes at the last call of `functions` or `tasks`.
        self._nodes: Sequence[Node] = ()

    @property
    def lost_nodes(self) -> Sequence[Node]:
        """The nodes that were last seen down. The swarm still reports their tasks as running."""
        return [node for node in self._nodes if is_down(node)]

    def functions(self) -> list[Service]:
        """Return the functions' services, as `with_counts` does."""
        return [*filter(is_function, self.with_counts({"label": FUNCTION_LABEL})[0])]

    def with_counts(
        self, filters: dict[str, str] | None = None
    ) -> tuple[list[Service], Sequence[Node]]:
        """Return services with replica counts, excluding replicas on down nodes, and all nodes."""
        with self._engine.errors():
            services: list[Service] = self._engine.api.services(filters=filters, status=True)
            self._nodes = self._engine.api.nodes()
            lost = Counter(
                task["ServiceID"]
                for node in self.lost_nodes
                for task in self._engine.api.tasks(filters={"node": node["ID"]})
                if state_of(task) == "running"
            )
        for service in services:
            if (lost_count := lost[service["ID"]]) and (counts := service.get("ServiceStatus")):
                counts["RunningTasks"] = max(0, counts.get("RunningTasks", 0) - lost_count)
        return services, self._nodes

    def function(self, name: str) -> Service:
        """Return the function with this full or short name.

        Raises `NotAFunction` for the full name of an adopted service, and for its short name unless
        a function has that, too. Also raises like `require_no_mtu_change`.
        """
        functions = {service["Spec"]["Name"]: service for service in self.functions()}
        require_no_mtu_change(self._nodes)
        if name in functions:
            return functions[name]
        with self._engine.errors():
            adopted = [*filter(is_adopted_service, self._engine.api.services())]
        stacks = _stacks(functions.values())
        matches = sorted(
            full_name
            for full_name, stack in _stacks(adopted).items()
            if name in (full_name, lookup.short(full_name, stack))
        )
        if name in matches:
            raise NotAFunction(name, [name])
        if matches and name not in map(lookup.short, stacks, stacks.values(), strict=True):
            raise NotAFunction(name, matches)
        return functions[lookup.resolve_name(name, stacks)]

    def function_or_adopted(self, name: str) -> Service:
        """Like `function`, but also returns an adopted service."""
        try:
            return self.function(name)
        except NotAFunction as error:
            return self.existing(error.service())

    def named(self, name: str) -> Service | None:
        """Return the service with exactly this name, whether or not it is a function."""
        with self._engine.errors():
            candidates: list[Service] = self._engine.api.services(filters={"name": name})
        return next((service for service in candidates if service["Spec"]["Name"] == name), None)

    def existing(self, name: str) -> Service:
        service = self.named(name)
        if service is None:
            raise Removed(name)
        return service

    def tasks(self, service: Service) -> list[Task]:
        """Return the service's task history. Tasks on nodes that are down are marked orphaned."""
        try:
            tasks: list[Task] = self._engine.api.tasks(filters={"service": service["ID"]})
        except docker.errors.NotFound as exc:
            raise Removed(service["Spec"]["Name"]) from exc
        self._nodes = self._engine.api.nodes()
        return mark_orphaned(tasks, {node["ID"] for node in self.lost_nodes})

    def create(self, desired_spec: ServiceSpec) -> None:
        try:
            self._engine.api.create_service(
                desired_spec["TaskTemplate"],
                name=desired_spec["Name"],
                labels=desired_spec["Labels"],
                mode=desired_spec["Mode"],
                update_config=desired_spec.get("UpdateConfig"),
                endpoint_spec=desired_spec.get("EndpointSpec"),
            )
        except docker.errors.APIError as exc:
            if "name conflicts" in str(exc.explanation):
                raise NameTaken(
                    f"{desired_spec['Name']} was just created by another deploy",
                    hint="Deploy again.",
                ) from exc
            raise removed_network_error(exc) or exc from exc.__cause__

    def create_for(self, function: str, spec: ServiceSpec) -> Service:
        """Create a service, unless this command loses the function's operation record."""
        require_lock(function)
        self.create(spec)
        service = self.existing(spec["Name"])
        try:
            require_lock(function)
        except Overtaken:  # the new holder may have looked for the service too early
            self.remove(service, wait=False)
            raise
        return service

    def update(
        self,
        service_id: str,
        desired_spec: ServiceSpec,
        *,
        restart: bool = False,
        is_undo: bool = False,
        check: Callable[[Service], None] = lambda _: None,
    ) -> None:
        """Write a new spec, but keep the autoscaler's replica count, clamped to the new limits.

        With `restart`, all tasks are replaced, like `docker service update --force`. `check` gets
        the service that the write would replace, and may raise.
        """
        labels = desired_spec.get("Labels") or {}
        policy = read_policies(labels).active_scale

        def read_and_write() -> None:
            latest = self._inspect(service_id, desired_spec["Name"])
            require_lock(desired_spec["Name"])
            check(latest)
            # Any change of this counter restarts all tasks. An undo keeps the earlier tasks.
            force = (desired_spec if is_undo else latest["Spec"])["TaskTemplate"].get("ForceUpdate")
            force = force or 0
            desired_spec["TaskTemplate"]["ForceUpdate"] = force + 1 if restart else force
            replicas = desired_replicas(latest["Spec"])
            if policy and replicas is not None and policies_of(latest).active_scale:
                desired_spec["Mode"] = {"Replicated": {"Replicas": max(1, policy.clamp(replicas))}}
            self._engine.api.update_service(
                service_id,
                latest["Version"]["Index"],
                task_template=desired_spec["TaskTemplate"],
                name=desired_spec["Name"],
                labels=self._labels_replacing(latest, desired_spec),
                mode=desired_spec["Mode"],
                update_config=desired_spec.get("UpdateConfig"),
                rollback_config=desired_spec.get("RollbackConfig"),
                endpoint_spec=desired_spec.get("EndpointSpec"),
            )

        try:
            retry_on_conflict(read_and_write)
        except docker.errors.APIError as exc:
            raise removed_network_error(exc) or exc from exc.__cause__

    def _labels_replacing(self, latest: Service, spec: ServiceSpec) -> dict[str, str]:
        """Return the spec's labels, with the access of the replicas that the spec replaces."""

        def old_revisions() -> set[str]:
            live = (task["Spec"] for task in live_tasks(self.tasks(latest)))
            revisions = map(revision_of, (latest["Spec"]["TaskTemplate"], *live))
            return {*revisions} - {revision_of(spec["TaskTemplate"])}

        labels = spec.get("Labels") or {}
        replaced = OtherVersions.from_labels(labels_of(latest)).replaced_by(
            access_of(latest), Access.from_labels(labels), old_revisions
        )
        return replace(OtherVersions.from_labels(labels), replaced=replaced).applied_to(labels)

    def scale(self, service: Service, replicas: int) -> bool:
        """Set the replica count, and return whether anything changed. Pins autoscaled functions."""

        def pin(latest: Service) -> None:
            _set_replicas(latest["Spec"], replicas)
            if policies_of(latest).scale is not None:
                latest["Spec"]["Labels"][PINNED_LABEL] = "true"

        return self._edit(service, pin)

    def autoscale(self, service: Service, replicas: int) -> bool:
        """Like `scale`, but skips functions that a user has pinned.

        Doesn't scale down a function that was redeployed since `service` was read.
        """

        def apply(latest: Service) -> None:
            is_redeployed = container_of(latest) != container_of(service)
            if is_redeployed and replicas < (desired_replicas(latest["Spec"]) or 0):
                return
            if policies_of(latest).active_scale is not None:
                _set_replicas(latest["Spec"], replicas)

        return self._edit(service, apply, cached=service)

    def set_replicas_if(
        self, service: Service, replicas: int, condition: Callable[[Service], bool]
    ) -> bool:
        """Change only the replica count, if the latest version of the service meets a condition."""

        def apply(latest: Service) -> None:
            if condition(latest):
                _set_replicas(latest["Spec"], replicas)

        return self._edit(service, apply)

    def replace_spec(self, service: Service, spec: ServiceSpec) -> None:
        """Write a whole spec. Fails if the service has changed meanwhile."""
        if is_adoptable(service):
            announce_write(self._engine, service, spec)
        self._write({**service, "Spec": spec})

    def set_label(self, service: Service, name: str, value: str | None) -> None:
        """Set a label of the service, or remove it if `value` is None. Restarts no task."""

        def apply(latest: Service) -> None:
            labels = {key: text for key, text in labels_of(latest).items() if key != name}
            latest["Spec"]["Labels"] = labels if value is None else {**labels, name: value}

        self._edit(service, apply)

    def add_constraint(self, service: Service, constraint: str) -> None:
        """Add a placement constraint, unless the function was redeployed since it was read."""

        def apply(latest: Service) -> None:
            if container_of(latest) == container_of(service):
                add_constraint(latest["Spec"], constraint)

        self._edit(service, apply)

    def change_spec(self, service: Service, change: Callable[[ServiceSpec], ServiceSpec]) -> None:
        """Replace the service's latest spec with what `change` returns for it."""

        def apply(latest: Service) -> None:
            latest["Spec"] = change(latest["Spec"])

        self._edit(service, apply)

    def restore_spec(
        self,
        service: Service,
        spec: ServiceSpec,
        adjust: Callable[[ServiceSpec], ServiceSpec] = lambda spec: spec,
    ) -> bool:
        """Restore an earlier spec, but keep the replica count, and widen no access.

        `adjust` may change the result before it is written. Returns False if the function was
        redeployed since `service` was read.
        """

        def restore(latest: Service) -> None:
            if container_of(latest) != container_of(service):
                return
            force = latest["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
            earlier = access_of({"Spec": spec})
            access = earlier.limited_to(access_of(latest))
            networks = latest["Spec"]["TaskTemplate"].get("Networks") or []
            latest["Spec"] = {**copy.deepcopy(spec), "Mode": latest["Spec"]["Mode"]}
            latest["Spec"]["Labels"] = with_access(labels_of(latest), access)
            latest["Spec"]["TaskTemplate"]["ForceUpdate"] = force
            if access != earlier:  # an app that has become private stays off the network `funker`
                latest["Spec"]["TaskTemplate"]["Networks"] = networks
            latest["Spec"] = adjust(latest["Spec"])

        return self._edit(service, restore)

    def set_upcoming_access(self, service: Service, upcoming: Access | None) -> Access | None:
        """See `AccessManager.set_upcoming_access`."""
        others = OtherVersions()

        def apply(latest: Service) -> None:
            nonlocal others
            labels = labels_of(latest)
            others = OtherVersions.from_labels(labels)
            latest["Spec"]["Labels"] = replace(others, upcoming=upcoming).applied_to(labels)

        self._edit(service, apply, cached=service)
        return others.upcoming

    def unpin(self, service: Service) -> bool:
        """Resume autoscaling, and return whether the function was pinned. Raises `NoPolicy`."""

        def remove_pin(latest: Service) -> None:
            if policies_of(latest).scale is None:
                raise NoPolicy(latest["Spec"]["Name"], stack=stack_of(latest))
            latest["Spec"]["Labels"].pop(PINNED_LABEL, None)
            latest["Spec"]["Labels"].pop(STOPPED_LABEL, None)

        return self._edit(service, remove_pin)

    def set_options(self, service: Service, *, arguments: list[str], variables: list[str]) -> None:
        """Replace the arguments and the environment of any service, and keep all else."""

        def replace_options(latest: Service) -> None:
            container = latest["Spec"]["TaskTemplate"]["ContainerSpec"]
            if arguments != (container.get("Args") or []):
                container["Args"] = arguments
            if variables != (container.get("Env") or []):
                container["Env"] = variables

        self._edit(service, replace_options)

    def renew_login(self, service_id: str, image: str) -> None:
        """Send this machine's registry credentials, because the stored ones may have expired."""
        if "@" not in image:  # a local image, which has no registry
            return
        registry, _ = docker.auth.resolve_repository_name(image)
        if login := docker.auth.get_config_header(self._engine.api, registry):
            self._edit(
                {"ID": service_id, "Spec": {"Name": service_id}},
                lambda _: None,
                login=login.decode(),
            )

    def _inspect(self, service_id: str, name: str) -> Service:
        try:
            latest: Service = self._engine.api.inspect_service(service_id)
        except docker.errors.NotFound as exc:
            raise Removed(name) from exc
        return latest

    def _edit(
        self,
        service: Service,
        change: Callable[[Service], None],
        cached: Service | None = None,
        login: str = "",
    ) -> bool:
        """Apply `change` to the service's latest spec, and return whether the spec was written.

        The first attempt uses `cached`, the service as the caller read it, to save a request. An
        unchanged spec is only written if there is a `login` to send.
        """

        def read_and_write() -> bool:
            nonlocal cached
            latest = copy.deepcopy(cached or self._inspect(service["ID"], service["Spec"]["Name"]))
            cached = None
            before = copy.deepcopy(latest["Spec"])
            change(latest)
            if latest["Spec"] == before and not login:
                return False
            require_lock(latest["Spec"]["Name"])
            if latest["Spec"]["Mode"] != before["Mode"] and is_adoptable(latest):
                announce_write(self._engine, {**latest, "Spec": before}, latest["Spec"])
            self._write(latest, login)
            return True

        return retry_on_conflict(read_and_write)

    def revive(self, service: Service) -> bool:
        """Make the swarm refill dead slots, and return whether it did. Live replicas keep running.

        A restart policy can leave a slot empty forever (condition `none`, or no attempts left), and
        an update with the same spec has no effect. But a rollback refills all slots, whatever
        happened to their tasks, and a rollback to an identical spec restarts no live replica.
        """
        latest: Service = self._engine.api.inspect_service(service["ID"])
        if (latest.get("UpdateStatus") or {}).get("State") in _UPDATING_STATES:
            return False
        if not dead_slots(latest["Spec"], self.tasks(service)):
            return False
        try:
            return self.roll_back_in_place(latest)
        except docker.errors.APIError as exc:
            if is_version_conflict(exc):
                return False
            raise

    def roll_back_in_place(self, service: Service) -> bool:
        """Make the spec its own previous spec, and roll back to it. Return whether that worked."""
        if service.get("PreviousSpec") != service["Spec"]:
            self.replace_spec(service, service["Spec"])
            service = self._engine.api.inspect_service(service["ID"])
            if service.get("PreviousSpec") != service["Spec"]:
                return False  # another client has just changed the service
        self._write(service, rollback="previous")
        return True

    def stop_surplus(self, service: Service) -> None:
        """Make the swarm stop surplus replicas, which two races in its orchestrator leave behind.

        One-shot replicas exit all the time. If one exits just as the swarm is about to stop it, the
        swarm stops none of the surplus replicas (the manager logs "failed to update task to REMOVE:
        update out of sequence"). If one exits while the swarm updates its slot, the slot gets two
        replicas. The swarm only corrects either when the service is written again. Writing the same
        spec is enough, and restarts nothing.
        """
        latest: Service = self._engine.api.inspect_service(service["ID"])
        if (latest.get("UpdateStatus") or {}).get("State") in _UPDATING_STATES:
            return
        if not surplus_replicas(latest["Spec"], self.tasks(service)):
            return
        try:
            self.replace_spec(latest, latest["Spec"])
        except docker.errors.APIError as exc:
            if not is_version_conflict(exc):  # a concurrent write has the same effect
                raise

    def _write(self, service: Service, login: str = "", **options: str) -> None:
        """Write a spec that the API returned, with the caller's changes.

        docker-py's `update_service` would drop the fields that it doesn't support. Without a
        `login`, the swarm keeps the service's registry credentials.
        """
        api = self._engine.api
        url = api._url("/services/{0}/update", service["ID"])
        version = {"version": service["Version"]["Index"]}
        headers = {"X-Registry-Auth": login} if login else {}
        api._raise_for_status(
            api._post_json(url, data=service["Spec"], params=version | options, headers=headers)
        )

    def remove(self, service: Service, *, wait: bool = True, quietly: bool = False) -> None:
        """Remove the service. With `wait`, block until its containers have stopped."""
        with self._engine.errors():
            try:
                tasks = self.tasks(service) if wait else []
                alive = [task["ID"] for task in tasks if state_of(task) not in TERMINAL_STATES]
                self._engine.api.remove_service(service["ID"])
            except Removed, docker.errors.NotFound:  # another client has removed it
                return

            def count_alive() -> int:
                alive[:] = [task for task in alive if not self._is_finished(task)]
                return len(alive)

            self._wait_for_stops(service, "removed", count_alive, quietly=quietly)

    def wait_for_surplus(
        self, service: Service, fetch: Callable[[], list[Task]] | None = None
    ) -> None:
        """Block until the surplus replicas have stopped. `fetch` lists the tasks for each poll."""
        remind_at = time.monotonic() + _SURPLUS_RETRY_INTERVAL_S

        def count_surplus() -> int:
            nonlocal remind_at
            require_lock(service["Spec"]["Name"])
            tasks = fetch() if fetch else self.tasks(service)
            surplus = surplus_replicas(service["Spec"], tasks)
            if surplus and time.monotonic() >= remind_at:
                self.stop_surplus(service)
                remind_at = time.monotonic() + _SURPLUS_RETRY_INTERVAL_S
            return surplus + len(stopping_tasks(tasks))

        self._wait_for_stops(service, "scaled", count_surplus)

    def _wait_for_stops(
        self,
        service: Service,
        action: str,
        count_remaining: Callable[[], int],
        *,
        quietly: bool = False,
    ) -> None:
        name = service["Spec"]["Name"]
        deadline = time.monotonic() + grace_period_of(service["Spec"]) + _STOP_TIMEOUT_MARGIN_S
        last_count = 0
        while count := count_remaining():
            if count != last_count and not quietly:
                report_progress(f"{name}: {count} replica{'' if count == 1 else 's'} finishing")
            last_count = count
            if time.monotonic() > deadline:
                raise BackendError(
                    f"{name} is {action}, but {last_count} of its replicas haven't stopped in time",
                    hint="See `docker node ls` for nodes that are down.",
                )
            time.sleep(POLL_INTERVAL_S)

    def _is_finished(self, task: str) -> bool:
        try:
            return state_of(self._engine.api.inspect_task(task)) in TERMINAL_STATES
        except docker.errors.NotFound:
            return True


def _stacks(services: Iterable[Service]) -> dict[str, str]:
    return {service["Spec"]["Name"]: stack_of(service) for service in services}


def _set_replicas(spec: ServiceSpec, replicas: int) -> None:
    if desired_replicas(spec) is None:
        raise BackendError(
            f"{spec['Name']} has no number of replicas (its mode is "
            f"{', '.join(spec['Mode']).lower()})",
            hint="Only services of the mode `replicated` can be scaled.",
        )
    spec["Mode"]["Replicated"]["Replicas"] = replicas
