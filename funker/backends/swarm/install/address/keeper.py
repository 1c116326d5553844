"""Records the home nodes of the controller's components, and reports the addresses that are down.

The reconciler does this continuously, which covers `docker stack deploy` and nodes that join later.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial

from funker.backends.controllers import Action
from funker.backends.errors import ControllerFailed
from funker.backends.swarm import stranded_tasks
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.images.error_log import ErrorLog
from funker.backends.swarm.install import component_homes
from funker.backends.swarm.install.address import (
    certificate_copies,
    gateway_return,
    homes,
    serving,
)
from funker.backends.swarm.install.job_store import creation
from funker.backends.swarm.services import components, node_labels
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import hostname, node_state
from funker.backends.swarm.services.saved_counts import resumed_spec
from funker.backends.swarm.services.service_reader import desired_replicas, is_updating
from funker.backends.swarm.snapshot import SwarmSnapshot
from funker.backends.swarm.volumes.record import COMPONENT_LABELS
from funker.protocol.conditions import Condition
from funker.telemetry.function_conditions import DOWN_THRESHOLD_S

CHECK_INTERVAL_S = 5.0
#: Delay after a gateway has failed to start on its home node.
_RETRY_DELAY_S = 60.0


def record(engine: Engine, gateway: Service) -> None:
    """Label the gateway's home nodes."""
    if not gateway_return.is_unfinished(gateway):
        running_on = homes.running_tasks(Services(engine).tasks(gateway))
        chosen = homes.choose(gateway, running_on, engine.api.nodes())
        node_labels.assign(engine, *homes.label_of(gateway), node_ids=[n["ID"] for n in chosen])


def keep_volumes(engine: Engine, controller: Mapping[str, Service]) -> None:
    """Give the components of a stack deploy their homes, and restore the labels of all homes."""
    specs = {component: service["Spec"] for component, service in controller.items()}
    for component, spec in specs.items():
        if component not in COMPONENT_LABELS or not component_homes.runs_at_home(spec):
            continue
        if component != "jobs":
            count = desired_replicas(spec) if homes.shares_certificates(spec) else 1
            component_homes.fill(engine, spec, count or 1)
        elif specs.keys() >= {"reconciler", "router"} and not component_homes.current(engine, spec):
            creation.ensure(engine, specs)
    if "jobs" in specs:
        creation.ensure_database(engine, specs["jobs"])


def gateway_addresses(engine: Engine) -> list[str]:
    """Return the `HOST:PORT` of each home of the gateway. Those where it runs are first."""
    if not (current := components.addresses(engine, "gateway")):
        return []
    gateway = components.services_by_component(engine)["gateway"]
    gateway = {**gateway, "Spec": resumed_spec(gateway["Spec"])}
    port = components.published_port(gateway)
    with engine.errors():
        running = homes.running_tasks(Services(engine).tasks(gateway))
        chosen = homes.choose(gateway, running, engine.api.nodes())
        addresses = [components.node_address(engine, node, port) for node in chosen]
    return sorted(addresses, key=[*current, *addresses].index) or current


def outages(
    service: Service, running_on: Collection[str], nodes: Sequence[Node]
) -> Iterator[Condition]:
    """Yield a condition for each home node that isn't in `running_on`. Pure."""
    label = homes.label_of(service)
    component = components.component_of(service)
    is_gateway = component == "gateway"
    count, wanted = len(label.nodes(nodes)), desired_replicas(service["Spec"]) or 0
    if not is_gateway and count < wanted:
        why = f"Caddy has {count} of {wanted} nodes for HTTPS"
        yield Condition("bad", "address", why, "`funker up` chooses others", instance="caddy")
    for node in label.nodes(nodes):
        if node["ID"] in running_on:
            continue
        name = hostname(node)
        if node_state(node) == "ready":
            hint = _tasks_hint(service)
        elif is_gateway:
            release = f"docker node update --label-rm {label.name} {name}"
            hint = f"bring the node back, or give up the address: `{release}`"
        elif not homes.shares_certificates(service["Spec"]):
            hint = f"bring the node back, or give it up: {homes.REPLACE_CADDY}"
        else:
            hint = "bring the node back, and keep it out of DNS until then"
        address = "the gateway's address" if is_gateway else "the HTTPS address"
        # Only a restart needs the delay of the warning, which begins again with each reconciler.
        age_s = DOWN_THRESHOLD_S if node_state(node) in ("down", "drain") else 0.0
        why = f"{address} on {name} is down"
        yield Condition("bad", "address", why, hint, age_s=age_s, instance=f"{component}/{name}")


