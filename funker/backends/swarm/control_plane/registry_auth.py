"""The reconciler's credentials for private registries (`funker up --with-registry-auth`).

A swarm stores registry credentials per service, and a new service only has those that its creator
sends. The reconciler creates the services of deploys with a key, so it needs its own. They are
stored as a secret in the format of Docker's `config.json`, which docker-py finds via DOCKER_CONFIG.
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

#: Marks the secret. The value lists its registry hosts, separated by commas.
LABEL = "funker.registry-auth"
#: The value of `--with-registry-auth` that removes the credentials.
OFF = "off"
#: The option's name, for error messages.
_OPTION = "with-registry-auth"


class RegistryAuth:
    """The registry credentials that the controller has after this `funker up`."""

    def __init__(self, secret: Item | None) -> None:
        #: Maps the secret's name to its ID. Empty if there are no credentials.
        self.secrets = {secret.name: secret.id} if secret else {}
        #: A line for each change. Filled in once `up` has succeeded.
        self.changes: list[str] = []

    def added_to(self, stack: Mapping[str, Any]) -> dict[str, Any]:
        """Return the stack with the secret mounted as the reconciler's Docker config."""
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
    """Yield the credentials to use in a block that updates the reconciler.

    `hosts` is the value of `--with-registry-auth`. If it is empty, the stored credentials are kept,
    unless `reset` is set. Previous credentials are only removed after the block has succeeded.
    Raises `SpecError` or `BackendError`.
    """
    store = SwarmStore(engine)
    previous = store.items("secret", LABEL)
    if hosts and hosts != OFF:
        current: Item | None = _store_logins(engine, parse_hosts(hosts))
    else:
        current = previous[0] if previous and not (hosts or reset) else None
    auth = RegistryAuth(current)
    is_new = current is not None and current.id not in {secret.id for secret in previous}
    try:
        yield auth
    except BaseException:
        if current is not None and is_new:
            with contextlib.suppress(BackendError):  # the reconciler already uses the new secret
                store.remove(current)
        raise
    for secret in previous:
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
        # Don't echo the input: if it has an `@`, it may contain a password.
        hint = "Write it like `ghcr.io` or `ghcr.io,10.0.0.1:5000`, after `docker login`."
        raise SpecError(_OPTION, "expected the hosts of registries", hint=hint)
    return sorted(hosts)


def _store_logins(engine: Engine, hosts: list[str]) -> Item:
    """Return the secret with this machine's credentials for the hosts, creating it if necessary."""
    auths = {host: _config_entry(engine, host) for host in hosts}
    content = json.dumps({"auths": auths}).encode()
    # The name is derived from the content, so that unchanged credentials don't restart the
    # reconciler. scrypt slows down brute-forcing a password from the name.
    digest = hashlib.scrypt(content, salt=LABEL.encode(), n=2**14, r=8, p=1).hex()
    name = f"funker-registry-auth-{digest[:12]}"
    store = SwarmStore(engine)
    store.put("secret", name, content, {LABEL: ",".join(hosts)})
    return next(secret for secret in store.items("secret", LABEL) if secret.name == name)


def _config_entry(engine: Engine, host: str) -> dict[str, str]:
    """Return this machine's credentials for a registry, in a form that needs no helper program."""
    try:
        auth_config = docker.auth.load_config().resolve_authconfig(host) or {}
    except docker.errors.DockerException as error:
        hint = "Check `credsStore` and `credHelpers` in Docker's config.json."
        raise SpecError(_OPTION, f"can't read the login for {host}: {error}", hint=hint) from None
    # Credential helpers capitalize the fields, and config.json doesn't.
    login = {name.lower(): value for name, value in auth_config.items()}
    if token := login.get("identitytoken"):
        return {"identitytoken": token}
    if not login.get("username"):
        hint = f"Run `docker login {host}` first, with an account that may only pull."
        raise SpecError(_OPTION, f"this machine has no login for {host}", hint=hint)
    _verify(engine, host, login["username"], login["password"])
    return {"auth": base64.b64encode(f"{login['username']}:{login['password']}".encode()).decode()}


def _verify(engine: Engine, host: str, username: str, password: str) -> None:
    """Raise `BackendError` unless the registry accepts the credentials."""
    address = docker.auth.INDEX_URL if host == docker.auth.INDEX_NAME else host
    try:
        engine.api.login(username, password, registry=address, reauth=True)
    except docker.errors.APIError as error:
        raise BackendError(
            f"can't log in to {host} as {username}: {error.explanation}",
            hint=f"Run `docker login {host}` again. The controller's login wasn't changed.",
        ) from None
