"""Rotates a function's key without downtime.

Both keys are valid until the last replica with the old key has stopped.
"""

from __future__ import annotations

import contextlib

from funker.backends.errors import BackendError, MissingResource
from funker.backends.policy import restarts
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.function_secrets import prepare_users
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services import function_keys
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import is_key
from funker.backends.swarm.services.store import SwarmStore
from funker.progress_log import report_progress
from funker.spec.labels import KEY_LABEL


def rotate(engine: Engine, service: Service) -> str:
    """See `KeyStore.rotate_key`. Completes an interrupted rotation."""
    services = Services(engine)
    name = service["Spec"]["Name"]
    edit = ServiceEdit(engine, service)
    spec = edit.desired_spec
    valid = [key.public for key in function_keys.valid_keys(spec)]
    if not valid:
        raise MissingResource(
            f"{name} has no key of its own",
            hint="`funker deploy` creates one. For stack files, see docs/guides/keys.md.",
        )
    key_reference = next(filter(is_key, spec["TaskTemplate"]["ContainerSpec"]["Secrets"]))
    with engine.errors():  # a release command or a `funker exec` has the key, too
        prepare_users(engine, key_reference["SecretName"], {key_reference["SecretID"]})
    is_new_rotation = len(valid) == 1
    if is_new_rotation:
        function_keys.remove(engine, name, keep=key_reference["SecretID"])
    router_key = function_keys.router_key(engine)
    new = function_keys.ensure(engine, name, router_key, add_second=is_new_rotation)[0]
    public = function_keys.label([new])
    old = next(key for key in valid if key != public)
    key_reference["SecretID"] = new.id
    key_reference["SecretName"] = new.name
    spec["Labels"][KEY_LABEL] = f"{public},{old}"
    try:
        restarts.verify_all([edit])
        report_progress(f"{name}: replacing its replicas to switch to a new key")
        restarts.apply_all([edit])
    except BackendError as error:
        error.add_hint(f"{name} keeps its old key.")
        if is_new_rotation:
            with contextlib.suppress(BackendError):  # the next rotation removes the new key
                SwarmStore(engine).remove(new)
        raise
    spec = services.existing(name)["Spec"]
    spec["Labels"][KEY_LABEL] = public
    services.update(service["ID"], spec)
    function_keys.remove(engine, name, keep=new.id)
    return old
