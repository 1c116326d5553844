"""The router's environment variables.

FUNKER_LISTEN           the ZeroMQ endpoint for callers and replicas (tcp://*:5571)
FUNKER_CONTROL          the ZeroMQ endpoint for the reconciler (tcp://*:5572)
FUNKER_ROUTER_KEY_FILE  the router's key file (/run/secrets/funker-router-key)
FUNKER_INSECURE         `1` disables keys, so that any client may do anything. For tests only
FUNKER_MAX_BODY         the maximum body size that the router forwards, in bytes (268435456). Each
                        function also has its own limit
FUNKER_QUEUE_LIMIT      the maximum number of queued calls per function (16384)
FUNKER_QUEUE_BYTES      the maximum total size of all queued calls, in bytes (268435456)
FUNKER_HANDOUTS         the directory for the dispatch log, which records the replica of each call.
                        The next router reads it, so use a tmpfs that outlives the router (none:
                        if a router dies, calls may be lost)
FUNKER_ROUTERS          the number of routers, each on its own node. One is active, and the others
                        are standbys (1)
FUNKER_ANCHORS          the `HOST:PORT` of the anchors, which serve the dispatch logs of other nodes
FUNKER_ANCHOR_KEY_FILE  the file with the token that gives the command line, in an anchor, the jobs
                        and calls of all keys (none: the shared key itself has that right)
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from funker.client.caller_settings import is_host_and_port
from funker.protocol.anchors.operator_token import operator_token
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import (
    CONTROL_PORT,
    ROUTER_FILE,
    ROUTER_PORT,
    RouterKeys,
    router_keys,
)
from funker.router.core.state.queue import Limits


class RouterSettings(NamedTuple):
    """The router's settings. `keys` is None if authentication is disabled."""

    listen: str
    control: str
    keys: RouterKeys | None = None
    limits: Limits = Limits()
    dispatch_log_dir: str = ""
    anchors: str = ""
    routers: int = 1
    operator_token: str = ""


def settings(environ: Mapping[str, str]) -> RouterSettings:
    keys = None
    if environ.get("FUNKER_INSECURE") != "1":
        keys = router_keys(environ.get("FUNKER_ROUTER_KEY_FILE") or ROUTER_FILE)
    defaults = Limits()
    return RouterSettings(
        listen=environ.get("FUNKER_LISTEN") or f"tcp://*:{ROUTER_PORT}",
        control=environ.get("FUNKER_CONTROL") or f"tcp://*:{CONTROL_PORT}",
        keys=keys,
        limits=defaults._replace(
            queue=_number(environ, "FUNKER_QUEUE_LIMIT", defaults.queue),
            queued_bytes=_number(environ, "FUNKER_QUEUE_BYTES", defaults.queued_bytes),
            body=_number(environ, "FUNKER_MAX_BODY", defaults.body),
        ),
        dispatch_log_dir=environ.get("FUNKER_HANDOUTS") or "",
        anchors=_host_and_port(environ, "FUNKER_ANCHORS"),
        routers=_number(environ, "FUNKER_ROUTERS", 1),
        operator_token=operator_token(environ),
    )


def _host_and_port(environ: Mapping[str, str], name: str) -> str:
    """Read an optional HOST:PORT variable. Raises `FunkerError` if it is malformed."""
    value = environ.get(name) or ""
    if value and not is_host_and_port(value):
        raise FunkerError(f"{name}: expected HOST:PORT, got {value!r}")
    return value


def _number(environ: Mapping[str, str], name: str, default: int) -> int:
    value = environ.get(name) or str(default)
    if not value.isascii() or not value.isdigit() or int(value) == 0:
        raise FunkerError(f"{name}: expected a number above 0, got {value!r}")
    return int(value)
