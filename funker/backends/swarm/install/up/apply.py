"""Carries out the plan of a `funker up`.

Invariant: no service changes before all checks have passed, and no secret is removed before the
updated controller is ready.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterator, Mapping

from funker.backends.errors import BackendError, ControllerFailed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.install import (
    backup_service,
    component_homes,
    compose,
    gateway_changes,
    readiness,
    rolling_update,
    saved_settings,
    secrets,
)
from funker.backends.swarm.install.address import certificate_copies, homes
from funker.backends.swarm.install.job_store import creation, diagnosis
from funker.backends.swarm.install.job_store.change import SwarmJobStores
from funker.backends.swarm.install.rolling_update import RollingUpdate
from funker.backends.swarm.install.up import checks, https_nodes, kept_image
from funker.backends.swarm.install.up.plan import Plan
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import (
    NETWORK,
    SEPARATE_NETWORKS,
    check_subnet,
    ensure_network,
    ensure_separate_network,
    retry_without_removed_networks,
)
from funker.backends.swarm.services.service_reader import constraints_of
from funker.backends.swarm.services.store import SwarmStore

#: Timeout for the job service to connect to a new router and respond.
JOBS_READY_TIMEOUT_S = 60.0
#: The shorter timeout for a job service that is already known to be unable to run.
_BLOCKED_JOBS_TIMEOUT_S = 3.0


def apply(engine: Engine, plan: Plan) -> list[str]:
    """Update the controller, and wait until it is ready. Returns a line for each change."""
    config, specs = plan.options.config, plan.specs
    with _secrets_stored(engine, plan), _https_nodes_recorded(engine, plan):
        rolling_update.prepare(engine, specs, plan.state.services)
        port_conflicts = checks.check_ports(engine, plan)
        lines = [*checks.test_backups(engine, plan), *checks.test_urls(engine, plan)]
        stores = SwarmJobStores(engine, plan.stack, plan.state.services, config.store_url)
        if config.move_jobs:
            lines += _ensure_networks(engine, plan, ())[1]  # the database may be on one
            lines += stores.move_jobs()
        elif stores.may_change and not config.new_jobs:
            lines += _ensure_networks(engine, plan, ())[1]
            stores.require_no_jobs_left()
        lines += stores.give_home(new_jobs=config.new_jobs)
        if components.keeps_jobs_in_database(specs["jobs"]):
            lines += _ensure_networks(engine, plan, ())[1]
            try:
                creation.ensure_database(engine, specs["jobs"], again=config.new_jobs)
            except ControllerFailed:  # the reconciler keeps trying, and the job service says why
                if config.new_jobs:
                    raise
        before = components.services_by_component(engine)
        with RollingUpdate(engine) as update, engine.errors():
            if not before.keys() & specs.keys():
                _save_settings(engine, plan)  # so that a retry can resume a failed first `up`
            lines += _write_services(engine, plan, update, port_conflicts)
            are_jobs_blocked = diagnosis.problem(engine) is not None
            unneeded = [*map(components.component_of, plan.obsolete_services)]
            readiness.wait(engine, skip=[*unneeded, "jobs"] if are_jobs_blocked else unneeded)
            if plan.shares_certificates:
                readiness.wait_for_caddies(engine, plan.https_nodes)
                certificate_copies.wait(engine)
        for service in plan.obsolete_services:
            Services(engine).remove(service)
            lines.append(f"removed the service {service['Spec']['Name']}")
        _save_settings(engine, plan)
        kept_image.save(engine, config)
        if not config.move_jobs:
            stores.warn_of_jobs_left()
        stays_blocked = are_jobs_blocked and not config.new_jobs
        timeout_s = _BLOCKED_JOBS_TIMEOUT_S if stays_blocked else JOBS_READY_TIMEOUT_S
        if not readiness.job_service_responds(engine, timeout_s):
            raise diagnosis.problem(engine) or readiness.unresponsive_jobs_error(engine)
        if are_jobs_blocked:  # or the next command would still get that diagnosis
            time.sleep(diagnosis.STORE_OPEN_TIME_S)
        readiness.wait_for_gateways(engine)
        backup_service.stop_if_outdated(engine, specs["reconciler"])
    if plan.has_new_https_nodes:
        lines.append(f"HTTPS is served on {https_nodes.names(plan.https_nodes)}")
    for secret in plan.options.secrets.values():
        lines += secret.changes("stored", "removed")
    return lines


@contextlib.contextmanager
def _secrets_stored(engine: Engine, plan: Plan) -> Iterator[None]:
    """Create the new secrets for a block. Remove them if it fails, and the old ones otherwise."""
    store = SwarmStore(engine)
    config, planned = plan.options.config, plan.options.secrets.values()
    # A move replaces the job store's secret itself, after the jobs have arrived.
    is_store_new = config.store_url and not (config.move_jobs or plan.state.store_secret)
    try:
        for secret in planned:
            if secret.after and secret.content:
                labels = {secret.file.label: secret.after.detail}
                store.put("secret", secret.after.name, secret.content, labels)
        if is_store_new:
            secrets.ensure_store_secret(engine, config.store_url or "")
        yield
    except BaseException:
        new = {secret.after.name for secret in planned if secret.after and secret.is_new}
        for name in new:
            with contextlib.suppress(BackendError):  # a service already uses the new secret
                _remove_secrets(store, {name})
        if is_store_new:
            secrets.remove_unused_store(engine)
        raise
    old = {old.name for secret in planned for old in secret.before}
    _remove_secrets(store, old - {secret.after.name for secret in planned if secret.after})


@contextlib.contextmanager
def _https_nodes_recorded(engine: Engine, plan: Plan) -> Iterator[None]:
    """Add Caddy's new homes for a block. Former ones stay until it succeeds."""
    if (
        spec := plan.specs.get("caddy")
    ) is None:  # the record still says where the certificates are
        yield
        return
    before = homes.HTTPS_NODE.nodes(plan.state.nodes)
    added = [node for node in plan.https_nodes if node not in before]
    try:
        component_homes.assign(engine, spec, [*before, *added])
        yield
    finally:
        caddy = components.services_by_component(engine).get("caddy")
        # An error may come after the update, which then isn't rolled back.
        is_applied = caddy and (
            caddy["Spec"]["Mode"] == spec["Mode"]
            and {*constraints_of(caddy["Spec"])} >= {*constraints_of(spec)}
        )
        component_homes.assign(engine, spec, plan.https_nodes if is_applied else before)


