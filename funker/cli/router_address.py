"""Connects to a router by its address, without Docker."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

from funker.cli.exit_codes import UsageError
from funker.client.caller_settings import is_host_and_port

if TYPE_CHECKING:
    from funker.client.transport.threaded import Routed


def address(text: str | None) -> str:
    """Return the address from `--router` or FUNKER_ROUTER, or "" to use the backend's router.

    Raises `UsageError`.
    """
    if not text or text == "direct":
        return ""
    return text if "://" in text else validate(text, "--router")


def validate(text: str, flag: str) -> str:
    """Return the address. Raises `UsageError` for an invalid port."""
    if ":" in text and not is_host_and_port(text):
        raise UsageError(f"{flag}: {text!r} has no port number", hint="Write HOST:PORT.")
    return text


@contextlib.contextmanager
def connect(address: str) -> Iterator[Routed]:
    """Yield a transport to the router at this address.

    Raises `Unauthorized` for an invalid key file.
    """
    from funker.client.transport.pool import open_transport
    from funker.client.transport.threaded import Routed

    transport = open_transport({**os.environ, "FUNKER_ROUTER": address})
    assert isinstance(transport, Routed)  # always the case when an address is set
    try:
        yield transport
    finally:
        transport.close()
