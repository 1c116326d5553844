"""Proxies MCP messages between a stdio-only client, such as Claude Desktop, and `/mcp`."""

from __future__ import annotations

import json
import secrets
import sys
import threading
from collections.abc import Mapping
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from funker.cli.exit_codes import UsageError
from funker.mcp import messages

_stdout_lock = threading.Lock()


def proxy_stdio(environ: Mapping[str, str]) -> None:
    """Proxy until stdin closes. Each message gets a thread, so a slow call blocks no other."""
    url = environ.get("FUNKER_MCP_URL")
    token = environ.get("FUNKER_TOKEN")
    if not (url and token):
        hint = "`funker mcp NAME --for claude-desktop` prints the settings."
        raise UsageError("--stdio needs FUNKER_MCP_URL and FUNKER_TOKEN", hint=hint)
    headers = {"authorization": f"Bearer {token}", "mcp-session-id": secrets.token_hex(16)}
    for line in filter(bytes.strip, sys.stdin.buffer):
        threading.Thread(target=_forward, args=(line, url, headers), daemon=True).start()


def _forward(line: bytes, url: str, headers: Mapping[str, str]) -> None:
    message = messages.Message()
    try:
        message = messages.read(line)
        try:
            response = urlopen(Request(url, line, {**headers, **messages.headers_for(message)}))  # noqa: S310
        except HTTPError as error:
            response = error
        with response:
            for response_line in response:
                if (payload := response_line.removeprefix(b"data: ")).startswith(b"{"):
                    _write_message(payload.strip())
    except (OSError, HTTPException, ValueError, messages.Refused) as error:
        reason = f"can't forward the message to {url}: {error}. `funker up` starts the gateway"
        error_response = message.response(
            error={"code": messages.INTERNAL_ERROR, "message": reason}
        )
        _write_message(json.dumps(error_response).encode())


def _write_message(message: bytes) -> None:
    with _stdout_lock:
        sys.stdout.buffer.write(message + b"\n")
        sys.stdout.buffer.flush()
