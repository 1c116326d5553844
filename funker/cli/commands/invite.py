"""`funker invite`: creates single-use sign-in links for private web apps."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output, sign_in
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, age, columns_of, render
from funker.cli.session import backend_of
from funker.protocol.key_permissions import covers

if TYPE_CHECKING:
    from funker.backends.interfaces.combined import FunctionLocator
    from funker.backends.interfaces.function_reader import FunctionReader
    from funker.backends.models import DeployedFunction

#: Seconds for which a sign-in link is valid.
LINK_TTL_S = 7 * 86_400


def invite(
    ctx: typer.Context,
    name: Annotated[
        str,
        typer.Argument(
            metavar="NAME", help="The name of the person's key. Apps see it as the caller."
        ),
    ],
    call: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PATTERN",
            help="Allow the person to open these functions, such as web or 'web-*'. Default: "
            "those that the key already allows.",
        ),
    ] = None,
    expires: Annotated[
        str, typer.Option(metavar="DURATION", help="The lifetime of a new key.")
    ] = "90d",
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Invite a person to web apps, and print their sign-in links.

    Each link works once, within 7 days. Invite the same person again for new links. `funker keys rm
    NAME` revokes the access.
    """
    from funker.backends.adopted_names import refuse_adopted
    from funker.deploy.keys import create_key
    from funker.spec.parse.values import MAX_TTL_S, parse_duration, parse_patterns

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    lifetime_s = parse_duration(expires, field="expires", max_s=MAX_TTL_S)
    backend = backend_of(ctx)
    existing_keys = backend.keys()
    key = next((existing for existing in existing_keys if existing.name == name), None)
    patterns = parse_patterns(call or (key.call if key else ()), field="call")
    refuse_adopted(backend, patterns if call else ())
    apps = [app for app in web_apps(backend) if covers(patterns, app.name)]
    if not apps:
        hint = (
            "Name one with `--call`. Only private web apps (`--port` without `--public`) have a "
            "sign-in page."
        )
        raise UsageError(f"there is no web app for {name} to sign in to", hint=hint)
    sign_in_urls = [sign_in_url_of(app, backend) for app in apps]
    if key is not None and key.is_expired(time.time()):
        backend.remove_key(name)
        key = None
    with output.progress():
        key = key or create_key(backend, name, call=patterns, serve=(), ttl_s=lifetime_s).key
    if forbidden_app := next((app.name for app in apps if not key.may_call(app.name)), None):
        hint = f"Remove the key with `funker keys rm {name}`, and invite {name} to all apps again."
        raise UsageError(f"the key {name} exists, and may not call {forbidden_app}", hint=hint)
    links = [
        {"name": app.name, "url": f"{url}#{code}"}
        for app, url, code in zip(
            apps, sign_in_urls, sign_in.app_codes(backend, key, len(apps), LINK_TTL_S), strict=True
        )
    ]
    if output_format is Format.TABLE:
        output.secret("".join(f"{link['url']}\n" for link in links))
        duration = f" for {age(key.expires - time.time())}" if key.expires else ""
        output.note(f"Each link works once, within 7 days. {name} has access{duration}.")
    else:
        output.secret(render(links, output_format, columns=columns_of("name", "url")))


def web_apps(backend: FunctionReader) -> list[DeployedFunction]:
    """Return the web apps that aren't public."""
    return [
        function
        for function in backend.functions()
        if function.spec.port and not function.http.public
    ]


def url_of(app: DeployedFunction, backend: FunctionLocator) -> str:
    """Return the app's preferred URL for browsers. Raises `UsageError` or `NoController`."""
    from funker.backends.errors import NoController
    from funker.spec.function_url import urls_of

    def read_urls() -> Sequence[str]:
        return urls_of(app.name, app.http.address, backend.gateway(), https=backend.https())

    if not (urls := read_urls()):
        # A controller that is down or restarting reports no address either, whatever its settings.
        with backend.controller():
            urls = read_urls()
    if not urls and backend.expects_gateway_address():
        hint = "Try again in a moment, or run `funker up`."
        raise NoController("the gateway isn't listening", hint=hint)
    if not urls:
        raise UsageError(f"{app.name} has no address", hint="`funker up --http 8080` gives one.")
    return urls[0]


def sign_in_url_of(app: DeployedFunction, backend: FunctionLocator) -> str:
    """Return the URL of the app's sign-in endpoint. Raises `UsageError`."""
    url = url_of(app, backend)
    if not (url.startswith("https:") or ".localhost:" in url):
        hint = "Browsers keep the cookie only with HTTPS, or at a name that ends in `.localhost`."
        if address := app.http.address:  # the operator's own reverse proxy may terminate TLS
            output.warn(f"the link needs HTTPS in front of the gateway. {hint}")
            return f"https://{address}/.funker/sign-in"
        raise UsageError(f"{app.name} needs a host name of its own: `--http-host`", hint=hint)
    return f"{url}/.funker/sign-in"
