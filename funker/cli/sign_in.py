"""Creates the keys and single-use codes that sign a browser in to the dashboard or a web app."""

from __future__ import annotations

import getpass
import re
import secrets
import socket
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from funker.admin import dashboard_api
from funker.cli import output
from funker.cli.exit_codes import UsageError
from funker.protocol.key_permissions import FLEET, JOBS, Key
from funker.spec.function_url import urls_of

if TYPE_CHECKING:
    from funker.backends.interfaces.addresses import Addresses
    from funker.backends.interfaces.combined import KeyManager, SignInBackend
    from funker.backends.interfaces.connections import Connector
    from funker.deploy.keys import NewKey

#: Name prefix of the keys generated for browser sessions.
_SESSION_KEY_PREFIX = "page-"
#: Lifetime of a browser session's key, in seconds.
SESSION_TTL_S = 12 * 3600


def dashboard_link(backend: SignInBackend, *, lifetime_s: float | None = None) -> str:
    """Return a single-use sign-in link. By default, it is valid for a minute."""
    from funker.backends.route_conflicts import owner_of_host

    address = dashboard_url(backend)
    if owner := owner_of_host(urlsplit(address).hostname or "", backend.functions()):
        raise UsageError(
            f"the dashboard can't be at {address}: the function {owner} has this host name",
            hint="`funker up --dashboard-host HOST` gives the dashboard its own host name.",
        )
    return f"{address}/#/sign-in/{_dashboard_sign_in_code(backend, lifetime_s)}"


def dashboard_url(backend: Addresses) -> str:
    """Return the dashboard's base URL. Raises `UsageError` if the gateway isn't running."""
    from funker.spec.route import Address

    gateway = backend.gateway()
    host = backend.dashboard_host()
    https = backend.https()
    if not gateway and not (host and https):
        raise UsageError(
            "the dashboard needs the gateway, which isn't up",
            hint="`funker up --http 8080` starts it.",
        )
    if host:
        return urls_of("", Address(host), gateway, https=https)[0]
    gateway_host, _, port = gateway.rpartition(":")
    if not _is_local_address(gateway_host.strip("[]")):
        output.note(
            f"The dashboard is only reachable from {gateway_host} itself. Forward it with "
            f"`ssh -L {port}:localhost:{port} {gateway_host}`, or give it a host name with "
            "`funker up --dashboard-host HOST`."
        )
    return f"http://localhost:{port}"


def _is_local_address(address: str) -> bool:
    """Whether an IP address belongs to this machine, tested by binding a socket to it."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True


def session_key(backend: KeyManager, call: Sequence[str]) -> NewKey:
    """Create the key of a browser session."""
    return new_key(backend, _SESSION_KEY_PREFIX, call, SESSION_TTL_S)


def new_key(backend: KeyManager, prefix: str, call: Sequence[str], lifetime_s: float) -> NewKey:
    """Create a key named after the current user, and remove expired keys with the same prefix."""
    from funker.deploy.keys import create_key

    existing_keys = backend.keys()
    for key in existing_keys:
        is_generated = re.fullmatch(rf"{prefix}.+-[0-9a-f]{{6}}", key.name)
        if is_generated and key.is_expired(time.time()):
            backend.remove_key(key.name)
    name = f"{prefix}{_user()}-{secrets.token_hex(3)}"
    return create_key(backend, name, call=call, serve=(), ttl_s=lifetime_s)


def app_codes(backend: Connector, key: Key, count: int, lifetime_s: float) -> Sequence[str]:
    """Create `count` single-use codes that sign a key's owner in to web apps."""
    request = dashboard_api.invite_to_app(key.token, lifetime_s=lifetime_s)
    with backend.controller() as controller:
        return [request.result(controller.run(request.call()))["code"] for _ in range(count)]


def _dashboard_sign_in_code(backend: KeyManager, lifetime_s: float | None) -> str:
    """Create a dashboard key, and return the code that the browser exchanges for its token."""
    created = session_key(backend, ("*", JOBS, FLEET))
    request = dashboard_api.invite(created.token, lifetime_s=lifetime_s)
    with backend.controller() as controller:
        return request.result(controller.run(request.call()))["code"]


def _user() -> str:
    """Return the current user's name, sanitized for use in a key name."""
    try:
        name = getpass.getuser()
    except KeyError, OSError:  # a container's UID may have no passwd entry
        name = ""
    return (
        "".join(char if char.isascii() and char.isalnum() else "-" for char in name)[:20] or "user"
    )
