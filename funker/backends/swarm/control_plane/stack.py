"""Deploys and removes the controller as the `funker` stack: `funker up` and `funker down`.

compose.yaml defines the services. `up` writes the same specs as `docker stack deploy` would, so
users can alternate between the two commands.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import docker.errors

from funker import packaged
from funker.backends.controller_settings import (
    CONTROLLER_SETTINGS,
    effective_settings,
    kept_on_reset,
    without_defaults,
)
from funker.backends.errors import NetworkUnusable
from funker.backends.swarm import pruning_job
from funker.backends.swarm.adopted.hand_back import handed_back
from funker.backends.swarm.control_plane import (
    backup_service,
    builtin_registry,
    certificate,
    compose,
    current_settings,
    jobs_node,
    node_hold,
    notification_urls,
    proxy_networks,
    readiness,
    registry_auth,
    rolling_update,
    saved_settings,
    secrets,
)
from funker.backends.swarm.control_plane.backup_settings import BackupSettings
from funker.backends.swarm.control_plane.job_store import change as job_store_change
from funker.backends.swarm.control_plane.job_store import worker as job_store_worker
from funker.backends.swarm.control_plane.rolling_update import RollingUpdate
from funker.backends.swarm.control_plane.service_writer import check_owners, check_port
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import EngineInfo, Service, ServiceSpec
from funker.backends.swarm.images import reference_for_nodes
from funker.backends.swarm.services import components, log_rotation, placement
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import (
    NETWORK,
    STACK,
    STACK_LABEL,
    ensure_network,
    find_network,
    parse_subnet,
    retry_without_removed_networks,
)
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    desired_replicas,
    networks_of,
    policies_of,
)
from funker.backends.swarm.services.tasks import state_of
from funker.backends.swarm.storage import node_jobs
from funker.progress_log import report_progress
from funker.protocol.key_files import CLIENT_FILE
from funker.spec import FunctionSpec, SpecError
from funker.spec.parse.values import parse_address

#: The override file that each setting adds to compose.yaml.
_OVERRIDE_FILES = {
    "FUNKER_PUBLISH": "compose.publish.yaml",
    "FUNKER_HTTP": "compose.http.yaml",
    "FUNKER_HTTPS": "compose.https.yaml",
}
_SOCKET = "/var/run/docker.sock"
_DEFAULT_CADDY_IMAGE = "caddy:2.11"
#: Timeout for the job service to connect to a new router and respond.
_JOBS_READY_TIMEOUT_S = 60.0
#: The shorter timeout for a job service that is already known to be unable to run.
_BLOCKED_JOBS_TIMEOUT_S = 3.0
#: Timeout for the containers of removed services to release their volume.
VOLUME_RELEASE_TIMEOUT_S = 10.0


def up(
    engine: Engine, overrides: Mapping[str, str], *, reset: bool, backup_key: Callable[[], str]
) -> list[str]:
    """Deploy the controller, and wait until it is ready. Returns a line for each change.

    A running controller gets a rolling update, which is rolled back on failure.
    """
    info = engine.require_manager()
    before = components.services(engine)
    check_owners(before)
    previous = previous_settings(engine, before)
    if reset:
        previous = kept_on_reset(previous)
    settings = effective_settings("swarm", saved=previous, environ=os.environ, overrides=overrides)
    inherited = settings.keys() - overrides.keys() - os.environ.keys()
    rows = [row for name, row in CONTROLLER_SETTINGS.items() if name in inherited]
    if options := [row.as_typed(settings[row.variable]) for row in rows]:
        report_progress(f"as before: {' '.join(options)}")
    proxy_network_ids = proxy_networks.resolve(
        engine,
        settings,
        saved=previous.get(proxy_networks.SETTING, ""),
        given=overrides.get(proxy_networks.SETTING, ""),
    )
    # These settings apply to this run only, and aren't saved.
    auth_hosts = settings.pop("FUNKER_REGISTRY_AUTH", "")
    pem = settings.pop("FUNKER_TLS_CERT", "")
    new_urls = notification_urls.take_new_urls(settings)
    backups = BackupSettings(
        engine, settings, previous, backup_key=backup_key, is_given="FUNKER_BACKUP" in overrides
    )
    image = settings.pop("FUNKER_IMAGE", "")
    new_jobs = bool(settings.pop("FUNKER_NEW_JOBS", ""))
    store_choice = jobs_node.StoreChoice(node=settings.pop("FUNKER_JOBS_ON", ""), new=new_jobs)
    move_jobs = bool(settings.pop("FUNKER_MOVE_JOBS", ""))
    store_url = os.environ.get("FUNKER_STORE")
    subnet = overrides.get("FUNKER_SUBNET", "")
    lines = []
    with engine.errors():
        node_hold.release(engine)
    job_store_worker.remove_leftover(engine)
    if "FUNKER_WITH_REGISTRY" in settings:
        with engine.errors():
            lines = builtin_registry.up(engine, settings, before)
        settings["FUNKER_REGISTRY"] = components.BUILTIN_REGISTRY
    image = image or _image(engine, settings)
    with (
        engine.errors(),
        registry_auth.updated(engine, auth_hosts, reset=reset) as auth,
        certificate.updated(engine, pem, reset=reset) as tls,
        notification_urls.updated(engine, new_urls, reset=reset) as url_secrets,
        backups.login_stored(),
        # A move replaces the secret only after the jobs have arrived.
        _store(engine, "" if move_jobs else store_url or ""),
    ):
        image = reference_for_nodes(engine, image, before)
        pinning = _placement(engine, image, info, before)
        variables = {**_variables(settings, pinning.node), "FUNKER_IMAGE": image}
        variables.setdefault("FUNKER_DOCKER_SOCKET", _socket(engine, info))
        if "FUNKER_HTTPS" in settings:
            caddy = variables.get("FUNKER_CADDY_IMAGE", _DEFAULT_CADDY_IMAGE)
            variables["FUNKER_CADDY_IMAGE"] = reference_for_nodes(engine, caddy, before)
        has_store = job_store_change.uses_database(engine, store_url if move_jobs else None)
        stack = registry_auth.added_to(_stack(variables, has_store=has_store), auth)
        stack = backups.added_to(url_secrets.added_to(certificate.added_to(stack, tls)))
        if not log_rotation.is_needed(engine, settings, image):
            stack = compose.without_logging(stack)
        specs = compose.specs_by_component(stack, STACK)
        rolling_update.prepare(engine, specs, before)
        port_conflicts = _check_ports(engine, before, specs)
        lines += backups.test(specs["reconciler"])
        lines += url_secrets.test(engine, specs["reconciler"], settings)
        stores = job_store_change.SwarmJobStores(engine, stack, before, store_url)
        if move_jobs:
            lines += _network(engine, stack, subnet, ())[1]  # the database may be on it
            lines += stores.move_jobs(store_choice)
            before = components.services(engine)
            if stores.has_chosen_node:
                store_choice = jobs_node.StoreChoice()
        store = secrets.ensure_store_secret(engine, "")
        lines += jobs_node.label_node(engine, specs, store_choice)
        with (
            RollingUpdate(engine) as update,
            _jobs_label_restored(engine, update, before, specs),
            engine.errors(),
        ):
            secret_ids = {**store, **auth.ids, **tls.ids, **url_secrets.ids, **backups.secret_ids}
            lines += _apply_stack(
                engine, stack, subnet, secret_ids, proxy_network_ids, update, port_conflicts
            )
            if not any(components.component_of(service) in specs for service in before):
                _save_settings(engine, settings)  # so that a retry can resume a failed first `up`
            are_jobs_blocked = jobs_node.problem(engine) is not None
            unneeded = [] if "caddy" in specs else ["caddy"]
            readiness.wait(engine, skip=[*unneeded, "jobs"] if are_jobs_blocked else unneeded)
        lines += _remove_caddy(engine, before, specs)
        _save_settings(engine, settings)
        if not move_jobs:
            stores.warn_of_jobs_left()
        if not readiness.job_service_responds(
            engine, _BLOCKED_JOBS_TIMEOUT_S if are_jobs_blocked else _JOBS_READY_TIMEOUT_S
        ):
            raise jobs_node.problem(engine) or readiness.unresponsive_jobs_error(engine)
        readiness.wait_for_gateways(engine)
    lines += [*auth.changes, *tls.changes, *url_secrets.changes, *backups.changes]
    if lines and (address := components.address(engine, "gateway")):
        lines.append(f"functions have URLs: http://{address}/function/NAME")
    if lines and (address := components.address(engine, "caddy")):
        host = address.rpartition(":")[0]
        lines.append(f"functions with a host name have HTTPS, if the name leads to {host}")
    return [*lines, pinning.warning] if lines and pinning.warning else lines


def down(engine: Engine) -> list[str]:
    """Remove the controller's services, and its registry, network and keys unless still in use.

    Returns a line for each change, and for each resource that is kept.
    """
    engine.require_manager()
    services = Services(engine)
    with engine.errors():
        existing = engine.api.services()
    registry_users = builtin_registry.dependent_services(existing)
    all_services = components.services(engine)
    registry = [
        service
        for service in all_services
        if components.component_of(service) in builtin_registry.COMPONENTS
    ]
    to_remove = [
        service for service in all_services if not (registry_users and service in registry)
    ]
    names = [service["Spec"]["Name"] for service in to_remove]
    if names:
        saved_settings.save(
            engine, {"settings": without_defaults(previous_settings(engine, all_services))}
        )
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
        pruning_job.remove(engine)
        node_jobs.remove(engine)
        backup_service.stop(engine)
        job_store_worker.remove_leftover(engine)
        node_hold.release(engine)
        lines += _remove_volumes(engine)
        if registry and registry_users and to_remove:
            lines.append(f"the registry stays: {_abbreviate(registry_users)} may need its images")
        for name in (NETWORK, *([] if registry_users else [builtin_registry.NETWORK])):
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


def _apply_stack(
    engine: Engine,
    stack: Mapping[str, Any],
    subnet: str,
    extra_secrets: Mapping[str, str],
    proxy_network_ids: Sequence[str],
    update: RollingUpdate,
    port_conflicts: Mapping[str, Collection[str]],
) -> list[str]:
    """Create or update the network, the keys and the services. Returns a line for each change.

    `subnet` is the one that the user has requested, or empty. `port_conflicts` is the result of
    `_check_ports`.
    """
    lines: list[str] = []

    def attempt(removed_networks: Collection[str]) -> None:
        network, network_lines = _network(engine, stack, subnet, removed_networks)
        image = stack["services"]["router"]["image"]
        lines.extend([*network_lines, *secrets.ensure(engine, image=image)])
        resource_ids = compose.ResourceIds(
            networks={NETWORK: network}, secrets={**secrets.secret_ids(engine), **extra_secrets}
        )
        specs = [
            proxy_networks.attached(spec, proxy_network_ids)
            for spec in compose.service_specs(stack, STACK, resource_ids)
        ]
        lines.extend(update.apply(specs, port_conflicts))

    retry_without_removed_networks(attempt)
    return lines


def _save_settings(engine: Engine, settings: Mapping[str, str]) -> None:
    current = current_settings.read_settings(components.services(engine))
    saved_settings.save(engine, {"settings": without_defaults({**settings, **current})})


@contextlib.contextmanager
def _store(engine: Engine, url: str) -> Iterator[None]:
    """Create the secret for a database URL, if any. Removes a new one if the block fails."""
    is_new = not secrets.ensure_store_secret(engine, "")
    store = secrets.ensure_store_secret(engine, url)
    try:
        yield
    except BaseException:
        if store and is_new:
            secrets.remove_unused_store(engine)
        raise


@contextlib.contextmanager
def _jobs_label_restored(
    engine: Engine,
    update: RollingUpdate,
    before: Iterable[Service],
    desired_specs: Mapping[str, ServiceSpec],
) -> Iterator[None]:
    """If a switch to PostgreSQL fails, pin the job service to its volume's node again."""
    saved = {
        **desired_specs,
        **{components.component_of(service): service["Spec"] for service in before},
    }
    is_move = jobs_node.in_database(desired_specs["jobs"]) and not jobs_node.in_database(
        saved["jobs"]
    )
    try:
        yield
    except BaseException:
        if is_move and not update.has_changed_store:
            jobs_node.label_node(engine, saved, jobs_node.StoreChoice())
        raise


