"""Removes the `funker` stack for `funker down`, and reads its client key."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

import docker.errors

from funker import packaged
from funker.backends.swarm.adopted.hand_back import handed_back
from funker.backends.swarm.copier.client import Copier
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.images import node_exclusion, node_jobs, pruning_job
from funker.backends.swarm.install import (
    backup_service,
    builtin_registry,
    compose,
    mtu_change,
    node_affinity,
    proxy_networks,
    secrets,
)
from funker.backends.swarm.install.job_store import helper as job_store_helper
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import (
    FUNCTION_NETWORKS,
    REGISTRY_NETWORK,
    STACK,
    STACK_LABEL,
    find_network,
)
from funker.backends.swarm.services.service_reader import (
    desired_replicas,
    networks_of,
    policies_of,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.temporary_service import MANUAL_BACKUP
from funker.backends.swarm.usage import sleep_memory
from funker.backends.swarm.volumes import guard
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.removal import remove_guards
from funker.progress_log import report_progress
from funker.protocol.key_files import CLIENT_FILE

#: Timeout for the containers of removed services to release their volume.
VOLUME_RELEASE_TIMEOUT_S = 10.0


def down(engine: Engine) -> list[str]:
    """Remove the controller's services, and its registry, networks and keys unless still in use.

    Returns a line for each change, and for each resource that is kept.
    """
    engine.require_manager()
    services = Services(engine)
    with engine.errors():
        mtu_change.finish(engine)  # or the functions would stay stopped
        Keeper(engine).update()  # the reconciler may not have recorded the latest homes
        existing = engine.api.services()
    registry_users = builtin_registry.dependent_services(existing)
    all_services = components.services(engine)
    reconciler = components.services_by_component(engine).get("reconciler")
    registry = [
        service
        for service in all_services
        if components.component_of(service) in builtin_registry.COMPONENTS
    ]
    to_remove = [
        service for service in all_services if not (registry_users and service in registry)
    ]
    names = [service["Spec"]["Name"] for service in to_remove]
    has_proxy_network = any(proxy_networks.ids_in(service["Spec"]) for service in to_remove)
    with (
        handed_back(engine, existing, has_proxy_network=has_proxy_network) as adopted_lines,
        ThreadPoolExecutor() as pool,
    ):
        if names:
            report_progress(f"removing the services {', '.join(names)}")
        # In parallel, because each removal waits 2 s between the DNS update and the signal.
        list(pool.map(services.remove, to_remove))
    lines = [*(f"removed the service {name}" for name in names), *adopted_lines]
    if to_remove and (sleeping := _sleeping_functions(services)):
        lines.append(
            f"nothing wakes {_abbreviate(sleeping)} until `funker up`: "
            "`docker service scale NAME=1` starts a replica"
        )
    with engine.errors():
        pruning_job.remove(engine, engine.api.services())
        node_jobs.remove(engine)
        sleep_memory.FIGURES.remove(SwarmStore(engine))
        backup_service.stop(engine)
        Copier(engine, MANUAL_BACKUP).close()
        job_store_helper.remove_leftover(engine)
        node_affinity.clear(engine)
        node_exclusion.lift_all(engine)  # without a reconciler, they would never end
        remove_guards(engine, reconciler, existing)
        _remove_network(engine, guard.NAME)
        lines += _remove_volumes(engine)
        if registry and registry_users and to_remove:
            lines.append(f"the registry stays: {_abbreviate(registry_users)} may need its images")
        for name in (*FUNCTION_NETWORKS, *([] if registry_users else [REGISTRY_NETWORK])):
            removed_lines, kept_lines = _remove_network(engine, name)
            lines += [*removed_lines, *(kept_lines if to_remove else [])]
        if not secrets.secret_ids(engine):
            return lines
        if users := secrets.dependents(engine):
            return (
                [*lines, f"the keys stay: {_abbreviate(users)} may be using them"]
                if to_remove
                else lines
            )
        return [*lines, *secrets.remove(engine)]


def _sleeping_functions(services: Services) -> list[str]:
    """Return the names of the functions that the autoscaler has scaled to zero."""
    return sorted(
        service["Spec"]["Name"]
        for service in services.functions()
        if policies_of(service).active_scale and desired_replicas(service["Spec"]) == 0
    )


def client_key(engine: Engine) -> str:
    """Return the client key file. Only containers can read secrets, so the anchor reads it."""
    engine.require_manager()
    text = components.run_in_anchor(engine, "cat", CLIENT_FILE).decode()
    address = components.address(engine, "router")
    return text + (f"ROUTER_ADDRESS={address}\n" if address else "")


# -- removal ---------------------------------------------------------------------------------


def _remove_network(engine: Engine, name: str) -> tuple[list[str], list[str]]:
    network = find_network(engine.api.networks(), name)
    if network is None or (network.get("Labels") or {}).get(STACK_LABEL) != STACK:
        return [], []
    attached = [
        service["Spec"]["Name"]
        for service in engine.api.services()
        if network["Id"] in networks_of(service["Spec"])
    ]
    if not attached:
        report_progress(f"removing the network {name}")
        try:
            engine.api.remove_network(network["Id"])
            return [f"removed the network {name}"], []
        except docker.errors.NotFound:
            return [], []  # the engine still lists a removed network
        except docker.errors.APIError as exc:
            if "in use" not in str(exc.explanation):
                raise
            attached = ["a container"]
    return [], [f"the network {name} stays: {_abbreviate(attached)} may be using it"]


def _remove_volumes(engine: Engine) -> list[str]:
    """Remove this node's tmpfs volumes. Those on other nodes remain, but are empty."""
    names = compose.tmpfs_volume_names(compose.load([packaged.text("compose.yaml")], {}), STACK)
    return [f"removed the volume {name}" for name in names if _remove_volume(engine, name)]


def _remove_volume(engine: Engine, name: str) -> bool:
    deadline = time.monotonic() + VOLUME_RELEASE_TIMEOUT_S
    while True:
        try:
            engine.api.remove_volume(name)
            return True
        except docker.errors.NotFound:
            return False
        except docker.errors.APIError as exc:
            if exc.status_code != 409:
                raise
            if time.monotonic() > deadline:
                return False
        time.sleep(0.1)  # until the last container has released the volume


def _abbreviate(names: Sequence[str]) -> str:
    first = sorted(names)[:3]
    more = len(names) - len(first)
    return ", ".join(first) + (f" and {more} more" if more else "")
