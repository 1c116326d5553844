"""Gives the volumes of the job service, the registry and Caddy their records.

They are ordinary records, so `funker volume` works for them. But they have no guards: these
components never sleep, and the controller can't check a volume that it needs in order to start.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from funker.backends.errors import VolumeUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, ServiceSpec
from funker.backends.swarm.services.components import component_of
from funker.backends.swarm.services.placement import eligible_nodes, hostname, matching_nodes
from funker.backends.swarm.services.service_reader import constraints_of, container_of
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.record import COMPONENT_CONSTRAINTS, Home, VolumeRecord
from funker.backends.swarm.volumes.rule import Homes, home_on


def runs_at_home(spec: ServiceSpec) -> bool:
    """Whether the service requires the label of a component's homes."""
    return any(text in COMPONENT_CONSTRAINTS.values() for text in constraints_of(spec))


def source_of(spec: ServiceSpec) -> str:
    return container_of({"Spec": spec})["Mounts"][0]["Source"]


def labelled(component: str, nodes: Sequence[Node]) -> list[Node]:
    return matching_nodes({"Placement": {"Constraints": [COMPONENT_CONSTRAINTS[component]]}}, nodes)


def record(engine: Engine, component: str, source: str, homes: Sequence[Home]) -> None:
    """Store the homes of a component's volume. It takes effect with `repair`."""
    for other in store.load(engine).records.values():
        if other.component == component and other.source != source:  # of a stack with another name
            store.save(engine, other, component="")

    def change(stored: VolumeRecord) -> VolumeRecord:
        return stored.moved_to(homes, now=time.time()).model_copy(update={"component": component})

    store.change(engine, source, change)


def assign(engine: Engine, spec: ServiceSpec, nodes: Sequence[Node]) -> None:
    """Make these nodes the homes of a component's volume, and label them."""
    record(engine, component_of({"Spec": spec}), source_of(spec), [*map(home_on, nodes)])
    repair(engine)


def repair(engine: Engine) -> Homes:
    """Follow the homes that have joined the swarm again, and restore lost labels."""
    homes = store.load(engine)
    for stored in homes.records.values():
        if (
            stored.component
            and (current := tuple(map(homes.rejoined, stored.homes))) != stored.homes
        ):
            store.save(engine, stored, homes=current)
            homes = store.load(engine)
    store.write_labels(engine, homes, {})
    return homes


def current(engine: Engine, spec: ServiceSpec, count: int = 1) -> tuple[Home, ...]:
    """Return a component's homes. Without any, up to `count` labelled nodes become them."""
    component, source = component_of({"Spec": spec}), source_of(spec)
    known = repair(engine)
    stored = known.record(source) or VolumeRecord(source=source)
    homes = stored.homes
    if not homes and len(nodes := labelled(component, known.nodes)) <= count:
        homes = tuple(map(home_on, nodes))
    if homes and (homes, component) != (stored.homes, stored.component):
        record(engine, component, source, homes)
        repair(engine)
    return homes


def candidates(engine: Engine, spec: ServiceSpec) -> list[Node]:
    """Return the available nodes that may become a home. This node is first."""
    local_node_id = engine.api.info()["Swarm"]["NodeID"]
    nodes = eligible_nodes({}, Homes(nodes=engine.api.nodes()).allowed(spec))
    return sorted(nodes, key=lambda node: (node["ID"] != local_node_id, hostname(node)))


def fill(engine: Engine, spec: ServiceSpec, count: int = 1) -> tuple[Home, ...]:
    """Add homes until a component has `count`, as far as nodes are available, and return them."""
    homes = current(engine, spec, count)
    if len(homes) < count:
        taken = {home.node_id for home in homes}
        free = (home_on(node) for node in candidates(engine, spec) if node["ID"] not in taken)
        homes = (*homes, *free)[:count]
        record(engine, component_of({"Spec": spec}), source_of(spec), homes)
        repair(engine)
    return homes


def require_usable(engine: Engine, spec: ServiceSpec, home: Home, *, if_lost: str = "") -> Node:
    """Return the home's node. Raises `VolumeUnavailable` if it has left, or is ruled out."""
    source, known = source_of(spec), Homes(nodes=engine.api.nodes())
    if (node := known.node(home)) is None:
        if_lost = if_lost or f"run `funker volume home {source} NODE --empty`"
        raise VolumeUnavailable(
            f"the volume {source} is on {home.hostname}, which has left the swarm",
            hint=f"Let that node join again. To go on without its data, {if_lost}.",
        )
    if node not in known.allowed(spec):
        variable = f"FUNKER_{component_of({'Spec': spec}).upper()}_PLACEMENT"
        raise VolumeUnavailable(
            f"the volume {source} is on {home.hostname}, which the placement rules out",
            hint=f"Run `{variable}= funker up`, and then `funker volume move {source} NODE`.",
        )
    return node
