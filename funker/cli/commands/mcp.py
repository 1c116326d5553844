"""`funker mcp`: creates a key with which a language model calls functions as MCP tools."""

from __future__ import annotations

import base64
import json
import shlex
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Literal
from urllib.parse import quote

import typer

from funker.cli import options, output
from funker.cli.commands import invite
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, as_data
from funker.cli.session import Session
from funker.cli.sign_in import dashboard_url, new_key
from funker.protocol.key_permissions import covers

if TYPE_CHECKING:
    from funker.backends.interfaces.combined import FunctionLocator
    from funker.backends.models import DeployedFunction

#: Where the official SDKs and FastMCP serve the Streamable HTTP transport.
_DEFAULT_APP_PATH = "/mcp"
#: The heading printed above each client's configuration.
_CLIENT_HEADINGS = {
    "claude": "Claude Code: run",
    "vscode": "VS Code: run",
    "cursor": "Cursor: open this address",
    "claude-desktop": "Claude Desktop: Settings, Developer, Edit Config",
}


def mcp(
    ctx: typer.Context,
    patterns: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="PATTERN",
            help="The functions that the model may call, such as weather, 'shop_*' or '*'.",
        ),
    ] = None,
    client: Annotated[
        Literal["claude", "vscode", "cursor", "claude-desktop"] | None,
        typer.Option("--for", help="Print only the configuration for this client."),
    ] = None,
    expires: Annotated[
        str, typer.Option(metavar="DURATION", help="The lifetime of the key.")
    ] = "90d",
    path: Annotated[
        str | None,
        typer.Option(
            "--path",
            metavar="PATH",
            help="The endpoint of a web app that is an MCP server itself, if it isn't /mcp.",
        ),
    ] = None,
    stdio: Annotated[
        bool,
        typer.Option(
            "--stdio",
            help="Proxy an MCP client's stdio to FUNKER_MCP_URL, authenticating with FUNKER_TOKEN.",
        ),
    ] = False,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Expose functions to a language model as MCP tools.

    Prints the configuration to paste into an MCP client. It contains the token of a new key, which
    may call only these functions. For a single web app that isn't a tool, the configuration has the
    URL of the app's own MCP endpoint.
    """
    from funker.spec.parse.values import MAX_TTL_S, parse_duration, parse_patterns

    session: Session = ctx.obj
    if stdio:
        from funker.cli.mcp_bridge import proxy_stdio

        proxy_stdio(session.environ)
        return
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    backend = session.backend()
    deployed = backend.functions()
    functions = {function.name: _is_tool(function) for function in deployed}
    if not (call := parse_patterns(patterns or (), field="call")):
        example = " ".join([name for name in functions if functions[name]][:2]) or "NAME"
        hint = f"`funker mcp {example}`, for example, or `funker mcp '*'` for all functions."
        raise UsageError("name the functions that the model may call", hint=hint)
    # Key patterns match only full names, so resolve the short names of stack functions.
    call = tuple(
        pattern if {*pattern} & {*"*?"} else backend.find(pattern).name for pattern in call
    )
    if app := _server_app(call, deployed, path):
        url = _app_url(app, path or _DEFAULT_APP_PATH, backend)
    else:
        _warn_about_non_tools([function for function in deployed if covers(call, function.name)])
        url = f"{dashboard_url(backend)}/mcp"
    # Some clients resolve `localhost` only to ::1.
    url = url.replace("//localhost:", "//127.0.0.1:")
    lifetime_s = parse_duration(expires, field="expires", max_s=MAX_TTL_S)
    created = new_key(backend, "model-", call, lifetime_s)
    name = created.key.name
    configs = _client_configs(app.name if app else "funker", url, created.token)
    all_configs = "".join(
        f"# {_CLIENT_HEADINGS[client_name]}\n{config}\n\n"
        for client_name, config in configs.items()
    )
    fields = {"name": name, "url": url, "token": created.token, "clients": configs}
    output.secret(
        as_data(fields, output_format) or (f"{configs[client]}\n" if client else all_configs)
    )
    if app:
        output.note(
            f"{app.name} is a web app, so this is the URL of its own MCP server. If it has none, "
            "deploy it with `--description` to make it a tool."
        )
    wildcard_note = ", also those deployed later" if "*" in "".join(call) else ""
    output.note(f"For {expires}, the key {name} may call {', '.join(call)}{wildcard_note}.")
    output.note(f"`funker calls` shows the model's calls, and `funker keys rm {name}` revokes it.")


def _server_app(
    call: Sequence[str], deployed: Sequence[DeployedFunction], path: str | None
) -> DeployedFunction | None:
    """Return the web app that `call` names, if clients connect to it instead of the gateway."""
    from funker.spec.route import is_path_prefix

    app = next((app for app in deployed if app.spec.port and [app.name] == [*call]), None)
    if path is None:
        return app if app and not _is_tool(app) else None
    if app is None:
        hint = "Name one web app that is an MCP server, as in `funker mcp notes --path /api/mcp`."
        raise UsageError("--path is only for a single web app", hint=hint)
    if path != "/" and not is_path_prefix(path.removesuffix("/")):
        raise UsageError(f"--path: {path!r} isn't a path", hint="Write it like `/api/mcp`.")
    return app


def _is_tool(function: DeployedFunction) -> bool:
    from funker.spec.signature import read

    return read(function.labels).is_tool


def _app_url(app: DeployedFunction, path: str, backend: FunctionLocator) -> str:
    """Return the URL at which the app gets requests for `path`."""

    if (address := app.http.address) is None:
        # Not NAME.localhost: the official SDK refuses that host, and not all clients resolve it.
        return f"{dashboard_url(backend)}/function/{app.name}{path}"
    if app.spec.keep_prefix and f"{path}/".startswith(f"{address.path}/"):
        path = path.removeprefix(address.path)
    return invite.url_of(app, backend) + path


def _warn_about_non_tools(functions: Sequence[DeployedFunction]) -> None:
    non_tools = [function for function in functions if not _is_tool(function)]
    if not non_tools:
        return
    names = ", ".join(function.name for function in non_tools)
    warning = f"no tools: {names}. They need `--description` or `--parameter`"
    if app := next((function for function in non_tools if function.spec.port), None):
        warning += f". If a web app is an MCP server itself, name it alone: `funker mcp {app.name}`"
    output.warn(warning)


def _client_configs(server: str, url: str, token: str) -> dict[str, str]:
    http_server = {"url": url, "headers": {"Authorization": f"Bearer {token}"}}
    stdio_server = {
        "command": sys.executable,
        "args": ["-m", "funker.cli.main", "mcp", "--stdio"],
        "env": {"FUNKER_MCP_URL": url, "FUNKER_TOKEN": token},
    }
    config = quote(base64.b64encode(json.dumps(http_server).encode()), safe="")
    return {
        "claude": f"claude mcp add --transport http {server} {url} "
        f"--header 'Authorization: Bearer {token}'",
        "vscode": f"code --add-mcp {shlex.quote(json.dumps({'name': server, **http_server}))}",
        "cursor": f"cursor://anysphere.cursor-deeplink/mcp/install?name={server}&config={config}",
        "claude-desktop": json.dumps({"mcpServers": {server: stdio_server}}),
    }
