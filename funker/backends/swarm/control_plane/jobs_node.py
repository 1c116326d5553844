"""Chooses the node for the job service: the one whose volume has the job store.

That node gets the label `funker.jobs`, which a constraint in compose.yaml requires. So the service
never starts on another node, however the stack is deployed, even if the node is lost. `funker up`
sets the label, and the reconciler does for manually deployed stacks. If jobs are stored in
PostgreSQL, all nodes that match its constraints get the label, whatever their state.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from funker.backends.errors import (
    BackendError,
    ControllerFailed,
    ImageMissing,
    JobsOnSeveralNodes,
    NoNodeFits,
)
from funker.backends.swarm.control_plane import jobs_volumes, node_affinity, saved_settings
from funker.backends.swarm.control_plane.jobs_volumes import JobsVolume
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services import components, node_labels
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import (
    REGISTRY_HINT,
    eligible_nodes,
    hostname,
    is_down,
    matching_nodes,
    node_state,
)
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    unix_time,
    variables_of,
)
from funker.backends.swarm.services.tasks import error_of, state_of
from funker.backends.swarm.volumes.record import Home, VolumeRecord

log = logging.getLogger(__name__)

LABEL = "funker.jobs"
_LABEL_VALUE = "here"
CONSTRAINT = f"node.labels.{LABEL}=={_LABEL_VALUE}"

#: States of tasks whose container may have run.
_HAS_RUN_STATES = ("running", "complete", "shutdown", "failed", "orphaned")
#: The exit code of the job service when it finds no store (see `funker.jobs.server`).
_NO_STORE_EXIT_CODE = 3
#: A job service that has been running for this long must have found its store.
_STORE_OPEN_TIME_S = 5.0
#: For this long after a switch to PostgreSQL, `funker up` may still roll it back.
ROLLBACK_WINDOW_S = 300.0


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreChoice:
    """The user's choice of job store."""

    #: Use the store on this node, given by hostname or ID.
    node: str = ""
    #: Start with an empty store.
    new: bool = False
    #: With `new`: use a store that exists, because the jobs to give up are in another.
    keeps_existing: bool = False
    #: Use the most recent store if several nodes have jobs.
    latest: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterState:
    """The state of the swarm on which `choose` bases its decision."""

    nodes: Sequence[Node]
    #: The store of each node that responded, by node ID. None if the node has no store.
    stores: Mapping[str, JobsVolume | None]
    #: IDs of the nodes on which the job service has run, the most recent last.
    past_nodes: Sequence[str] = ()
    #: Nodes that are eligible for a new store, in order of preference.
    eligible: Sequence[Node] = ()
    #: The ID of the node that last had the store, from the saved settings.
    saved_node_id: str = ""
    #: The hostname of that node.
    saved_hostname: str = ""


def label_node(engine: Engine, specs: Mapping[str, ServiceSpec], choice: StoreChoice) -> list[str]:
    """Label the node whose volume has the job store. Creates an empty store on first use.

    `specs` are the controller's service specs by component. Returns a line that names the newly
    labelled node, if the swarm has several nodes or a new store was requested.
    """
    jobs = specs["jobs"]
    with engine.errors():
        nodes: list[Node] = engine.api.nodes()
        if in_database(jobs):
            _set_labels(engine, nodes, _matching(specs, nodes, "router"))
            return []
        local_node_id = str(engine.api.info()["Swarm"]["NodeID"])
        labelled = [node for node in nodes if _has_label(node)]
        if len(labelled) == 1 and not choice.node and not choice.new:
            _check(jobs, labelled[0], local_node_id)
            _save_node(engine, labelled[0])
            return []
        state = _read_cluster_state(engine, specs, nodes, local_node_id)
        node = choose(state, choice)
        _check(jobs, node, local_node_id)
        if eligible_nodes({}, [node]) and not state.stores.get(node["ID"]):
            jobs_volumes.create_store(engine, jobs, node)
        _save_node(engine, node)
        _set_labels(engine, nodes, [node])
        return [f"jobs are kept on {hostname(node)}"] if len(nodes) > 1 or choice.new else []


