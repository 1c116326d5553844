"""Updates the controller one component at a time, and rolls back on failure.

Invariant: a prefix of the components in `ORDER` has the new specs, and the rest have the old ones.
A rollback runs in reverse order, and stops at a component that can't be restored, such as a job
service whose store was migrated. So the controller is always in a state that a successful update
also passes through.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import Self

from funker.backends.errors import BackendError, ControllerFailed, NoNodeFits
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.images.image_distribution import pull_on_nodes
from funker.backends.swarm.install import component_homes, component_update, node_affinity
from funker.backends.swarm.install.address import certificate_copies, gateway_return, homes
from funker.backends.swarm.install.job_store import diagnosis
from funker.backends.swarm.install.service_writer import check_owners, plan_change
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
)
from funker.backends.swarm.services.tasks import is_running
from funker.backends.swarm.temporary_service import poll_tasks
from funker.progress_log import report_progress

#: The update order. Anchors come early: they prove that the image runs on every node, and no
#: request depends on them. The gateway is last, because only its restart closes a port that
#: browsers use.
ORDER = (
    "registry",
    "registry-door",
    "anchor",
    "router",
    "reconciler",
    "jobs",
    *components.HTTPS_COMPONENTS,
    "gateway",
)

#: After this time, a new gateway may start on any node. The reconciler then moves it home.
_SCHEDULING_TIMEOUT_S = 10.0

_CONTINUE_HINT = "Repeat `funker up` to continue, or remove the services with `funker down`."
_ROLLED_BACK_HINT = "The controller was rolled back, and has its previous version and settings."


def check_schedulable(
    engine: Engine, specs: Mapping[str, ServiceSpec], before: Sequence[Service]
) -> None:
    """Raise `BackendError` if an update needs nodes that the swarm lacks. Changes nothing."""
    current = {components.component_of(service): service for service in before}
    if not current.keys() & specs.keys():
        return
    nodes = engine.api.nodes()
    for component, spec in specs.items():
        if not component_homes.runs_at_home(spec):  # whoever gives it a home has checked that
            eligible = eligible_nodes(spec["TaskTemplate"], nodes)
            _check_nodes(engine, spec, eligible, current.get(component))


def prepare(engine: Engine, specs: Mapping[str, ServiceSpec], before: Sequence[Service]) -> None:
    """Check that the new specs are schedulable, and pre-pull new images on the eligible nodes.

    `specs` are keyed by component. Changes no service. Raises `BackendError`.
    """
    check_schedulable(engine, specs, before)
    current = {components.component_of(service): service for service in before}
    if not current.keys() & specs.keys():
        return
    nodes = engine.api.nodes()
    targets: dict[str, set[str]] = {}
    for component, spec in specs.items():
        image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
        if component not in current or image != container_of(current[component])["Image"]:
            eligible = eligible_nodes(spec["TaskTemplate"], nodes)
            targets.setdefault(image, set()).update(node["ID"] for node in eligible)
    for image, node_ids in targets.items():
        pull_on_nodes(engine, image, node_ids)


def _check_nodes(
    engine: Engine, spec: ServiceSpec, eligible: Sequence[Node], current: Service | None
) -> None:
    component = components.component_of({"Spec": spec})
    name = spec["Name"]
    if not eligible:
        constraints = [
            constraint
            for constraint in constraints_of(spec)
            if constraint != node_affinity.constraint(component)
        ]
        raise NoNodeFits(
            f"the swarm has no available node for {name}: {' and '.join(constraints)}",
            hint="Compare with `docker node ls`. Nothing was changed.",
        )
    if component == "anchor":
        local_node_id = engine.api.info()["Swarm"]["NodeID"]
        if all(node["ID"] != local_node_id for node in eligible):
            raise NoNodeFits(
                "this node can't run an anchor, which `funker up` needs for health checks",
                hint=f"Run `funker up` on a manager among {', '.join(map(hostname, eligible))}. "
                "Nothing was changed.",
            )
    if component == "router" and current is not None:
        desired = desired_replicas(spec) or 0
        if desired > max(len(eligible), desired_replicas(current["Spec"]) or 0):
            raise ControllerFailed(
                f"only {len(eligible)} of {desired} replicas of {name} can run",
                hint="Each replica needs its own node: see `funker nodes`, or give `--gateways "
                f"{len(eligible)}`. Nothing was changed.",
            )


def _are_scheduled(tasks: Sequence[Task]) -> bool:
    return bool(tasks) and all(task.get("NodeID") for task in tasks)


@dataclass(slots=True, kw_only=True)
class _Step:
    """The update of one component."""

    #: The service before the update.
    service: Service
    spec: ServiceSpec
    #: The IDs of the nodes to pin the component to during the update.
    nodes: Collection[str] = ()
    #: The same for a rollback to the previous spec.
    previous_nodes: Collection[str] = ()
    #: Whether to wait for readiness. False if the component can't run now with either spec.
    is_awaited: bool = True
    has_succeeded: bool = False

    @property
    def has_changed_store(self) -> bool:
        """Whether jobs may have been accepted into a store that the previous spec doesn't use."""
        is_same = components.keeps_jobs_in_database(self.spec) == components.keeps_jobs_in_database(
            self.service["Spec"]
        )
        return self.has_succeeded and not is_same


