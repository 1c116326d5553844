"""Creates the job store: for a first installation, and for `--new-jobs`.

The job service never does that itself, because an empty store may mean that the jobs were lost.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from funker.backends.errors import ControllerFailed, ImageMissing, NoNodeFits, VolumeUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, Node, ServiceSpec
from funker.backends.swarm.install import component_homes, saved_settings, secrets
from funker.backends.swarm.install.job_store import url_secrets
from funker.backends.swarm.services.components import keeps_jobs_in_database
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.placement import REGISTRY_HINT, eligible_nodes, hostname
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.tasks import PROGRESS_TIMEOUT_S
from funker.backends.swarm.temporary_service import (
    NodeOutput,
    container_like,
    run_job,
    secret_reference,
)
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.rule import Homes
from funker.backends.swarm.volumes.survey import Survey
from funker.progress_log import report_progress

#: The saved setting that identifies the last URL at which a store was created.
_CREATED = "created_database"

type Specs = Mapping[str, ServiceSpec]


def ensure(engine: Engine, specs: Specs) -> Node:
    """Return the store's home. Without one, create a store, unless a node has it already.

    `specs` are the controller's, by component.
    """
    jobs = specs["jobs"]
    if homes := component_homes.current(engine, jobs):
        node = component_homes.require_usable(engine, jobs, homes[0], if_lost="add `--new-jobs`")
        _require_image(engine, jobs, node)
        return node
    node = _node_with_store(engine, specs) or _candidates(engine, specs)[0]
    _require_image(engine, jobs, node)
    if not keeps_jobs_in_database(jobs):
        create(engine, jobs, node)
    component_homes.assign(engine, jobs, [node])
    return node


def replace_lost(engine: Engine, specs: Specs, *, keeps_jobs: bool) -> Node:
    """Create a store at its home, or on another node if that is unavailable. Return the node.

    Raises `VolumeUnavailable` if a store with jobs is there, unless `keeps_jobs` allows that.
    """
    jobs = specs["jobs"]
    home_ids = {home.node_id for home in component_homes.current(engine, jobs)}
    at_home = [node for node in component_homes.candidates(engine, jobs) if node["ID"] in home_ids]
    record = store.load(engine).of_component("jobs")
    copies = record.copies if record else frozenset()
    node, *_ = at_home or sorted(_candidates(engine, specs), key=lambda n: hostname(n) in copies)
    _require_image(engine, jobs, node)
    if create(engine, jobs, node) != "0" and not keeps_jobs:
        source, name = component_homes.source_of(jobs), hostname(node)
        raise VolumeUnavailable(
            f"{name} has a job store, which `--new-jobs` doesn't delete",
            hint=f"To use it, run `funker volume home {source} {name}`. To delete it, run `funker "
            f"down`, and on that node `docker volume rm {source}`.",
        )
    component_homes.assign(engine, jobs, [node])
    store.give_up(engine, component_homes.source_of(jobs))
    return node


def ensure_database(engine: Engine, jobs: ServiceSpec, *, again: bool = False) -> None:
    """Create the tables in PostgreSQL once for each URL, or `again`. Raises `ControllerFailed`."""
    if not (keeps_jobs_in_database(jobs) and (secret := url_secrets.in_use(engine))):
        return
    identity = secret.labels.get(secrets.STORE_LABEL, secret.id)
    if again or saved_settings.load(engine).get(_CREATED) != identity:
        access: ContainerSpec = {
            "Env": [f"FUNKER_STORE_FILE=/run/secrets/{secret.name}"],
            "Secrets": [secret_reference(secret.name, secret.id)],
        }
        node = engine.api.inspect_node(engine.api.info()["Swarm"]["NodeID"])
        create(engine, jobs, node, access)
        saved_settings.save(engine, {_CREATED: identity})


def create(
    engine: Engine, jobs: ServiceSpec, node: Node, database: ContainerSpec | None = None
) -> str:
    """Create a store, unless it exists. Return what `funker.jobs.volume` prints.

    `database` gives access to PostgreSQL. Without it, the store is in the node's volume.
    """
    place = "in PostgreSQL" if database else f"on {hostname(node)}"
    report_progress(f"creating the job store {place}")
    template = container_of({"Spec": jobs})
    container = container_like(template) | (database or {"Mounts": template["Mounts"]})
    container["Command"] = ["python3", "-m", "funker.jobs.volume"]
    network = NETWORK if database else ""
    outputs = run_job(engine, container, [node], timeout_s=PROGRESS_TIMEOUT_S, network=network)
    output = outputs.get(node["ID"], NodeOutput()).last_line
    if not output.startswith("jobs: "):
        raise ControllerFailed(
            f"the job store can't be created {place}: {output or 'no output'}",
            hint="Check that, and whether the node can get the controller's image.",
        )
    return output.removeprefix("jobs: ")


def _node_with_store(engine: Engine, specs: Specs) -> Node | None:
    """Return the node with a store from before this swarm was created, if there is one."""
    nodes, source = engine.api.nodes(), component_homes.source_of(specs["jobs"])
    if len(nodes) == 1 or not _is_pushed(specs["jobs"]):
        return None
    report_progress("looking for jobs on all nodes")
    survey = Survey(engine, reconciler={"Spec": specs["reconciler"]})
    content = survey.content({"Type": "volume", "Source": source}, nodes)
    found: list[Node] = [node for node in nodes if content.get(node["ID"]) == "files"]
    if len(found) > 1:
        raise VolumeUnavailable(
            f"{' and '.join(sorted(map(hostname, found)))} each have a job store",
            hint=f"Choose one with `funker volume home {source} NODE`.",
        )
    return found[0] if found else None


def _candidates(engine: Engine, specs: Specs) -> Sequence[Node]:
    """Return the nodes for a new store, preferably those that the controller runs on."""
    nodes = component_homes.candidates(engine, specs["jobs"])
    if not nodes:
        hint = "See `docker node ls`, and the constraint in FUNKER_JOBS_PLACEMENT."
        raise NoNodeFits("no node can keep the jobs", hint=hint)
    homes = Homes(nodes=nodes)
    return homes.allowed(specs["reconciler"]) or homes.allowed(specs["router"]) or nodes


def _require_image(engine: Engine, jobs: ServiceSpec, node: Node) -> None:
    is_local = node["ID"] == engine.api.info()["Swarm"]["NodeID"]
    if eligible_nodes({}, [node]) and not (is_local or _is_pushed(jobs)):
        name = hostname(node)
        raise ImageMissing(
            f"the jobs are on {name}, which can't get the controller's image",
            hint=f"{REGISTRY_HINT} Or run `funker up` on {name}.",
        )


def _is_pushed(spec: ServiceSpec) -> bool:
    return "@" in container_of({"Spec": spec})["Image"]