def label_node_unattended(engine: Engine) -> None:
    """Label the node for a stack that was deployed without `funker up`. Only logs errors."""
    services = components.services_by_component(engine)
    specs = {component: service["Spec"] for component, service in services.items()}
    if specs.keys() >= {"jobs", "reconciler", "router"}:
        if _may_return_to_volume(services["jobs"], engine.api.nodes(), now=time.time()):
            return
        try:
            label_node(engine, specs, StoreChoice(latest=True))
        except BackendError as error:
            log.error(error)


def assign(engine: Engine, node: Node) -> None:
    """Make the next `up` use the store on this node, which a restore or a move has put there."""
    _save_node(engine, node)
    _set_labels(engine, engine.api.nodes(), [node])


def volume_record(engine: Engine) -> VolumeRecord | None:
    """Return the home of the store's volume. It is saved where every release's `up` reads it."""
    jobs = components.services_by_component(engine).get("jobs")
    saved = saved_settings.load(engine).get("jobs")
    if not (jobs and saved) or in_database(jobs["Spec"]):
        return None
    home = Home(node_id=saved["node"], hostname=saved["hostname"])
    return VolumeRecord(source=container_of(jobs)["Mounts"][0]["Source"], homes=(home,))


def node_for_volume(engine: Engine, specs: Mapping[str, ServiceSpec], choice: StoreChoice) -> Node:
    """Return the node whose volume is to receive jobs from PostgreSQL. Labels no node."""
    nodes: list[Node] = engine.api.nodes()
    local_node_id = str(engine.api.info()["Swarm"]["NodeID"])
    node = choose(_read_cluster_state(engine, specs, nodes, local_node_id), choice)
    _check(specs["jobs"], node, local_node_id)
    return node


def node_with_volume(engine: Engine) -> Node | None:
    """Return the node whose volume last had the store, or None if none is known.

    Raises `ControllerFailed` if that node has left the swarm.
    """
    nodes: list[Node] = engine.api.nodes()
    if not (saved := saved_settings.load(engine).get("jobs")):
        labelled = [node for node in nodes if _has_label(node)]
        return labelled[0] if len(labelled) == 1 else None
    matches = [node for node in nodes if node["ID"] == saved["node"]]
    matches += [node for node in nodes if hostname(node) == saved["hostname"]]
    if not matches:
        raise ControllerFailed(f"the volume's node {saved['hostname']} has left the swarm")
    return matches[0]


def choose(state: ClusterState, choice: StoreChoice) -> Node:
    """Choose the node with the store to use, or a node for a new store. Pure."""
    if choice.node:
        return _named_node(state, choice)
    if choice.new:
        if store := state.stores.get(state.saved_node_id):
            saved = _saved_node(state)
            if store.jobs != 0 and not choice.keeps_existing:
                raise _has_jobs_error([saved])
            return saved
        return _node_without_store(state)
    if state.saved_node_id:
        return _saved_node(state)
    by_id = {node["ID"]: node for node in state.nodes}
    stores = {store.node: store for store in state.stores.values() if store is not None}
    # A node that didn't respond may have jobs if the job service has run there.
    unreachable = {
        id: JobsVolume(node=id) for id in state.past_nodes if id in by_id and id not in state.stores
    }
    used = {id: store for id, store in stores.items() if store.jobs != 0} | unreachable
    if len(used) > 1 and not choice.latest:
        raise JobsOnSeveralNodes({hostname(by_id[id]): _summary(used[id]) for id in used})
    if candidates := used or stores:
        order = {id: number for number, id in enumerate(state.past_nodes)}
        latest = max(
            candidates.values(), key=lambda volume: (order.get(volume.node, -1), volume.changed)
        )
        return by_id[latest.node]
    return _node_without_store(state)


def problem(engine: Engine) -> BackendError | None:
    """Return the error that keeps the job service from running, or None."""
    with engine.errors():
        if (service := components.services_by_component(engine).get("jobs")) is None:
            return None
        tasks = Services(engine).tasks(service)
        return diagnose(service, tasks, engine.api.nodes(), now=time.time())


