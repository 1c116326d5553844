"""The router's environment variables.

FUNKER_LISTEN           where callers and replicas connect, as a ZeroMQ endpoint (tcp://*:5571)
FUNKER_CONTROL          where the reconciler connects (tcp://*:5572)
FUNKER_ROUTER_KEY_FILE  the file with the router's keys (/run/secrets/funker-router-key)
FUNKER_INSECURE         `1`: no keys, and any client may do anything. For tests only
FUNKER_MAX_BODY         the largest body that the router passes on, in bytes (268435456). Each
                        function also has a limit of its own
FUNKER_QUEUE_LIMIT      how many calls may wait for one function (16384)
FUNKER_QUEUE_BYTES      how many bytes all waiting calls may have (268435456)
FUNKER_HANDOUTS         the directory for notes on which replica has which call. The next router
                        reads these notes, so they belong on a tmpfs that outlives the router (none:
                        if a router dies, calls may be lost)
FUNKER_ROUTERS          how many routers there are, each on a node of its own: one serves, and the
                        others stand by (1)
FUNKER_ANCHORS          the `HOST:PORT` of all anchors, which have the notes of other nodes
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from funker.client.caller_settings import is_host_and_port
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
    """The settings of a router. `keys` is None if any client may do anything."""

    listen: str
    control: str
    keys: RouterKeys | None = None
    limits: Limits = Limits()
    handouts: str = ""
    anchors: str = ""
    routers: int = 1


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
        handouts=environ.get("FUNKER_HANDOUTS") or "",
        anchors=_host_and_port(environ, "FUNKER_ANCHORS"),
        routers=_number(environ, "FUNKER_ROUTERS", 1),
    )


def _host_and_port(environ: Mapping[str, str], name: str) -> str:
    """Read a variable of the form HOST:PORT, or nothing. Raises `FunkerError`."""
    value = environ.get(name) or ""
    if value and not is_host_and_port(value):
        raise FunkerError(f"{name}: expected HOST:PORT, got {value!r}")
    return value


def _number(environ: Mapping[str, str], name: str, default: int) -> int:
    value = environ.get(name) or str(default)
    if not value.isascii() or not value.isdigit() or int(value) == 0:
        raise FunkerError(f"{name}: expected a number above 0, got {value!r}")
    return int(value)