# -- the desired stack -----------------------------------------------------------------------


def _stack(variables: Mapping[str, str], *, has_store: bool) -> dict[str, Any]:
    files = ["compose.yaml", *(file for name, file in _OVERRIDE_FILES.items() if name in variables)]
    if has_store:
        files.append("compose.postgresql.yaml")
    return compose.load([packaged.text(name) for name in files], variables)


def previous_settings(engine: Engine, services: Iterable[Service]) -> dict[str, str]:
    """Return the saved settings, overridden by those of the running services."""
    stored = saved_settings.load(engine).get("settings", {})
    return {**stored, **current_settings.read_settings(services)}


def _check_ports(
    engine: Engine, before: Iterable[Service], desired_specs: Mapping[str, ServiceSpec]
) -> dict[str, set[str]]:
    """Check the ports that Caddy or an already running component would newly publish.

    Returns the IDs of the nodes on which such a port is in use, by component. Raises
    `ControllerFailed` if too few nodes remain.
    """
    current = {components.component_of(service): service for service in before}
    port_conflicts = {}
    for component, spec in desired_specs.items():
        ports = components.ports({"Spec": spec})
        service = current.get(component)
        if not ports or (service is None and component != "caddy"):
            continue
        if service is None or ports != components.ports(service):
            port_conflicts[component] = check_port(engine, spec)
        elif (desired_replicas(spec) or 0) > (desired_replicas(service["Spec"]) or 0):
            tasks = Services(engine).tasks(service)
            current_nodes = {task["NodeID"] for task in tasks if state_of(task) == "running"}
            port_conflicts[component] = check_port(engine, spec, current_nodes)
    return port_conflicts


