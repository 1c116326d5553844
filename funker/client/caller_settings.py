"""Client configuration: the router's address, size limits and timeouts.

FUNKER_ROUTER       the router's address: `host:port` or a ZeroMQ endpoint, or `direct` to call
                    without the key, which reaches only functions that have none (`ROUTER_ADDRESS`
                    in the key file, else `funker-router` if there is a key)
FUNKER_MAX_BODY     the maximum size of a call's body or result, in bytes (16777216)
FUNKER_KEY_FILE     the file with the key (`/run/secrets/funker-client-key`, else `client-key` in
                    the local controller's directory)
FUNKER_SERVICE      the caller's service. Short names resolve to functions in its stack first
                    (FUNKER_FUNCTION, else the name in Docker's DNS)
FUNKER_OWN_NAMES    an environment's suffix, and the names that get it: `-staging cart price`.
                    A deploy sets it if no router can resolve the function's environment
"""

from __future__ import annotations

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

_EXPECTED_ADDRESS = "expected HOST:PORT or an endpoint such as ipc:///run/funker/router"


def router_address(environ: Mapping[str, str]) -> str:
    """Return the router's address as "host:port" or a ZeroMQ endpoint, or "" for direct calls.

    The address comes from FUNKER_ROUTER, or else from the key file. A caller with a key but no
    address uses the router's default name. A caller without a key calls directly, because the
    router would reject it.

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


def transport_key(environ: Mapping[str, str]) -> tuple[object, ...]:
    """Return the cache key of the transport for these settings.

    It is computed for each call. The settings and the key file are only reloaded when it changes.
    """
    return environ.get("FUNKER_ROUTER"), find_client_file(environ)


def own_service(environ: Mapping[str, str] = os.environ) -> str:
    """Return the name of this process's service, or "" if unknown."""
    return environ.get("FUNKER_SERVICE") or environ.get("FUNKER_FUNCTION") or _lookup_service()


def name_in_environment(name: str, environ: Mapping[str, str] = os.environ) -> str:
    """Append the environment's suffix if the caller's environment has a function of this name."""
    suffix, _, names = environ.get("FUNKER_OWN_NAMES", "").partition(" ")
    return name + suffix if name in names.split() else name


class _ServiceLookup:
    """Looks up this container's service in Docker's DNS, with exponential backoff until found.

    Docker's DNS lists only healthy tasks, so a program's first call may come too early.
    """

    def __init__(self) -> None:
        self._name = ""
        self._next_lookup_at = 0.0
        self._first_at: float | None = None

    def __call__(self) -> str:
        if not self._name and time.monotonic() >= self._next_lookup_at:
            from funker.protocol import dns  # rarely needed: most callers have FUNKER_FUNCTION

            self._name = dns.container_service() or self._name  # keep what another thread has found
            now = time.monotonic()
            if self._first_at is None:
                self._first_at = now
            self._next_lookup_at = now + max(now - self._first_at, dns.REGISTRATION_POLL_INTERVAL_S)
        return self._name


_lookup_service = _ServiceLookup()


def _address(text: str, setting: str) -> str:
    if "://" in text:
        return text
    if ":" not in text:
        return f"{text}:{ROUTER_PORT}"
    if not is_host_and_port(text):
        raise FunkerError(f"{setting}: {_EXPECTED_ADDRESS}, got {text[:60]!r}")
    return text


def is_host_and_port(text: str) -> bool:
    """Whether the text has the form HOST:PORT."""
    host, _, port = text.rpartition(":")
    is_number = port.isascii() and port.isdecimal() and len(port) <= 5
    return bool(host) and is_number and 0 < int(port) < 65536


def max_body(environ: Mapping[str, str] = os.environ) -> int:
    """Return the maximum body size in bytes. Raises `FunkerError`."""
    text = environ.get("FUNKER_MAX_BODY") or str(MAX_BODY)
    if not (text.isdecimal() and len(text) < 16):
        raise FunkerError(f"FUNKER_MAX_BODY: expected a number of bytes, got {text[:40]!r}")
    return int(text)
