"""Lists, creates, updates, scales and removes the services of a swarm."""

from __future__ import annotations

import copy
import itertools
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import docker.auth
import docker.errors

from funker.backends.errors import BackendError, NameTaken, NoPolicy, Removed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.network import gone_network
from funker.backends.swarm.services.placement import Node, is_down
from funker.backends.swarm.services.service_reader import (
    Service,
    container_of,
    grace_of,
    is_function,
    policies_of,
    replicas_wanted,
    stack_of,
)
from funker.backends.swarm.services.tasks import (
    OVER,
    POLL,
    Task,
    dead_slots,
    leaving_tasks,
    orphaned,
    state_of,
    surplus_replicas,
)
from funker.names import lookup
from funker.progress_log import announce
from funker.spec.labels import FUNCTION_LABEL, PINNED_LABEL, read_policies

#: Attempts to write a service when concurrent updates cause version conflicts.
_ATTEMPTS = 5
#: Extra time after the stop grace period for the swarm to report that a replica has stopped.
_REMOVAL_S = 30.0
#: Interval between attempts to make the swarm stop surplus replicas.
_REMINDER_S = 2.0
#: States of an unfinished update or rollback, which the swarm or an operator must complete first.
_UPDATING = ("updating", "paused", "rollback_started", "rollback_paused")