def _tasks_hint(service: Service) -> str:
    return f"see `docker service ps --no-trunc {service['Spec']['Name']}`"


class AddressKeeper:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._errors = ErrorLog(engine)
        #: Each current problem, and the monotonic time at which it began.
        self._problems: dict[Condition, float] = {}
        self._next_return_at = 0.0
        self._stranded = stranded_tasks.StrandedTasks(engine)
        #: The tasks that have responded, by service ID. More probes would fill the access log.
        self._responded: dict[str, set[str]] = {}

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Action | Condition]:
        check = partial(self._check, snapshot)
        yield Action("keep the public addresses", check, CHECK_INTERVAL_S, CHECK_INTERVAL_S)
        for condition, since in self._problems.items():
            yield condition.aged_by(time.monotonic() - since)

    def _serving_nodes(self, service: Service) -> Collection[str]:
        responded = self._responded.get(service["ID"], ())
        task_ids = {
            node_id: task["ID"]
            for node_id, task in homes.running_tasks(Services(self._engine).tasks(service)).items()
            if task["ID"] in responded or serving.responds(service, task)
        }
        self._responded[service["ID"]] = {*task_ids.values()}
        return task_ids.keys()

    def _check(self, snapshot: SwarmSnapshot) -> None:
        engine, controller = self._engine, snapshot.controller
        published = {
            component: service
            for component, service in controller.items()
            if component in homes.COMPONENTS and components.ports(service)
        }
        reports: list[Condition] = []
        with self._errors.attempt("keep the controller with its volumes"):
            keep_volumes(engine, controller)
        if "gateway" in published:
            record(engine, published["gateway"])
        for service in published.values():
            reports += outages(service, self._serving_nodes(service), engine.api.nodes())
        if sync := controller.get(components.CADDY_SYNC):
            reports += certificate_copies.conditions(engine, sync)
        issuer = controller.get("caddy-issuer")
        if issuer and not homes.running_tasks(Services(engine).tasks(issuer)):
            why = "certificates are neither ordered nor renewed, because the issuer is down"
            hint = _tasks_hint(issuer)
            reports.append(Condition("bad", "certificates", why, hint, instance="issuer"))
        now = time.monotonic()
        began_at = {report.instance: since for report, since in self._problems.items()}
        self._problems = {
            report._replace(age_s=0.0): min(began_at.get(report.instance, now), now - report.age_s)
            for report in reports
        }

        if ids := [service["ID"] for service in controller.values()]:
            tasks = engine.api.tasks(filters={"service": ids, "desired-state": "running"})
            nodes = engine.api.nodes()
            self._stranded.replace(controller.values(), tasks, nodes)
            if gateway := controller.get("gateway"):
                own_tasks = [task for task in tasks if task["ServiceID"] == gateway["ID"]]
                self._move_back(gateway, gateway_return.free_nodes(gateway, own_tasks, nodes))

    def _move_back(self, gateway: Service, free_nodes: Sequence[Node]) -> None:
        """Undo a failover of a gateway."""
        if gateway_return.is_unfinished(gateway):
            gateway_return.finish(self._engine, gateway)
        elif not is_updating(gateway) and time.monotonic() >= self._next_return_at:
            try:
                if components.ports(gateway):
                    if self._problems:
                        gateway_return.run(self._engine, gateway)
                elif free_nodes:
                    gateway_return.spread(self._engine, gateway, free_nodes)
            except ControllerFailed:
                self._next_return_at = time.monotonic() + _RETRY_DELAY_S
                raise
