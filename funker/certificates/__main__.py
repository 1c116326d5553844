"""Runs `python -m funker.certificates`, with the names and paths of compose.https-nodes.yaml."""

from __future__ import annotations

import os
import signal
import socket
import sys
import threading
from pathlib import Path

from funker.certificates import PORT, server
from funker.certificates.orders import Orders
from funker.certificates.replication import Replicator
from funker.certificates.storage import OWN_DIRECTORY, Storage
from funker.util import process_log

_VOLUME = Path("/data")
_KEY_FILE = Path("/run/secrets/funker-caddy-sync-key")


def _find_peers() -> list[str]:
    try:
        return [f"{host}:{PORT}" for host in socket.gethostbyname_ex("funker-caddy-sync")[2]]
    except OSError:  # no task is registered yet
        return []


def main() -> None:
    process_log.start("funker-caddy-sync")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    replicator = Replicator(
        Storage(_VOLUME, os.environ.get("FUNKER_ACME", "")),
        node=os.environ["NODE_ID"],
        key=_KEY_FILE.read_bytes(),
        find_peers=_find_peers,
    )
    orders = Orders(
        replicator,
        node_count=int(os.environ["FUNKER_HTTPS_NODES"]),
        gateway="funker-gateway:8081",
        issuer=("funker-caddy-issuer", 443),
    )
    loops = (
        server.for_peers(("", PORT), replicator).serve_forever,
        server.for_caddy(_VOLUME / OWN_DIRECTORY / "sync.sock", orders).serve_forever,
        replicator.run,
        orders.renew_forever,
    )
    threads = [threading.Thread(target=loop, daemon=True) for loop in loops]
    for thread in threads:
        thread.start()
    while all(thread.is_alive() for thread in threads):
        threads[0].join(1.0)
    sys.exit(1)  # the swarm restarts the process


if __name__ == "__main__":
    main()
