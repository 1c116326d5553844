"""The steps of `funker up` and of its dry run.

compose.yaml defines the services. `up` writes the same specs as `docker stack deploy` would, so
users can alternate between the two commands.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from funker.backends.controller_config import parse_config
from funker.backends.controller_plan import OptionsPlan
from funker.backends.errors import BackendError, NodesNotReady
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.install import (
    builtin_registry,
    component_homes,
    mtu_change,
    node_affinity,
    registry_auth,
    rolling_update,
    saved_settings,
)
from funker.backends.swarm.install.address import gateway_return, homes, keeper
from funker.backends.swarm.install.job_store import helper as job_store_helper
from funker.backends.swarm.install.service_writer import check_owners
from funker.backends.swarm.install.stack_images import ImageLookup, ImageProvider
from funker.backends.swarm.install.up import (
    apply,
    each_node,
    engine_bugs,
    host,
    https_nodes,
    kept_image,
    plan,
)
from funker.backends.swarm.install.up.plan import SwarmState
from funker.backends.swarm.services import components
from funker.backends.swarm.services.store import SwarmStore
from funker.progress_log import report_progress, report_warning


def up(
    engine: Engine, overrides: Mapping[str, str], *, reset: bool, backup_key: Callable[[], str]
) -> list[str]:
    """Deploy the controller, and wait until it is ready. Returns a line for each change.

    A running controller gets a rolling update, which is rolled back on failure.
    """
    with engine.errors():
        host.require_rootful(engine.api.info())
        lines = mtu_change.finish(engine)
        state, options = _prepare(engine, overrides, reset=reset, backup_key=backup_key)
        # Before any pull, which a wrong MTU would stall.
        if change := mtu_change.plan(engine, options.config.required_mtu):
            lines += mtu_change.apply(engine, change)
            state = replace(
                state, services=components.services(engine), networks=engine.api.networks()
            )
    with _failing_nodes_named(engine), engine.errors():
        gateway_return.wait(engine)
        node_affinity.clear(engine)
        job_store_helper.remove_leftover(engine)
        _record_homes(engine)
        state = replace(state, nodes=engine.api.nodes())
        images = ImageProvider(engine, options.config, state.services)
        # The registry comes first, because the plan needs the digest of the image in it.
        if "FUNKER_WITH_REGISTRY" in options.config.settings:
            lines += builtin_registry.up(engine, images)
        desired = plan.plan_stack(options, state, images.for_stack())
        lines += apply.apply(engine, desired)
        _record_homes(engine)
        _warn_of_displaced_gateways(engine)
        if lines:
            lines += _describe_addresses(engine, desired)
    return [*lines, desired.warning] if lines and desired.warning else lines


def _record_homes(engine: Engine) -> None:
    """Record the nodes of the gateway's addresses, and restore the labels of the other homes."""
    component_homes.repair(engine)
    if components.addresses(engine, "gateway"):
        keeper.record(engine, components.services_by_component(engine)["gateway"])


def _warn_of_displaced_gateways(engine: Engine) -> None:
    current = components.addresses(engine, "gateway")
    for address in keeper.gateway_addresses(engine):
        if current and address not in current:
            report_warning(
                f"http://{address} is down until the gateway can return to its node. Meanwhile, "
                f"use http://{current[0]}"
            )


def _describe_addresses(engine: Engine, desired: plan.Plan) -> Iterator[str]:
    nodes = engine.api.nodes()
    for address in keeper.gateway_addresses(engine):
        yield f"functions have URLs: http://{address}/function/NAME"
    hosts = sorted(address.rpartition(":")[0] for address in components.addresses(engine, "caddy"))
    if hosts and len(nodes) > 1 and not desired.shares_certificates:
        home = https_nodes.names(desired.https_nodes)
        yield f"Caddy stays on {home}; {homes.MOVE_CADDY} moves it"
    if hosts:
        yield f"functions with a host name have HTTPS, if the name leads to {' or '.join(hosts)}"


def require_all_nodes(engine: Engine, changes: Sequence[str]) -> None:
    """Wait for the components that run on each node. Raises `NodesNotReady` with `changes`."""
    with engine.errors():
        failing = each_node.wait(engine)
    if failing:
        raise NodesNotReady(
            each_node.problems(failing),
            hint=f"{each_node.remedies(failing)} Or drain the node. The controller is up on the "
            "other nodes.",
            changes=changes,
        )


def dry_run(
    engine: Engine, overrides: Mapping[str, str], *, reset: bool, backup_key: Callable[[], str]
) -> list[str]:
    """Return the steps that `up` would take, and change nothing."""
    with engine.errors():
        host.require_rootful(engine.api.info())
        state, options = _prepare(engine, overrides, reset=reset, backup_key=backup_key)
        lookup = ImageLookup(engine, options.config, state.services)
        registry = None
        if "FUNKER_WITH_REGISTRY" in options.config.settings:
            registry = builtin_registry.desired_stack(lookup)
        desired = plan.plan_stack(options, state, lookup.for_stack())
        rolling_update.check_schedulable(engine, desired.specs, state.services)
        failing = each_node.warn_of_failures(engine)
        change = mtu_change.unfinished(engine) or mtu_change.plan(
            engine, options.config.required_mtu
        )
    steps = [mtu_change.describe(change)] if change else []
    steps += [*lookup.steps, *desired.describe(registry)]
    steps += [
        f"wait for {component.name} on {component.node}, which is failing" for component in failing
    ]
    if steps and desired.warning:
        report_warning(f"after this command: {desired.warning}")
    return steps


@contextlib.contextmanager
def _failing_nodes_named(engine: Engine) -> Iterator[None]:
    """If the block fails, warn of the nodes without a proxy or an anchor, a likely root cause."""
    try:
        yield
    except BackendError:
        with contextlib.suppress(BackendError), engine.errors():
            each_node.warn_of_failures(engine)
        raise


def _prepare(
    engine: Engine, overrides: Mapping[str, str], *, reset: bool, backup_key: Callable[[], str]
) -> tuple[SwarmState, OptionsPlan]:
    """Read the swarm, and check the options. Changes nothing."""
    info = engine.require_manager()
    state = SwarmState(
        info=info,
        socket=host.socket_path(engine.host, info),
        services=components.services(engine),
        nodes=engine.api.nodes(),
        networks=engine.api.networks(),
        secrets=SwarmStore(engine).items("secret"),
    )
    check_owners(state.services)
    saved = saved_settings.options(engine)
    if saved is None and "reconciler" in state.by_component and not reset:
        raise BackendError(
            "`docker stack deploy` has installed the controller, so its options aren't saved",
            hint="Give all of them once, with `funker up --reset`.",
        )
    config = parse_config(
        "swarm",
        saved=saved or {},
        environ=os.environ,
        overrides=overrides,
        reset=reset,
        encoders={"FUNKER_REGISTRY_AUTH": partial(registry_auth.read_logins, engine)},
    )
    for note in host.check(engine.host, info, config.settings):
        report_progress(note)
    if not reset:
        config = kept_image.with_kept_image(engine, config)
    options = plan.plan_settings(config, state, backup_key)
    if inherited := plan.inherited_options(options, state):
        report_progress(f"as before: {' '.join(inherited)}")
    config.require_usable_email()
    for warning in plan.proxy_networks_of(config, state).warnings:
        report_warning(warning)
    if warning := engine_bugs.lost_network_warning(state.nodes, options.config.settings):
        report_warning(warning)
    return state, options
