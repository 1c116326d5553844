"""Runs notifications and the heartbeat in a thread of the reconciler, if they are configured.

The notifier is no controller of the pass: it has to report that the pass is stuck, or that the
engine gives it no snapshot. It reads only the router's status, and never lists the swarm.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from funker.backends.interfaces.notifications import NotificationHost
from funker.notifications import urls
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import ROUTER_NAME, ROUTER_PORT
from funker.protocol.pause import is_paused
from funker.reconciler.router_link import router_client_keys

if TYPE_CHECKING:
    from funker.notifications.notifier import Notifier

log = logging.getLogger(__name__)


def start(
    environ: Mapping[str, str], backend: NotificationHost, engine_error: Callable[[], str]
) -> None:
    """Start the thread. `engine_error` returns why the engine is unreachable, or ""."""
    try:
        notifier = open_notifier(environ, backend, engine_error)
    except FunkerError as error:  # functions must still scale, and the heartbeat stops
        log.error(error)
        return
    if notifier is not None:
        threading.Thread(target=notifier.run, name="funker-notifier", daemon=True).start()


def open_notifier(
    environ: Mapping[str, str], backend: NotificationHost, engine_error: Callable[[], str]
) -> Notifier | None:
    """Return None if there is nothing to send. Raises `FunkerError`."""
    notify_urls = urls.read(urls.NOTIFY, environ)
    heartbeat_urls = urls.read(urls.HEARTBEAT, environ)
    if not (notify_urls or heartbeat_urls):
        return None
    if is_paused(environ):
        log.info("the controller is paused, so it sends no notifications or heartbeats")
        return None

    # Imported here, so that a controller without notifications doesn't load them.
    from funker.client.transport.threaded import Routed
    from funker.notifications import swarm_name
    from funker.notifications.notifier import Notifier
    from funker.notifications.problems import Status
    from funker.notifications.status_query import query_status

    address = environ.get("FUNKER_ROUTER") or f"{ROUTER_NAME}:{ROUTER_PORT}"
    keys = router_client_keys(environ)

    def query() -> Status:
        # A new connection each time, because an idle one would exchange heartbeats.
        with contextlib.closing(Routed(address, keys=keys)) as router:
            status = query_status(router)
        return status._replace(engine_error=engine_error(), has_gateway=_has_gateway(backend))

    return Notifier(
        query,
        backend,
        notify_urls=notify_urls,
        heartbeat_urls=heartbeat_urls,
        swarm=swarm_name.read(environ),
    )


def _has_gateway(backend: NotificationHost) -> bool:
    try:
        return backend.has_gateway()
    except FunkerError:  # False would resolve a problem of the gateway
        return True
