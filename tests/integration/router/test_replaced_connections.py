"""A peer reconnects, and its old connection delivers a late message, as after a partition."""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path

import funker
from funker.protocol.messages import Ping
from funker.router.sockets import MAX_LEAKED_CONNECTIONS
from tests.waiting import SHORT_TIMEOUT_S, until

REPLACED_CONNECTIONS = MAX_LEAKED_CONNECTIONS + 50


def replace_connections(router, count):
    old = router.connect(name=b"ann")
    old.attach()
    for _ in range(count):
        new = router.connect(name=b"ann")
        new.attach()
        old.send(Ping(number=1))
        old.socket.disable_monitor()
        old.monitor.close()
        old.socket.close(linger=int(SHORT_TIMEOUT_S * 1000))
        old = new


def descriptors(router):
    assert router.process.poll() is None, router.process.stderr.read()
    with contextlib.suppress(OSError):  # the process is aborting
        return len(list(Path(f"/proc/{router.process.pid}/fd").iterdir()))
    return 0


def test_the_router_frees_replaced_connections_and_loses_no_call(router, start_replicas, threads):
    (replica,) = start_replicas()
    ledger = replica.directory.parent / "ledger"
    work = funker.function("work", deadline=60)
    running = threads.submit(work, n=0, wait_for="go")
    until(ledger.exists)
    queued = threads.submit(work, n=1)
    router.wait_for_status("work", queued=1)
    before = descriptors(router)

    replace_connections(router, REPLACED_CONNECTIONS)

    def are_freed():
        # A refused connection would make a standby take over.
        host, port = router.address.split(":")
        socket.create_connection((host, int(port))).close()
        # A slow machine replaces the last connections only after the others were freed.
        return descriptors(router) < before + REPLACED_CONNECTIONS - MAX_LEAKED_CONNECTIONS + 10

    until(are_freed, within=SHORT_TIMEOUT_S)
    assert b"replaced connections" in router.process.stderr.readline()
    (replica.directory.parent / "go").touch()
    assert [call.result(SHORT_TIMEOUT_S) for call in (running, queued)] == [0, 1]
    assert ledger.read_text().split() == ["0", "1"]
    assert router.stop() == 0
