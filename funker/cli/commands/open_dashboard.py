"""`funker open`: opens the dashboard or a web app."""

from __future__ import annotations

import os
import sys
import webbrowser
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output, sign_in
from funker.cli.commands import invite
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, render_one
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.backends.interfaces.combined import SignInBackend

#: Seconds for which a web app's sign-in link is valid.
_SIGN_IN_CODE_TTL_S = 60


def open_page(
    ctx: typer.Context,
    app: Annotated[
        str | None,
        options.function_argument("Open this web app instead of the dashboard.", metavar="APP"),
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
    with output.progress():
        url = _app_link(app, backend) if app else sign_in.dashboard_link(backend)
    output.data(render_one({"url": url}, output_format, key="url"))
    if not print_only and _has_browser():
        webbrowser.open(url)


def _app_link(name: str, backend: SignInBackend) -> str:
    """Return an app's URL if it is public, or else a single-use sign-in link."""
    app = backend.find(name)
    if app.spec.public:
        return invite.url_of(app, backend)
    if not app.spec.port:
        hint = f"Call it with `funker call {name}`, or deploy it with `--public`."
        raise UsageError(f"{app.name} isn't a web app, so it has no sign-in page", hint=hint)
    sign_in_url = invite.sign_in_url_of(app, backend)
    address = app.http.address
    # The app's frontend may call other functions that are routed by path on the same host.
    same_host = [
        function.name
        for function in backend.functions()
        if address and (other := function.http.address) and other.host == address.host
    ]
    key = sign_in.session_key(backend, [app.name, *same_host]).key
    (code,) = sign_in.app_codes(backend, key, 1, _SIGN_IN_CODE_TTL_S)
    return f"{sign_in_url}#now={code}"


def _has_browser() -> bool:
    """Whether a graphical browser is available. If not, `webbrowser` may start a text browser."""
    return sys.platform != "linux" or any(
        os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    )