class RollingUpdate:
    """A context manager for writing services. An exception or Ctrl-C in it rolls them back.

    A first installation has nothing to roll back to, so its services remain for the next attempt.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._services = Services(engine)
        self._steps: list[_Step] = []
        self._created: list[str] = []
        self._had_services = False

    def apply(
        self, specs: Sequence[ServiceSpec], port_conflicts: Mapping[str, Collection[str]]
    ) -> list[str]:
        """Create missing services, and update the others in order. Returns a line for each change.

        `port_conflicts` maps a component to the IDs of the nodes on which it can't have its ports.
        """
        lines = []
        running = {}
        for spec in specs:
            if service := self._services.named(spec["Name"]):
                check_owners([service])
                running[components.component_of({"Spec": spec})] = service, spec
                self._had_services |= spec["Name"] not in self._created
            else:
                report_progress(f"creating the service {spec['Name']}")
                self._create(spec, port_conflicts)
                lines.append(f"created the service {spec['Name']}")
        for component in sorted(running, key=ORDER.index):
            service, spec = running[component]
            if component == "gateway":
                gateway_return.wait(self._engine)
                service = self._services.existing(spec["Name"])
            desired_spec, difference = plan_change(service, spec)
            if difference:
                self._update(service, desired_spec, port_conflicts.get(component, ()))
                lines.append(f"updated the service {spec['Name']} ({difference})")
            else:
                self._services.renew_login(service["ID"], container_of(service)["Image"])
        return lines

    def _create(self, spec: ServiceSpec, port_conflicts: Mapping[str, Collection[str]]) -> None:
        """Create a service. After `funker down`, gateways get the addresses that they had."""
        node_ids: list[str] = []
        if components.component_of({"Spec": spec}) == "gateway":
            nodes = self._engine.api.nodes()
            node_ids = homes.for_new_gateway(spec, nodes, port_conflicts.get("gateway", ()))
        with node_affinity.applied(self._engine, "gateway", node_ids):
            self._services.create(spec)
            self._created.append(spec["Name"])
            if node_ids:
                service = self._services.existing(spec["Name"])
                poll_tasks(self._engine, service, _are_scheduled, _SCHEDULING_TIMEOUT_S)

    def _update(self, service: Service, spec: ServiceSpec, port_conflicts: Collection[str]) -> None:
        component = components.component_of(service)
        if component == "caddy" and homes.shares_certificates(spec):
            certificate_copies.wait(self._engine)
        step = _Step(service=service, spec=spec)
        tasks, nodes = self._services.tasks(service), self._engine.api.nodes()
        if component in node_affinity.COMPONENTS:
            step.nodes = node_affinity.choose(spec, tasks, nodes, port_conflicts)
            step.previous_nodes = node_affinity.choose(service["Spec"], tasks, nodes, ())
        # Any node may have lost the image, and the swarm finds out only after it stops a replica.
        targets = step.nodes or [node["ID"] for node in eligible_nodes(spec["TaskTemplate"], nodes)]
        in_use = {task["NodeID"] for task in tasks if is_running(task)}
        pull_on_nodes(self._engine, container_of({"Spec": spec})["Image"], {*targets} - in_use)
        step.is_awaited = component != "jobs" or diagnosis.problem(self._engine) is None
        report_progress(f"updating the service {spec['Name']}")
        self._steps.append(step)
        self._write(step, spec, step.nodes)
        step.has_succeeded = True

    def _write(self, step: _Step, spec: ServiceSpec, nodes: Collection[str]) -> None:
        with self._engine.errors():
            if step.is_awaited:
                service = self._services.existing(spec["Name"])
                component_update.update(self._engine, service, spec, nodes)
            else:
                component_update.write(self._engine, step.service, spec)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None or not (self._steps or self._created):
            return
        outcome = self._roll_back() if self._had_services else _CONTINUE_HINT
        if isinstance(error, BackendError):
            error.add_hint(outcome)
        else:
            report_progress(outcome)

    def _roll_back(self) -> str:
        """Restore the previous specs, and return a message that describes the outcome."""
        while self._steps:
            step = self._steps[-1]
            if step.has_changed_store:
                return self._incomplete("the jobs are in the new store already")
            report_progress(f"rolling back the service {step.spec['Name']}")
            try:
                self._write(step, step.service["Spec"], step.previous_nodes)
            except BackendError as error:
                return self._keep_update(step, error)
            self._steps.pop()
        try:
            for name in self._created:
                self._services.remove(self._services.existing(name))
        except BackendError as error:
            return f"{_ROLLED_BACK_HINT} But a new service remains: {error.message}."
        return _ROLLED_BACK_HINT

    def _keep_update(self, step: _Step, error: BackendError) -> str:
        """Handle a failed rollback of `step`: reapply its new spec, provided that it had worked."""
        reason = f"with the previous version, {error.message}"
        if isinstance(error, ControllerFailed) and "and this program knows" in error.output_tail:
            reason = "the job store was migrated, and the previous version can't open it"
        if not step.has_succeeded:
            self._steps.pop()
            return self._incomplete(reason)
        report_progress(f"updating the service {step.spec['Name']} again")
        try:
            self._write(step, step.spec, step.nodes)
        except BackendError as reapply_error:
            reason += f"; with the new version, {reapply_error.message}"
        return self._incomplete(reason)

    def _incomplete(self, reason: str) -> str:
        names = ", ".join(step.spec["Name"] for step in self._steps)
        still_updated = f" These services keep the update: {names}." if names else ""
        return (
            f"The rollback is incomplete: {reason}.{still_updated} Correct the cause, and repeat "
            "`funker up` with this release."
        )
