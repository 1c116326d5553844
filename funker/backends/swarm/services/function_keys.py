"""The per-function keys with which replicas authenticate to the router.

The key file is stored in a secret. The service's labels list the valid public keys, and the
functions that it may call.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from collections.abc import Collection, Sequence

from funker.backends.errors import BackendError
from funker.backends.labelled_store import Item, item_name
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.backends.swarm.services.store import SwarmStore
from funker.protocol.key_files import make_client_key, parse
from funker.protocol.key_permissions import Key, function_key
from funker.spec.labels import FUNCTION_LABEL, KEY_LABEL, read_may_call

#: The label on the controller's secrets whose value is the router's public key.
ROUTER_LABEL = "funker.router-key"


def router_key(engine: Engine) -> str:
    """Return the router's public key."""
    secrets = SwarmStore(engine).items("secret", ROUTER_LABEL)
    return next(item.labels[ROUTER_LABEL] for item in secrets if item.name == CLIENT_SECRET)


def ensure(
    engine: Engine, function: str, router_public_key: str, *, add_second: bool = False
) -> list[Item]:
    """Return the secrets with the function's keys, newest first. Creates a key if there is none.

    During a rotation the function has two keys, and `add_second` creates the second one.
    """
    suffix = f"-funker-key-{hashlib.sha256(router_public_key.encode()).hexdigest()[:8]}"
    names = [item_name(function, suffix), item_name(function, f"{suffix}-2")]
    store = SwarmStore(engine)
    existing = store.items("secret", FUNCTION_LABEL, function)
    unused_names = [name for name in names if name not in {item.name for item in existing}]
    if unused_names == names or (add_second and unused_names):
        file = make_client_key(router_public_key)
        labels = {FUNCTION_LABEL: function, KEY_LABEL: parse(file)["CLIENT_PUBLIC"]}
        # Has no effect if a concurrent deploy has just created the secret.
        store.put("secret", unused_names[0], file.encode(), labels)
        existing = store.items("secret", FUNCTION_LABEL, function)
    return [item for item in existing if item.name in names]


def remove(engine: Engine, function: str, *, keep: str = "") -> None:
    """Remove the function's keys, except the secret with the ID `keep`."""
    store = SwarmStore(engine)
    for item in store.items("secret", FUNCTION_LABEL, function):
        if item.id != keep:
            store.remove(item)


def remove_unused(engine: Engine, functions: Collection[str], min_age_s: float) -> None:
    """Remove keys that are older than `min_age_s` and belong to none of `functions`.

    `docker service rm` leaves a function's key behind.
    """
    store = SwarmStore(engine)
    for item in store.items("secret", KEY_LABEL):
        function = item.labels.get(FUNCTION_LABEL)
        if function and function not in functions and time.time() - item.created > min_age_s:
            with contextlib.suppress(BackendError):  # a service may still use the secret
                store.remove(item)


def label(keys: Sequence[Item]) -> str:
    """Return the value of the service label `funker.key`, which lists these keys as valid."""
    return ",".join(item.labels[KEY_LABEL] for item in keys)


def valid_keys(spec: ServiceSpec) -> list[Key]:
    """Return the function's valid keys: two during a rotation, none if it uses a shared key."""
    labels = spec.get("Labels") or {}
    public_keys = filter(None, labels.get(KEY_LABEL, "").split(","))
    return [function_key(spec["Name"], public, read_may_call(labels)) for public in public_keys]