def diagnose(
    service: Service, tasks: Sequence[Task], nodes: Sequence[Node], *, now: float
) -> BackendError | None:
    """The pure part of `problem`."""
    tasks = sorted(tasks, key=lambda task: str(task["CreatedAt"]))
    labelled = [node for node in nodes if _has_label(node)]
    names = ", ".join(map(hostname, labelled))
    # For tasks on a node that is down, the swarm reports the last known state.
    down = {node["ID"] for node in nodes if is_down(node)}
    is_running = any(
        state_of(task) == "running" and task.get("NodeID") not in down for task in tasks
    )
    if _has_no_store(tasks[-2:], now):
        return ControllerFailed(
            f"the jobs are missing: their store on {names} is deleted or empty",
            hint="Restore the disk, or a copy of jobs.db. To start without the old jobs: "
            "`funker up --new-jobs`.",
        )
    if is_running:
        return None
    if labelled and not eligible_nodes({}, labelled):
        return ControllerFailed(
            f"jobs wait for {names}, whose disk has them: the node is {node_state(labelled[0])}",
            hint="They run when the node is back. If its disk is lost, start without the old jobs: "
            "`funker up --new-jobs`.",
        )
    if tasks and state_of(tasks[-1]) == "pending" and error_of(tasks[-1]):
        return ControllerFailed(
            f"jobs wait, since {service['Spec']['Name']} can't run: {error_of(tasks[-1])}",
            hint="`funker up` moves it to the node with the jobs.",
        )
    return None


# -- the state of the swarm ------------------------------------------------------------------


def _read_cluster_state(
    engine: Engine, specs: Mapping[str, ServiceSpec], nodes: Sequence[Node], local_node_id: str
) -> ClusterState:
    before = Services(engine).named(specs["jobs"]["Name"])
    tasks = sorted(
        Services(engine).tasks(before) if before else [], key=lambda task: str(task["CreatedAt"])
    )
    saved = saved_settings.load(engine).get("jobs") or {}
    past_nodes = [
        task["NodeID"] for task in tasks if state_of(task) in _HAS_RUN_STATES and task.get("NodeID")
    ]
    saved_node_id = str(saved.get("node", ""))
    available = eligible_nodes({}, nodes)
    eligible = (
        _matching(specs, available, "reconciler")
        or _matching(specs, available, "router")
        or available
    )
    return ClusterState(
        nodes=nodes,
        stores=jobs_volumes.inspect_all(engine, specs["jobs"], nodes),
        past_nodes=past_nodes,
        eligible=sorted(eligible, key=lambda node: node["ID"] != local_node_id),
        saved_node_id=saved_node_id,
        saved_hostname=str(saved.get("hostname", "")),
    )


def _matching(
    specs: Mapping[str, ServiceSpec], nodes: Sequence[Node], component: str
) -> list[Node]:
    constraints = [*_constraints(specs["jobs"]), *_constraints(specs[component])]
    return matching_nodes({"Placement": {"Constraints": constraints}}, nodes)


def _constraints(spec: ServiceSpec) -> list[str]:
    automatic = (CONSTRAINT, node_affinity.constraint("router"))
    return [constraint for constraint in constraints_of(spec) if constraint not in automatic]


def in_database(jobs: ServiceSpec) -> bool:
    return bool(variables_of(jobs).keys() & {"FUNKER_STORE", "FUNKER_STORE_FILE"})


def _may_return_to_volume(jobs: Service, nodes: Sequence[Node], *, now: float) -> bool:
    """Whether the labels must stay, because `funker up` may be undoing a switch to PostgreSQL.

    It removes the other nodes' labels before it restores the spec. False if jobs would wait.
    """
    previous = jobs.get("PreviousSpec") or jobs["Spec"]
    is_switch = in_database(jobs["Spec"]) and not in_database(previous)
    is_recent = now < unix_time(jobs["UpdatedAt"]) + ROLLBACK_WINDOW_S
    return is_switch and is_recent and any(map(_has_label, eligible_nodes({}, nodes)))


def _has_label(node: Node) -> bool:
    return (node["Spec"].get("Labels") or {}).get(LABEL) == _LABEL_VALUE


def _has_no_store(recent_tasks: Sequence[Task], now: float) -> bool:
    """Whether the job service has exited for lack of a store, and hasn't found one since."""
    codes = [(task["Status"].get("ContainerStatus") or {}).get("ExitCode") for task in recent_tasks]
    has_recovered = any(
        state_of(task) == "running"
        and now - unix_time(task["Status"]["Timestamp"]) > _STORE_OPEN_TIME_S
        for task in recent_tasks
    )
    return _NO_STORE_EXIT_CODE in codes and not has_recovered


