"""The reconciler's credentials for private registries (`funker up --with-registry-auth`).

A swarm stores registry credentials per service, and a new service only has those that its creator
sends. The reconciler creates the services of deploys with a key, so it needs its own. They are
stored as a secret in the format of Docker's `config.json`, which docker-py finds via DOCKER_CONFIG.
"""

from __future__ import annotations

import base64
import json

import docker.auth
import docker.errors

from funker.backends.controller_config import SecretValue
from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.spec import SpecError

#: The option's name, for error messages.
_OPTION = "with-registry-auth"


def read_logins(engine: Engine, text: str) -> SecretValue:
    """Return this machine's credentials for the hosts in the option's value.

    Raises `SpecError` or `BackendError`.
    """
    auths = {host: _config_entry(engine, host) for host in parse_hosts(text)}
    return SecretValue(json.dumps({"auths": auths}).encode(), ",".join(auths))


def parse_hosts(text: str) -> list[str]:
    """Return the sorted hosts in a list like `ghcr.io/me,docker.io`. Raises `SpecError`."""
    hosts = {docker.auth.resolve_index_name(word.strip()) for word in text.split(",")}
    if not all(hosts) or any("@" in host for host in hosts):
        # Don't echo the input: if it has an `@`, it may contain a password.
        hint = "Write it like `ghcr.io` or `ghcr.io,10.0.0.1:5000`, after `docker login`."
        raise SpecError(_OPTION, "expected the hosts of registries", hint=hint)
    return sorted(hosts)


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
