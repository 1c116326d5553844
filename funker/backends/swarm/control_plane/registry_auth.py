"""The reconciler's login for private registries: `funker up --with-registry-auth`.

A swarm keeps a login for each service, and a new service has only the login that its creator sends.
The reconciler creates services for deploys with a key, so it needs a login of its own. The login is
a secret in the format of Docker's `config.json`, which docker-py finds through DOCKER_CONFIG.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
from collections.abc import Iterator, Mapping
from typing import Any

import docker.auth
import docker.errors

from funker.backends.errors import BackendError
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.store import SwarmStore
from funker.spec import SpecError

#: On the secret: the hosts of its registries, separated by commas.
LABEL = "funker.registry-auth"
#: The option's value that removes the login.
OFF = "off"
_OPTION = "with-registry-auth"


class RegistryAuth:
    """The login that the controller has after this `funker up`."""

    def __init__(self, secret: Item | None) -> None:
        #: The secret's ID by its name, or nothing.
        self.secrets = {secret.name: secret.id} if secret else {}
        #: A line for each change, after the `up` has succeeded.
        self.changes: list[str] = []

    def added_to(self, stack: Mapping[str, Any]) -> dict[str, Any]:
        """Return the stack with the secret as the reconciler's Docker configuration."""
        reconciler = dict(stack["services"]["reconciler"])
        for name in self.secrets:
            mounted = {"source": name, "target": "config.json"}
            reconciler["secrets"] = [*reconciler["secrets"], mounted]
            reconciler["environment"] = reconciler["environment"] | {
                "DOCKER_CONFIG": "/run/secrets"
            }
        return {**stack, "services": {**stack["services"], "reconciler": reconciler}}


@contextlib.contextmanager
def updated(engine: Engine, hosts: str, *, reset: bool) -> Iterator[RegistryAuth]:
    """Yield the login for a block that updates the reconciler.

    `hosts` is the option's value. Without one, the stored login stays, unless `reset`. An earlier
    login is removed only after the block has succeeded. Raises `SpecError` or `BackendError`.
    """
    store = SwarmStore(engine)
    earlier = store.items("secret", LABEL)
    if hosts and hosts != OFF:
        current: Item | None = _store_logins(engine, parse_hosts(hosts))
    else:
        current = earlier[0] if earlier and not (hosts or reset) else None
    auth = RegistryAuth(current)
    is_new = current is not None and current.id not in {secret.id for secret in earlier}
    try:
        yield auth
    except BaseException:
        if current is not None and is_new:
            with contextlib.suppress(BackendError):  # the reconciler already has the new secret
                store.remove(current)
        raise
    for secret in earlier:
        if secret.name not in auth.secrets:
            store.remove(secret)
            if current is None:
                auth.changes.append(f"removed the login for {secret.labels[LABEL]}")
    if current is not None and is_new:
        auth.changes.append(f"stored the login for {current.labels[LABEL]}")


def parse_hosts(text: str) -> list[str]:
    """Return the sorted hosts in a list like `ghcr.io/me,docker.io`. Raises `SpecError`."""
    hosts = {docker.auth.resolve_index_name(word.strip()) for word in text.split(",")}
    if not all(hosts) or any("@" in host for host in hosts):
        # The text isn't repeated: with `@`, it may contain a password.
        hint = "Write it like `ghcr.io` or `ghcr.io,10.0.0.1:5000`, after `docker login`."
        raise SpecError(_OPTION, "expected the hosts of registries", hint=hint)
    return sorted(hosts)


def _store_logins(engine: Engine, hosts: list[str]) -> Item:
    """Return the secret with this machine's logins for the hosts, and create it if necessary."""
    auths = {host: _config_entry(engine, host) for host in hosts}
    content = json.dumps({"auths": auths}).encode()
    # The same logins get the same name, so that the reconciler doesn't restart. scrypt makes
    # guessing a password from the name slow.
    digest = hashlib.scrypt(content, salt=LABEL.encode(), n=2**14, r=8, p=1).hex()
    name = f"funker-registry-auth-{digest[:12]}"
    store = SwarmStore(engine)
    store.put("secret", name, content, {LABEL: ",".join(hosts)})
    return next(secret for secret in store.items("secret", LABEL) if secret.name == name)


def _config_entry(engine: Engine, host: str) -> dict[str, str]:
    """Return this machine's login for a registry, in a form that needs no credential helper."""
    try:
        found = docker.auth.load_config().resolve_authconfig(host) or {}
    except docker.errors.DockerException as error:
        hint = "Check `credsStore` and `credHelpers` in Docker's config.json."
        raise SpecError(_OPTION, f"can't read the login for {host}: {error}", hint=hint) from None
    # Credential helpers capitalize the fields, and config.json doesn't.
    login = {name.lower(): value for name, value in found.items()}
    if token := login.get("identitytoken"):
        return {"identitytoken": token}
    if not login.get("username"):
        hint = f"Run `docker login {host}` first, with an account that may only pull."
        raise SpecError(_OPTION, f"this machine has no login for {host}", hint=hint)
    _verify(engine, host, login["username"], login["password"])
    return {"auth": base64.b64encode(f"{login['username']}:{login['password']}".encode()).decode()}


def _verify(engine: Engine, host: str, username: str, password: str) -> None:
    """Raise `BackendError` unless the registry accepts the login."""
    address = docker.auth.INDEX_URL if host == docker.auth.INDEX_NAME else host
    try:
        engine.api.login(username, password, registry=address, reauth=True)
    except docker.errors.APIError as error:
        raise BackendError(
            f"can't log in to {host} as {username}: {error.explanation}",
            hint=f"Run `docker login {host}` again. The controller's login wasn't changed.",
        ) from None
