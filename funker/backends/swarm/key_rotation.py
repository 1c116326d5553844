"""Gives a function of a swarm another key while calls go on.

Both keys are valid until the last replica with the old key has ended.
"""

from __future__ import annotations

import copy

from funker.announcements import announce
from funker.backends.errors import MissingResource
from funker.backends.swarm import function_keys
from funker.backends.swarm.engine import Engine
from funker.backends.swarm.function_keys import ROUTER_LABEL
from funker.backends.swarm.health_check import prepare_restart
from funker.backends.swarm.replica_start import wait_for_update
from funker.backends.swarm.service_reader import Service, is_key, replicas_wanted
from funker.backends.swarm.service_spec import CLIENT_SECRET
from funker.backends.swarm.services import Services
from funker.backends.swarm.swarm_store import SwarmStore
from funker.spec.labels import KEY_LABEL


def rotate(engine: Engine, service: Service) -> str:
    """See `Backend.rotate_key`. Completes an interrupted rotation."""
    services, name = Services(engine), service["Spec"]["Name"]
    spec = copy.deepcopy(service["Spec"])
    valid = [key.public for key in function_keys.in_service(spec)]
    if not valid:
        raise MissingResource(
            f"{name} has no key of its own",
            hint="`funker deploy` gives it one. Stack files name theirs: docs/guides/keys.md.",
        )
    held = next(filter(is_key, spec["TaskTemplate"]["ContainerSpec"]["Secrets"]))
    begins = len(valid) == 1
    if begins:
        function_keys.remove(engine, name, keep=held["SecretID"])
    new = function_keys.ensure(engine, name, _router_key(engine), another=begins)[0]
    public = function_keys.label([new])
    old = next(key for key in valid if key != public)
    held["SecretID"], held["SecretName"] = new.id, new.name
    spec["Labels"][KEY_LABEL] = f"{public},{old}"
    prepare_restart(engine, service, spec)
    announce(f"{name}: replacing its replicas by others with a new key")
    services.update(service["ID"], spec)
    service = services.existing(name)
    if replicas_wanted(service["Spec"]) != 0:
        wait_for_update(engine, service)
    spec = services.existing(name)["Spec"]
    spec["Labels"][KEY_LABEL] = public
    services.update(service["ID"], spec)
    function_keys.remove(engine, name, keep=new.id)
    return old


def _router_key(engine: Engine) -> str:
    """Return the public half."""
    secrets = SwarmStore(engine).items("secret", ROUTER_LABEL)
    return next(item.labels[ROUTER_LABEL] for item in secrets if item.name == CLIENT_SECRET)