class Services:
    """The services of a swarm. Updates use optimistic concurrency, and retry on a conflict."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: The nodes that were down at the last call of `functions` or `tasks`. The swarm still
        #: reports their tasks as running.
        self.lost_nodes: Sequence[Node] = ()

    def functions(self) -> list[Service]:
        """Return the functions' services with replica counts, excluding replicas on down nodes."""
        with self._engine.errors():
            services: list[Service] = self._engine.api.services(
                filters={"label": FUNCTION_LABEL}, status=True
            )
            self._find_lost_nodes()
            lost = Counter(
                task["ServiceID"]
                for node in self.lost_nodes
                for task in self._engine.api.tasks(filters={"node": node["ID"]})
                if state_of(task) == "running"
            )
        for service in services:
            if number := lost[service["ID"]]:
                counts = service["ServiceStatus"]
                counts["RunningTasks"] = max(0, counts["RunningTasks"] - number)
        return [service for service in services if is_function(service)]

    def function(self, name: str) -> Service:
        """Return the function with this full or short name."""
        services = {service["Spec"]["Name"]: service for service in self.functions()}
        stacks = {full: stack_of(service) for full, service in services.items()}
        return services[lookup.choose(name, stacks)]

    def named(self, name: str) -> Service | None:
        """Return the service with exactly this name, whether or not it is a function."""
        with self._engine.errors():
            found: list[Service] = self._engine.api.services(filters={"name": name})
        return next((service for service in found if service["Spec"]["Name"] == name), None)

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
        self._find_lost_nodes()
        return orphaned(tasks, {node["ID"] for node in self.lost_nodes})

    def _find_lost_nodes(self) -> None:
        self.lost_nodes = [node for node in self._engine.api.nodes() if is_down(node)]

    def create(self, wanted: dict[str, Any]) -> None:
        try:
            self._engine.api.create_service(
                wanted["TaskTemplate"],
                name=wanted["Name"],
                labels=wanted["Labels"],
                mode=wanted["Mode"],
                update_config=wanted.get("UpdateConfig"),
                endpoint_spec=wanted.get("EndpointSpec"),
            )
        except docker.errors.APIError as exc:
            if "name conflicts" in str(exc.explanation):
                raise NameTaken(
                    f"{wanted['Name']} was just created by another deploy", hint="Deploy again."
                ) from exc
            raise gone_network(exc) or exc from exc.__cause__

    def update(self, identity: str, wanted: dict[str, Any], *, restart: bool = False) -> None:
        """Write a new spec, but keep the autoscaler's replica count, clamped to the new limits.

        With `restart`, all tasks are replaced, like `docker service update --force`.
        """
        policy = read_policies(wanted.get("Labels") or {}).followed
        for attempt in itertools.count(1):
            newest = self._newest(identity, wanted["Name"])
            # Resetting this counter would restart all tasks.
            force = newest["Spec"]["TaskTemplate"].get("ForceUpdate") or 0
            wanted["TaskTemplate"]["ForceUpdate"] = force + 1 if restart else force
            now = replicas_wanted(newest["Spec"])
            if policy and now is not None and policies_of(newest).followed:
                wanted["Mode"] = {"Replicated": {"Replicas": max(1, policy.clamp(now))}}
            try:
                self._engine.api.update_service(
                    identity,
                    newest["Version"]["Index"],
                    task_template=wanted["TaskTemplate"],
                    name=wanted["Name"],
                    labels=wanted.get("Labels") or {},
                    mode=wanted["Mode"],
                    update_config=wanted.get("UpdateConfig"),
                    rollback_config=wanted.get("RollbackConfig"),
                    endpoint_spec=wanted.get("EndpointSpec"),
                )
                return
            except docker.errors.APIError as exc:
                if not _is_outdated(exc) or attempt == _ATTEMPTS:
                    raise gone_network(exc) or exc from exc.__cause__

    def scale(self, service: Service, replicas: int) -> bool:
        """Set the replica count, and return whether anything changed. Pins autoscaled functions."""

        def pin(newest: Service) -> None:
            _set_replicas(newest["Spec"], replicas)
            if policies_of(newest).scale is not None:
                newest["Spec"]["Labels"][PINNED_LABEL] = "true"

        return self._edit(service, pin)

    def autoscale(self, service: Service, replicas: int) -> bool:
        """Like `scale`, but skips functions that a user has pinned.

        Doesn't scale down a function that was redeployed since `service` was read.
        """

        def choose(newest: Service) -> None:
            is_deployed = container_of(newest) != container_of(service)
            if is_deployed and replicas < (replicas_wanted(newest["Spec"]) or 0):
                return
            if policies_of(newest).followed is not None:
                _set_replicas(newest["Spec"], replicas)

        return self._edit(service, choose, known=service)

    def put_back(self, service: Service, spec: Mapping[str, Any]) -> bool:
        """Restore an earlier spec, but keep the replica count.

        Returns False if the function was redeployed since `service` was read.
        """

        def restore(newest: Service) -> None:
            if container_of(newest) != container_of(service):
                return
            force = newest["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
            newest["Spec"] = {**copy.deepcopy(dict(spec)), "Mode": newest["Spec"]["Mode"]}
            newest["Spec"]["TaskTemplate"]["ForceUpdate"] = force

        return self._edit(service, restore)

    def unpin(self, service: Service) -> bool:
        """Resume autoscaling, and return whether the function was pinned. Raises `NoPolicy`."""

        def let_go(newest: Service) -> None:
            if policies_of(newest).scale is None:
                raise NoPolicy(newest["Spec"]["Name"], stack=stack_of(newest))
            newest["Spec"]["Labels"].pop(PINNED_LABEL, None)

        return self._edit(service, let_go)

    def renew_login(self, identity: str, image: str) -> None:
        """Send this machine's registry credentials, because the stored ones may have expired."""
        if "@" not in image:  # a local image, which has no registry
            return
        registry, _ = docker.auth.resolve_repository_name(image)
        if login := docker.auth.get_config_header(self._engine.api, registry):
            self._edit(
                {"ID": identity, "Spec": {"Name": identity}}, lambda _: None, login=login.decode()
            )

    def _newest(self, identity: str, name: str) -> Service:
        try:
            newest: Service = self._engine.api.inspect_service(identity)
        except docker.errors.NotFound as exc:
            raise Removed(name) from exc
        return newest

    def _edit(
        self,
        service: Service,
        change: Callable[[Service], None],
        known: Service | None = None,
        login: str = "",
    ) -> bool:
        """Apply `change` to the service's latest spec, and return whether the spec was written.

        The first attempt uses `cached`, the service as the caller read it, to save a request. An
        unchanged spec is only written if there is a `login` to send.
        """
        for attempt in itertools.count(1):
            newest = known or self._newest(service["ID"], service["Spec"]["Name"])
            newest = copy.deepcopy(newest)
            known = None
            before = copy.deepcopy(newest["Spec"])
            change(newest)
            if newest["Spec"] == before and not login:
                return False
            try:
                self._write(newest, login)
                return True
            except docker.errors.APIError as exc:
                if not _is_outdated(exc) or attempt == _ATTEMPTS:
                    raise
        raise AssertionError  # unreachable

    def revive(self, service: Service) -> bool:
        """Make the swarm refill dead slots, and return whether it did. Live replicas keep running.

        A restart policy can leave a slot empty forever (condition `none`, or no attempts left), and
        an update with the same spec has no effect. But a rollback refills all slots, whatever
        happened to their tasks, and a rollback to an identical spec restarts no live replica.
        """
        newest: Service = self._engine.api.inspect_service(service["ID"])
        if (newest.get("UpdateStatus") or {}).get("State") in _UPDATING:
            return False
        if not dead_slots(newest["Spec"], self.tasks(service)):
            return False
        try:
            if newest.get("PreviousSpec") != newest["Spec"]:
                self._write(newest)
                newest = self._engine.api.inspect_service(service["ID"])
                if newest.get("PreviousSpec") != newest["Spec"]:
                    return False  # another client has just changed the service
            self._write(newest, rollback="previous")
        except docker.errors.APIError as exc:
            if _is_outdated(exc):
                return False
            raise
        return True

    def end_surplus(self, service: Service) -> None:
        """Make the swarm stop surplus replicas, which two races in its orchestrator leave behind.

        One-shot replicas exit all the time. If one exits just as the swarm is about to stop it, the
        swarm stops none of the surplus replicas (the manager logs "failed to update task to REMOVE:
        update out of sequence"). If one exits while the swarm updates its slot, the slot gets two
        replicas. The swarm only corrects either when the service is written again. Writing the same
        spec is enough, and restarts nothing.
        """
        newest: Service = self._engine.api.inspect_service(service["ID"])
        if (newest.get("UpdateStatus") or {}).get("State") in _UPDATING:
            return
        if not surplus_replicas(newest["Spec"], self.tasks(service)):
            return
        try:
            self._write(newest)
        except docker.errors.APIError as exc:
            if not _is_outdated(exc):  # a concurrent write has the same effect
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
                alive = [task["ID"] for task in tasks if state_of(task) not in OVER]
                self._engine.api.remove_service(service["ID"])
            except (Removed, docker.errors.NotFound):  # another client has removed it
                return

            def count_alive() -> int:
                alive[:] = [task for task in alive if not self._is_over(task)]
                return len(alive)

            self._wait_for_stops(service, "removed", count_alive, quietly=quietly)

    def wait_for_surplus(self, service: Service) -> None:
        remind_at = time.monotonic() + _REMINDER_S

        def count_surplus() -> int:
            nonlocal remind_at
            tasks = self.tasks(service)
            surplus = surplus_replicas(service["Spec"], tasks)
            if surplus and time.monotonic() >= remind_at:
                self.end_surplus(service)
                remind_at = time.monotonic() + _REMINDER_S
            return surplus + len(leaving_tasks(tasks))

        self._wait_for_stops(service, "scaled", count_surplus)

    def _wait_for_stops(
        self, service: Service, done: str, count_left: Callable[[], int], *, quietly: bool = False
    ) -> None:
        name = service["Spec"]["Name"]
        give_up = time.monotonic() + grace_of(service["Spec"]) + _REMOVAL_S
        shown = 0
        while count := count_left():
            if count != shown and not quietly:
                announce(f"{name}: {count} replica{'' if count == 1 else 's'} finishing")
            shown = count
            if time.monotonic() > give_up:
                raise BackendError(
                    f"{name} is {done}, but {shown} of its replicas haven't stopped in time",
                    hint="See `docker node ls` for nodes that are down.",
                )
            time.sleep(POLL)

    def _is_over(self, task: str) -> bool:
        try:
            return state_of(self._engine.api.inspect_task(task)) in OVER
        except docker.errors.NotFound:
            return True


def _set_replicas(spec: dict[str, Any], replicas: int) -> None:
    if replicas_wanted(spec) is None:
        raise BackendError(
            f"{spec['Name']} has no number of replicas (its mode is "
            f"{', '.join(spec['Mode']).lower()})",
            hint="Only services of the mode `replicated` can be scaled.",
        )
    spec["Mode"]["Replicated"]["Replicas"] = replicas


def _is_outdated(error: docker.errors.APIError) -> bool:
    return "out of sequence" in str(error.explanation)
