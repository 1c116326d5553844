"""The settings of callers: where the router is, how much to send, how long to wait.

FUNKER_ROUTER       the router's address: `host:port` or a ZeroMQ endpoint. `direct`: call replicas
                    directly (`ROUTER_ADDRESS` in the key file, else `funker-router` if there is a
                    key)
FUNKER_ROUTER_WAIT  how many seconds a call waits for a router before it goes directly (3)
FUNKER_MAX_BODY     the largest body of a call or an answer, in bytes (16777216)
FUNKER_KEY_FILE     the file with the key (`/run/secrets/funker-client-key`, else `client-key` in
                    the local controller's directory)
FUNKER_SERVICE      the caller's own service. Short names mean functions of its stack first
                    (FUNKER_FUNCTION, else the name in Docker's DNS)
FUNKER_OWN_NAMES    a suffix, and names that mean functions with this suffix: `-staging cart price`.
                    A deploy sets it if no router knows the function's environment
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Mapping

from funker.protocol.errors import FunkerError
from funker.protocol.key_files import (
    CLIENT_FIELDS,
    ROUTER_NAME,
    ROUTER_PORT,
    find_client_file,
    read,
)
from funker.protocol.messages import MAX_BODY

_ADDRESS = "expected HOST:PORT or an endpoint such as ipc:///run/funker/router"


def router_address(environ: Mapping[str, str]) -> str:
    """Return the router's address: "host:port", or a ZeroMQ endpoint. Empty: call directly.

    FUNKER_ROUTER has it, or else the key file. A caller with a key but no address uses the router's
    default name. Without a key, the router would refuse the caller.

    Raises `FunkerError` for an invalid address, and `Unauthorized` for an invalid key file.
    """
    text = environ.get("FUNKER_ROUTER", "")
    if text == "direct":
        return ""
    if text:
        return _address(text, "FUNKER_ROUTER")
    if (file := find_client_file(environ)) is None:
        return ""
    text = read(file.path, *CLIENT_FIELDS).get("ROUTER_ADDRESS", ROUTER_NAME)
    return _address(text, f"{file.path}: ROUTER_ADDRESS")


def way(environ: Mapping[str, str]) -> tuple[object, ...]:
    """Return what decides the way of a call. Compared for each call: only if it changes are the
    settings and the key file read again."""
    router = environ.get("FUNKER_ROUTER")
    wait = environ.get("FUNKER_ROUTER_WAIT")
    return router, wait, find_client_file(environ)


def own_service(environ: Mapping[str, str] = os.environ) -> str:
    """Return the service of this process. Empty: none is known."""
    return environ.get("FUNKER_SERVICE") or environ.get("FUNKER_FUNCTION") or _known_service()


def own_name(name: str, environ: Mapping[str, str] = os.environ) -> str:
    """Return the full name of a function, if the caller's own environment has one of this name."""
    suffix, _, names = environ.get("FUNKER_OWN_NAMES", "").partition(" ")
    return name + suffix if name in names.split() else name


class _KnownService:
    """Asks Docker's DNS for the service of this container, more and more rarely until it is known.

    The engine names only healthy tasks, so a program's first call may be too early.
    """

    def __init__(self) -> None:
        self._name = ""
        self._ask_at = 0.0
        self._first_at: float | None = None

    def __call__(self) -> str:
        if not self._name and time.monotonic() >= self._ask_at:
            from funker.protocol import dns  # most callers have a variable

            self._name = dns.own_service() or self._name  # another thread may have asked later
            now = time.monotonic()
            if self._first_at is None:
                self._first_at = now
            self._ask_at = now + max(now - self._first_at, dns.AGAIN_S)
        return self._name


_known_service = _KnownService()


def _address(text: str, where: str) -> str:
    if "://" in text:
        return text
    if ":" not in text:
        return f"{text}:{ROUTER_PORT}"
    if not is_host_and_port(text):
        raise FunkerError(f"{where}: {_ADDRESS}, got {text[:60]!r}")
    return text


def is_host_and_port(text: str) -> bool:
    """Whether the text has the form HOST:PORT."""
    host, _, port = text.rpartition(":")
    return bool(host) and port.isascii() and port.isdecimal() and 0 < int(port) < 65536


def router_wait(environ: Mapping[str, str], default: float) -> float:
    """Return how many seconds a call waits for a router. Raises `FunkerError`."""
    text = environ.get("FUNKER_ROUTER_WAIT") or default
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
    if not 0 <= seconds < math.inf:
        raise FunkerError(f"FUNKER_ROUTER_WAIT: expected a number of seconds, got {text!r}")
    return seconds


def max_body(environ: Mapping[str, str] = os.environ) -> int:
    """Return the largest size of a body, in bytes. Raises `FunkerError`."""
    text = environ.get("FUNKER_MAX_BODY") or str(MAX_BODY)
    if not (text.isdecimal() and len(text) < 16):
        raise FunkerError(f"FUNKER_MAX_BODY: expected a number of bytes, got {text[:40]!r}")
    return int(text)