def _variables(settings: Mapping[str, str], node: str) -> dict[str, str]:
    """Return the variables to interpolate into the stack files. Raises `SpecError`."""
    variables = dict(settings)
    if (http := variables.pop("FUNKER_HTTP", "off")) != "off":
        host, port = parse_address(http, field="http")
        if host:
            raise SpecError(
                "http",
                f"a swarm's gateway takes a port, not the address {host}",
                hint=f"Give `--http {port}`.",
            )
        variables["FUNKER_HTTP"] = str(port)
    if node:
        variables.setdefault("FUNKER_PLACEMENT", f"node.id=={node}")
    return variables


def _socket(engine: Engine, info: EngineInfo) -> str:
    """Return the path of the engine's socket on its own host, or else the default path."""
    path = engine.host.removeprefix("unix://")
    # Docker Desktop runs the engine in a virtual machine, where the socket has a different path.
    if path == engine.host or info.get("OperatingSystem") == "Docker Desktop":
        return _SOCKET
    return _SOCKET if os.path.realpath(path) == os.path.realpath(_SOCKET) else path


def _image(engine: Engine, settings: Mapping[str, str]) -> str:
    """Return the controller's image: `name@digest` if nodes can pull it, or else its ID."""
    from funker.images import controller_image
    from funker.images.registry import push

    docker = engine.client
    base = settings.get("FUNKER_BASE")
    image = controller_image.pull_or_build(docker=docker, base=base)
    if registry := settings.get("FUNKER_REGISTRY"):
        return push(image, registry, docker=docker)
    return image.tag if "@" in image.tag else image.id


