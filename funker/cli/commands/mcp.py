"""`funker mcp`: creates a key with which a language model calls functions as MCP tools."""

from __future__ import annotations

import base64
import json
import shlex
import sys
from typing import Annotated, Literal
from urllib.parse import quote

import typer

from funker.cli import options, output
from funker.cli.commands.open_dashboard import dashboard_url, new_key
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, as_data
from funker.cli.session import Session
from funker.protocol.key_permissions import covers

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
    may call only these functions.
    """
    from funker.spec.parse.values import MAX_TTL_S, parse_duration, parse_patterns
    from funker.spec.signature import read

    session: Session = ctx.obj
    if stdio:
        from funker.cli.mcp_bridge import proxy_stdio

        proxy_stdio(session.environ)
        return
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    backend = session.backend()
    functions = {function.name: read(function.labels).is_tool for function in backend.functions()}
    if not (call := parse_patterns(patterns or (), field="call")):
        example = " ".join([name for name in functions if functions[name]][:2]) or "NAME"
        hint = f"`funker mcp {example}`, for example, or `funker mcp '*'` for all functions."
        raise UsageError("name the functions that the model may call", hint=hint)
    # Key patterns match only full names, so resolve the short names of stack functions.
    call = tuple(
        pattern if {*pattern} & {*"*?"} else backend.find(pattern).name for pattern in call
    )
    if non_tools := [name for name in functions if covers(call, name) and not functions[name]]:
        output.warn(f"no tools: {', '.join(non_tools)}. They need `--description` or `--parameter`")
    # Some clients resolve `localhost` only to ::1.
    url = f"{dashboard_url(backend)}/mcp".replace("//localhost:", "//127.0.0.1:")
    lifetime_s = parse_duration(expires, field="expires", max_s=MAX_TTL_S)
    created = new_key(backend, "model-", call, lifetime_s)
    name = created.key.name
    configs = _client_configs(url, created.token)
    all_configs = "".join(
        f"# {_CLIENT_HEADINGS[client_name]}\n{config}\n\n"
        for client_name, config in configs.items()
    )
    fields = {"name": name, "url": url, "token": created.token, "clients": configs}
    output.data(
        as_data(fields, output_format) or (f"{configs[client]}\n" if client else all_configs)
    )
    wildcard_note = ", also those deployed later" if "*" in "".join(call) else ""
    output.note(f"For {expires}, the key {name} may call {', '.join(call)}{wildcard_note}.")
    output.note(f"`funker calls` shows the model's calls, and `funker keys rm {name}` revokes it.")


def _client_configs(url: str, token: str) -> dict[str, str]:
    http_server = {"url": url, "headers": {"Authorization": f"Bearer {token}"}}
    stdio_server = {
        "command": sys.executable,
        "args": ["-m", "funker.cli.main", "mcp", "--stdio"],
        "env": {"FUNKER_MCP_URL": url, "FUNKER_TOKEN": token},
    }
    config = quote(base64.b64encode(json.dumps(http_server).encode()), safe="")
    return {
        "claude": f"claude mcp add --transport http funker {url} "
        f"--header 'Authorization: Bearer {token}'",
        "vscode": f"code --add-mcp {shlex.quote(json.dumps({'name': 'funker', **http_server}))}",
        "cursor": f"cursor://anysphere.cursor-deeplink/mcp/install?name=funker&config={config}",
        "claude-desktop": json.dumps({"mcpServers": {"funker": stdio_server}}),
    }
