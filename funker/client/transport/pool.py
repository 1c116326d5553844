"""The transports that all threads of a process share.

Each is created on first use, and again in a forked child, because threads and sockets don't survive
a fork.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from funker.client.caller_settings import max_body, router_address, transport_key
from funker.client.transport.direct import Direct
from funker.client.transport.threaded import Routed
from funker.protocol.bypass.limits import MAX_BYPASS_BODY_BYTES
from funker.protocol.key_files import client_keys
from funker.protocol.key_permissions import JOBS

if TYPE_CHECKING:
    from concurrent.futures import ThreadPoolExecutor

    from funker.client.transport.ticketed import Ticketed

T = TypeVar("T")

_instances: dict[tuple[Any, ...], Any] = {}
_lock = threading.Lock()


def _forked() -> None:
    global _lock
    _lock = threading.Lock()  # a parent thread may have held the old lock at the fork


os.register_at_fork(after_in_child=_forked)


def open_transport(environ: Mapping[str, str]) -> Routed | Direct:
    """Create the transport that these variables configure: `Direct` if they name no router.

    Raises `Unauthorized` for an invalid key file, and `FunkerError` for an invalid setting.
    """
    if router := router_address(environ):
        return Routed(router, keys=client_keys(environ), max_body=max_body())
    return Direct(max_body=max_body())


def transport(address: str = "") -> Routed | Direct:
    """Return the transport to the replica at `address`, or else the configured transport."""
    if address:
        return direct(address)
    return _get_or_create(("ways", *transport_key(os.environ)), lambda: open_transport(os.environ))


def direct(address: str = "") -> Direct:
    """Return the transport to the replica at `address`, or to those in the network's DNS."""
    return _get_or_create(("direct", address), lambda: Direct(address=address, max_body=max_body()))


def ticketed(function: str = JOBS, max_request: int = MAX_BYPASS_BODY_BYTES) -> Ticketed:
    """Return the ticket and the connections for a function of the configured job service."""

    def create() -> Ticketed:
        from funker.client.transport.ticketed import Ticketed  # most callers use no jobs

        return Ticketed(router_address(os.environ), max_request)

    return _get_or_create(("ticketed", function, *transport_key(os.environ)), create)


def threads() -> ThreadPoolExecutor:
    """Return the thread pool for the blocking calls of `aio` and `map`."""
    from concurrent.futures import ThreadPoolExecutor  # takes 8 ms, because it imports logging

    return _get_or_create(
        ("threads",),
        lambda: ThreadPoolExecutor(max_workers=128, thread_name_prefix="funker-call"),
    )


def chunk_threads() -> ThreadPoolExecutor:
    """Return the pool for the chunks of files. All `threads` may be waiting for such chunks."""
    from concurrent.futures import ThreadPoolExecutor

    return _get_or_create(
        ("chunk threads",),
        lambda: ThreadPoolExecutor(max_workers=16, thread_name_prefix="funker-chunk"),
    )


def _get_or_create(key: tuple[object, ...], factory: Callable[[], T]) -> T:
    key = (os.getpid(), *key)
    with _lock:
        if key not in _instances:
            _instances[key] = factory()
        instance: T = _instances[key]
        return instance