def _remove_secrets(store: SwarmStore, names: Collection[str]) -> None:
    for item in store.items("secret"):
        if item.name in names:
            store.remove(item)


def _write_services(
    engine: Engine, plan: Plan, update: RollingUpdate, port_conflicts: Mapping[str, Collection[str]]
) -> list[str]:
    """Create or update the networks, the keys and the services. Returns a line for each change."""
    lines: list[str] = []
    restored_gateway = saved_settings.load(engine).get(saved_settings.RESTORED_GATEWAY)

    def attempt(removed_networks: Collection[str]) -> None:
        network_ids, network_lines = _ensure_networks(engine, plan, removed_networks)
        lines.extend([*network_lines, *secrets.ensure(engine)])
        if plan.shares_certificates:
            lines.extend(secrets.ensure_sync_key(engine))
        ids = compose.ResourceIds(networks=network_ids, secrets=secrets.all_ids(engine))
        specs = [
            gateway_changes.with_operator_changes(spec, restored_gateway)
            if restored_gateway and components.component_of({"Spec": spec}) == "gateway"
            else spec
            for spec in plan.specs_with_ids(ids)
        ]
        lines.extend(update.apply(specs, {**port_conflicts, **_former_https_nodes(plan)}))

    retry_without_removed_networks(attempt)
    if restored_gateway:
        saved_settings.save(engine, {saved_settings.RESTORED_GATEWAY: None})
    return lines


def _former_https_nodes(plan: Plan) -> dict[str, set[str]]:
    """Return the nodes that Caddy has to leave, so that the swarm removes those replicas."""
    others = {node["ID"] for node in plan.state.nodes if node not in plan.https_nodes}
    return {"caddy": others} if plan.https_nodes else {}


def _ensure_networks(
    engine: Engine, plan: Plan, removed_networks: Collection[str]
) -> tuple[dict[str, str], list[str]]:
    """Return the networks' IDs by name, and a line for each new one."""
    before = {network["Id"] for network in engine.api.networks()}
    subnet = compose.subnet(plan.stack)
    network_id = ensure_network(
        engine, subnet=subnet, removed_networks=removed_networks, mtu=plan.options.config.mtu
    )
    if network_id in before and (required := plan.options.config.required_subnet):
        check_subnet(engine.api.inspect_network(network_id), required)
    ids = {NETWORK: network_id}
    for name in SEPARATE_NETWORKS:
        ids[name] = ensure_separate_network(engine, name, removed_networks=removed_networks)
    return ids, [f"created the network {name}" for name in ids if ids[name] not in before]


def _save_settings(engine: Engine, plan: Plan) -> None:
    saved_settings.save(engine, {"settings": plan.settings})
