"""Closes the functions that others can reach without the controller, at the end of `funker up`.

A function that was deployed before the first `up` lacks a key. A restricted web app is then on the
network `funker`, too, as are all apps up to release 0.4.0.

One write of a service makes all of its changes, so a killed command can be repeated.
There is no preflight, because a function must not stay open to all callers if it fails one.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from funker.backends.errors import BackendError, Removed
from funker.backends.operations.manager import Operations
from funker.backends.policy import restarts
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import SecretReference, Service
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services import function_keys
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import FUNCTION_NETWORKS, NETWORK, network_names
from funker.backends.swarm.services.separation import exposing_networks, required_network, separate
from funker.backends.swarm.services.service_reader import (
    has_key,
    networks_of,
    stack_of,
    variables_of,
)
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.progress_log import report_warning
from funker.spec.labels import KEY_LABEL
from funker.spec.replica_env import IMAGE_VARIABLE


class _OpenFunction(NamedTuple):
    service: Service
    #: Otherwise only its network is wrong.
    needs_key: bool


def describe(engine: Engine) -> list[str]:
    """Return the steps that `close` would take."""
    return [
        f"give {name} a key, and replace its replicas"
        if function.needs_key
        else f"move {name} off the network {NETWORK}, and replace its replicas"
        for name, function in _find(engine).items()
    ]


def close(engine: Engine, operations: Operations) -> list[str]:
    """Change the services, and wait for the new replicas. Returns a line for each function."""
    with operations.lock_all("restart", lambda: set(_find(engine))), engine.errors():
        functions = _find(engine)
        edits = [_closed(engine, function) for function in functions.values()]
        # All at once, because a function without a key can't call one that has a key.
        restarts.apply_all(edits, wait=False)
        for edit in edits:
            _wait(edit)
    return [*map(_describe_result, functions.values(), edits, strict=True)]


def needs_key(service: Service, networks: Collection[str]) -> bool:
    """Whether Funker deployed this function without a key, and its user didn't ask for that.

    `networks` are the IDs of `FUNCTION_NETWORKS`.
    """
    spec = service["Spec"]
    variables = variables_of(spec)
    return (
        _is_deployed(service)
        and not has_key(spec)
        and variables.get("FUNKER_ROUTER") != "direct"
        and bool(set(networks_of(spec)) & set(networks))
    )


def _describe_result(function: _OpenFunction, edit: ServiceEdit) -> str:
    if function.needs_key:
        return f"gave {edit.name} a key: callers now need one, too"
    if required_network(edit.desired_spec) == NETWORK:
        return (
            f"{edit.name} has to listen on 127.0.0.1: another project's previews have the network"
        )
    return (
        f"moved {edit.name} off the network {NETWORK}: functions now reach it through the gateway"
    )


def _is_deployed(service: Service) -> bool:
    """Whether Funker deployed the function. Other services are their owners' to change."""
    return IMAGE_VARIABLE in variables_of(service["Spec"]) and not stack_of(service)


def _find(engine: Engine) -> dict[str, _OpenFunction]:
    with engine.errors():
        names = network_names(engine)
    networks = [network_id for network_id, name in names.items() if name in FUNCTION_NETWORKS]
    functions = {}
    for service in filter(_is_deployed, Services(engine).functions()):
        function = _OpenFunction(service, needs_key(service, networks))
        if function.needs_key or exposing_networks(service["Spec"], names):
            functions[service["Spec"]["Name"]] = function
    return dict(sorted(functions.items()))


def _closed(engine: Engine, function: _OpenFunction) -> ServiceEdit:
    """Return the edit after which the service is what a deploy would write now."""
    edit = ServiceEdit(engine, function.service)
    if function.needs_key:
        _add_key(engine, edit)
    separate(engine, edit.desired_spec)
    return edit


def _add_key(engine: Engine, edit: ServiceEdit) -> None:
    keys = function_keys.ensure(engine, edit.name, function_keys.router_key(engine))
    edit.desired_spec["Labels"][KEY_LABEL] = function_keys.label(keys)
    container = edit.desired_spec["TaskTemplate"]["ContainerSpec"]
    key: SecretReference = {
        "SecretID": keys[0].id,
        "SecretName": keys[0].name,
        "File": {"Name": CLIENT_SECRET, "UID": "0", "GID": "0", "Mode": 0o444},
    }
    secrets = [*(container.get("Secrets") or []), key]
    container["Secrets"] = sorted(secrets, key=lambda secret: secret["File"]["Name"])
    # From now on, the router resolves the names of the function's environment.
    container["Env"] = [
        item for item in container["Env"] if not item.startswith("FUNKER_OWN_NAMES=")
    ]


def _wait(edit: ServiceEdit) -> None:
    try:
        edit.wait()
    except Removed:
        pass
    except BackendError as error:
        report_warning(
            f"{edit.name} hasn't started again, and may be down: {error.message}. "
            f"See `funker logs {edit.name}`"
        )
