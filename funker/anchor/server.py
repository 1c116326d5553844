"""The anchor's process, whose container keeps the networks and the dispatch log volume alive.

Routers on other nodes fetch this node's dispatch logs (`router.failover`) from it, and
the reconciler the CPU time and the memory of its containers (`cgroups`).
"""

from __future__ import annotations

import logging
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

import zmq

from funker.anchor.cgroups import Cgroups
from funker.protocol.anchors.usage import USAGE_QUERY, usage_reply
from funker.protocol.connection import new_context
from funker.protocol.errors import FunkerError, ProtocolError
from funker.protocol.key_files import RouterKeys, client_keys
from funker.protocol.messages import Query, Reply, decode, encode
from funker.router.auth import PUBLIC_DOMAIN, Authenticator
from funker.router.failover.dispatch_log_file import read_log
from funker.router.failover.dispatch_log_remote import CLOCK, DISPATCH_LOG_QUERY
from funker.router.sockets import Listener
from funker.util import process_log

log = logging.getLogger(__name__)

#: Where compose.yaml mounts the node's /sys/fs/cgroup.
CGROUP_ROOT = Path("/host/cgroup")


def serve(
    endpoint: str, directory: Path, keys: RouterKeys | None, cgroup_root: Path = CGROUP_ROOT
) -> None:
    """Serve forever. `keys` holds the anchor's key pair and the router's public key."""
    cgroups = Cgroups(cgroup_root)
    context = new_context()
    listener = Listener(context, endpoint, keys=keys, domain=PUBLIC_DOMAIN, max_body=0)
    poller = zmq.Poller()
    poller.register(listener.socket, zmq.POLLIN)
    authenticator = None
    if keys is not None:
        router = keys.client.decode()
        authenticator = Authenticator(context, {PUBLIC_DOMAIN: lambda public: public == router})
    if authenticator is not None:
        poller.register(authenticator.socket, zmq.POLLIN)
    while True:
        ready = dict(poller.poll())
        if authenticator is not None and authenticator.socket in ready:
            authenticator.handle_requests()
        if listener.socket in ready:
            with suppress(ProtocolError, zmq.Again):
                peer, frames = listener.receive()
                listener.send(peer, encode(_handle_query(decode(frames), directory, cgroups)))
        listener.close_leaked_connections(time.monotonic())


def _handle_query(message: object, directory: Path, cgroups: Cgroups) -> Reply:
    if not isinstance(message, Query) or message.what not in (DISPATCH_LOG_QUERY, USAGE_QUERY):
        raise ProtocolError("an anchor only accepts queries for dispatch logs and usage")
    if message.what == USAGE_QUERY:
        try:
            return usage_reply(message, cgroups.sample(message.id.split()))
        except OSError as error:
            return Reply(number=message.number, error=f"its anchor can't read cgroups: {error}")
    clock = CLOCK.pack(time.monotonic())  # must be read before the log
    entries = read_log(directory, message.id)
    return Reply(number=message.number, body=entries and clock + entries)


def main() -> None:
    """Run `python -m funker.anchor`.

    FUNKER_LISTEN is the endpoint for routers, and FUNKER_HANDOUTS the dispatch log directory. The
    anchor uses the client key file (see `funker.protocol.key_files`).
    """
    process_log.start("funker-anchor")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        keys = client_keys(os.environ)
        server_keys = keys and RouterKeys(keys.public, keys.secret, keys.router)
        serve(os.environ["FUNKER_LISTEN"], Path(os.environ["FUNKER_HANDOUTS"]), server_keys)
    except (FunkerError, zmq.ZMQError) as error:
        log.error(error)
        sys.exit(1)
