"""`funker open`: opens the dashboard or a web app."""

from __future__ import annotations

import getpass
import os
import re
import secrets
import socket
import sys
import time
import webbrowser
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated
from urllib.parse import urlsplit

import typer

from funker.admin import dashboard_api
from funker.cli import options, output
from funker.cli.commands import invite
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, render_one
from funker.cli.session import backend_of
from funker.protocol.key_permissions import FLEET, JOBS
from funker.spec.function_url import urls_of

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.deploy.keys import NewKey

#: Name prefix of the keys generated for browser sessions.
_SESSION_KEY_PREFIX = "page-"
#: Lifetime of a browser session's key, in seconds.
_SESSION_TTL_S = 12 * 3600
#: Seconds for which a web app's sign-in link is valid.
_SIGN_IN_CODE_TTL_S = 60


def open_page(
    ctx: typer.Context,
    app: Annotated[
        str | None,
        typer.Argument(metavar="APP", help="Open this web app instead of the dashboard."),
    ] = None,
    print_only: Annotated[
        bool, typer.Option("--no-browser", help="Print the sign-in link without opening a browser.")
    ] = False,
    format: options.BareOutput = None,
    json: options.Json = False,
) -> None:
    """Open the dashboard or a web app in the browser, signed in.

    The printed sign-in link works once, within a minute. The session lasts 12 hours.
    """
    output_format = options.resolve_format(format, json, default=Format.NAME)
    backend = backend_of(ctx)
    url = _app_link(app, backend) if app else _dashboard_link(backend)
    output.data(render_one({"url": url}, output_format, key="url"))
    if not print_only and _has_browser():
        webbrowser.open(url)


def _app_link(name: str, backend: Backend) -> str:
    """Return an app's URL if it is public, or else a single-use sign-in link."""
    app = backend.find(name)
    if app.spec.public:
        return invite.url_of(app, backend)
    if not app.spec.port:
        hint = f"Call it with `funker call {name}`, or deploy it with `--public`."
        raise UsageError(f"{app.name} isn't a web app, so it has no sign-in page", hint=hint)
    sign_in_url = invite.sign_in_url_of(app, backend)
    host = app.http.get("host")
    # The app's frontend may call other functions that are routed by path on the same host.
    same_host = [
        function.name
        for function in backend.functions()
        if host and function.http.get("host") == host
    ]
    (code,) = invite.sign_in_codes(
        backend,
        new_key(backend, _SESSION_KEY_PREFIX, [app.name, *same_host], _SESSION_TTL_S).key,
        1,
        _SIGN_IN_CODE_TTL_S,
    )
    return f"{sign_in_url}#now={code}"


def _dashboard_link(backend: Backend) -> str:
    from funker.backends.route_conflicts import owner_of_host

    address = dashboard_url(backend)
    if owner := owner_of_host(urlsplit(address).hostname or "", backend.functions()):
        raise UsageError(
            f"the dashboard can't be at {address}: the function {owner} has this host name",
            hint="`funker up --dashboard-host HOST` gives the dashboard its own host name.",
        )
    return f"{address}/#/sign-in/{_dashboard_sign_in_code(backend)}"


def dashboard_url(backend: Backend) -> str:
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


def new_key(backend: Backend, prefix: str, call: Sequence[str], lifetime_s: float) -> NewKey:
    """Create a key named after the current user, and remove expired keys with the same prefix."""
    from funker.deploy.keys import create_key

    existing_keys = backend.keys()
    for key in existing_keys:
        is_generated = re.fullmatch(rf"{prefix}.+-[0-9a-f]{{6}}", key.name)
        if is_generated and key.is_expired(time.time()):
            backend.remove_key(key.name)
    name = f"{prefix}{_user()}-{secrets.token_hex(3)}"
    return create_key(backend, name, call=call, serve=(), ttl_s=lifetime_s)


def _dashboard_sign_in_code(backend: Backend) -> str:
    """Create a dashboard key, and return the code that the browser exchanges for its token."""
    created = new_key(backend, _SESSION_KEY_PREFIX, ("*", JOBS, FLEET), _SESSION_TTL_S)
    request = dashboard_api.invite(created.token)
    with backend.controller() as controller:
        return request.result(controller.run(request.call()))["code"]


def _user() -> str:
    """Return the current user's name, sanitized for use in a key name."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):  # a container's UID may have no passwd entry
        name = ""
    return (
        "".join(char if char.isascii() and char.isalnum() else "-" for char in name)[:20] or "user"
    )


def _has_browser() -> bool:
    """Whether a graphical browser is available. If not, `webbrowser` may start a text browser."""
    return sys.platform != "linux" or any(
        os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    )