def _summary(store: JobsVolume) -> str:
    if store.jobs is None:
        return "an unknown number"
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(store.changed))
    return f"{store.jobs}, of which {store.open} are to run yet, changed {when}"


# -- choosing a node -------------------------------------------------------------------------


def _saved_node(state: ClusterState) -> Node:
    for node in state.nodes:
        is_saved_node = node["ID"] == state.saved_node_id or hostname(node) == state.saved_hostname
        # A node that didn't respond may still have the store.
        may_have_store = node["ID"] not in state.stores or state.stores[node["ID"]] is not None
        if is_saved_node and may_have_store:
            return node
    raise ControllerFailed(
        f"the jobs were on {state.saved_hostname}, and aren't there any more",
        hint="Let the node join the swarm again with its disk. To start without the old jobs: "
        "`funker up --new-jobs`. To use another node's jobs: `--jobs-on NODE`.",
    )


def _named_node(state: ClusterState, choice: StoreChoice) -> Node:
    node = next((node for node in state.nodes if choice.node in (node["ID"], hostname(node))), None)
    if node is None:
        names = ", ".join(sorted(map(hostname, state.nodes)))
        raise NoNodeFits(f"the swarm has no node {choice.node}", hint=f"It has {names}.")
    store = state.stores.get(node["ID"])
    if choice.new and (store or node["ID"] not in state.stores):
        raise _has_jobs_error([node])
    if not choice.new and node["ID"] in state.stores and store is None:
        raise NoNodeFits(
            f"{choice.node} has no jobs", hint="`--new-jobs` creates an empty store there."
        )
    return node


def _node_without_store(state: ClusterState) -> Node:
    inspected = [node for node in state.eligible if node["ID"] in state.stores]
    empty = [node for node in inspected if state.stores[node["ID"]] is None]
    if empty:
        return empty[0]
    if inspected:
        raise _has_jobs_error(inspected)
    raise NoNodeFits(
        "no node can keep the jobs",
        hint="See `docker node ls`, and the constraints in FUNKER_JOBS_PLACEMENT.",
    )


def _has_jobs_error(nodes: Iterable[Node]) -> BackendError:
    names = ", ".join(map(hostname, nodes))
    return NoNodeFits(
        f"{names} may have jobs already, which `up` doesn't remove",
        hint="To use these jobs: `--jobs-on NODE`. To remove them, run `funker down`, and on the "
        "node `docker volume rm funker_jobs`.",
    )


def _check(jobs: ServiceSpec, node: Node, local_node_id: str) -> None:
    """Raise an error if the node can't run the job service. Skips a node that is unavailable."""
    if not eligible_nodes({}, [node]):
        return
    name = hostname(node)
    constraints = _constraints(jobs)
    if not eligible_nodes({"Placement": {"Constraints": constraints}}, [node]):
        raise NoNodeFits(
            f"the jobs are on {name}, and may only run where {' and '.join(constraints)}",
            hint="Leave out FUNKER_JOBS_PLACEMENT, or start without the old jobs: `--new-jobs`.",
        )
    if "@" not in jobs["TaskTemplate"]["ContainerSpec"]["Image"] and node["ID"] != local_node_id:
        raise ImageMissing(
            f"the jobs are on {name}, which can't get the controller's image",
            hint=f"{REGISTRY_HINT} Or run `funker up` on {name}.",
        )


def _save_node(engine: Engine, node: Node) -> None:
    """Save the node's ID and hostname, because it loses its label if it leaves the swarm."""
    saved_settings.save(engine, {"jobs": {"node": node["ID"], "hostname": hostname(node)}})


def _set_labels(engine: Engine, nodes: Sequence[Node], targets: Sequence[Node]) -> None:
    """Label these nodes and no others."""
    chosen = {node["ID"] for node in targets}
    # Label the new node first, because the swarm stops the service on a node that loses the label.
    for node in sorted(nodes, key=lambda node: node["ID"] not in chosen):
        is_chosen = node["ID"] in chosen
        if _has_label(node) != is_chosen:
            node_labels.update(engine, node["ID"], _with_label if is_chosen else _without_label)


def _with_label(labels: Mapping[str, str]) -> dict[str, str]:
    return {**labels, LABEL: _LABEL_VALUE}


def _without_label(labels: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in labels.items() if name != LABEL}
