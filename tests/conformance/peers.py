"""The callers and routers of a test, and the types of the fixtures."""

from __future__ import annotations

from collections.abc import Callable

import zmq

from tests.conformance.replica import Replica
from tests.conformance.wire import Caller, Router

#: Starts a replica: start_replica(FUNKER_TIMEOUT="1s", …).
StartReplica = Callable[..., Replica]
#: Connects another caller: connect(replica).
Connect = Callable[[Replica], Caller]
#: Starts a replica with a router: start_with_router(FUNKER_TIMEOUT="1s", …).
StartWithRouter = Callable[..., tuple[Replica, Router]]


class Peers:
    """The callers and routers of a test."""

    def __init__(self) -> None:
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._peers: list[Caller | Router] = []

    def caller(self, replica: Replica) -> Caller:
        caller = Caller(self._context, replica)
        self._peers.append(caller)
        return caller

    def router(self, *, keys: tuple[bytes, bytes] | None = None, port: int = 0) -> Router:
        router = Router(self._context, keys=keys, port=port)
        self._peers.append(router)
        return router

    def close(self) -> None:
        for peer in self._peers:
            peer.close()
        self._context.term()