def _placement(
    engine: Engine, image: str, info: EngineInfo, before: Iterable[Service]
) -> placement.Placement:
    local_node_id = str(info["Swarm"]["NodeID"])
    pinned = any(
        f"node.id=={local_node_id}" in constraints_of(service["Spec"]) for service in before
    )
    spec = FunctionSpec(name="controller", image=image)
    return placement.place(spec, engine.api.nodes(), builder=local_node_id, pinned=pinned)


def _network(
    engine: Engine,
    stack: Mapping[str, Any],
    subnet: str,
    removed_networks: Collection[str],
) -> tuple[str, list[str]]:
    desired_subnet = compose.subnet(stack)
    before = {network["Id"] for network in engine.api.networks()}
    network_id = ensure_network(engine, subnet=desired_subnet, removed_networks=removed_networks)
    if network_id not in before:
        return network_id, [f"created the network {NETWORK}"]
    if subnet:
        configs = (engine.api.inspect_network(network_id).get("IPAM") or {}).get("Config") or [{}]
        current_subnet = str(configs[0].get("Subnet") or "")
        if current_subnet and parse_subnet(desired_subnet) != parse_subnet(current_subnet):
            raise NetworkUnusable(
                f"the network {NETWORK} has {current_subnet}, and that can't be changed",
                hint="Leave --subnet out. Or remove the network's services, run `funker down`, and "
                "bring the controller up again.",
            )
    return network_id, []


def _remove_caddy(
    engine: Engine, before: Iterable[Service], desired_specs: Mapping[str, ServiceSpec]
) -> list[str]:
    """Remove Caddy's service after `--no-https`. The certificates stay in their volume."""
    to_remove = [
        service
        for service in before
        if components.component_of(service) == "caddy" and "caddy" not in desired_specs
    ]
    for service in to_remove:
        Services(engine).remove(service)
    return [f"removed the service {service['Spec']['Name']}" for service in to_remove]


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
