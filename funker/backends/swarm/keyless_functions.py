"""Gives a key to each function that was deployed without one, before the first `funker up`.

One write of a service mounts the key and declares it valid, so a killed command can be repeated.
There is no preflight, because a function must not stay open to all callers if it fails one.
"""

from __future__ import annotations

from collections.abc import Collection

from funker.backends import restarts
from funker.backends.errors import BackendError, Removed
from funker.backends.operations.manager import Operations
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import SecretReference, Service
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services import function_keys
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import is_funker_network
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


def describe(engine: Engine) -> list[str]:
    """Return the steps that `give_keys` would take."""
    return [f"give {name} a key, and replace its replicas" for name in _find(engine)]


def give_keys(engine: Engine, operations: Operations) -> list[str]:
    """Give the keys, and wait for the new replicas. Returns a line for each function."""
    with operations.hold_all("restart", lambda: set(_find(engine))), engine.errors():
        edits = [_with_key(engine, service) for service in _find(engine).values()]
        # All at once, because a function without a key can't call one that has a key.
        restarts.apply_all(edits, wait=False)
        for edit in edits:
            _wait(edit)
    return [f"gave {edit.name} a key: callers now need one, too" for edit in edits]


def needs_key(service: Service, networks: Collection[str]) -> bool:
    """Whether Funker deployed this function without a key, and its user didn't ask for that.

    `networks` are the IDs of the `funker` network.
    """
    spec = service["Spec"]
    variables = variables_of(spec)
    return (
        IMAGE_VARIABLE in variables
        and not stack_of(service)
        and not has_key(spec)
        and variables.get("FUNKER_ROUTER") != "direct"
        and bool(set(networks_of(spec)) & set(networks))
    )


def _find(engine: Engine) -> dict[str, Service]:
    with engine.errors():
        networks = [item["Id"] for item in engine.api.networks() if is_funker_network(item)]
    services = {service["Spec"]["Name"]: service for service in Services(engine).functions()}
    return {
        name: services[name] for name in sorted(services) if needs_key(services[name], networks)
    }


def _with_key(engine: Engine, service: Service) -> ServiceEdit:
    """Return the edit after which the service is what a deploy would write now."""
    edit = ServiceEdit(engine, service)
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
    return edit


def _wait(edit: ServiceEdit) -> None:
    try:
        edit.wait()
    except Removed:
        pass
    except BackendError as error:
        report_warning(
            f"{edit.name} hasn't started with its key, and may be down: {error.message}. "
            f"See `funker logs {edit.name}`"
        )
