"""What the front needs of each isolation. Only a type."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Any, Protocol

import zmq

if TYPE_CHECKING:
    from funker.protocol.messages import Call
    from funker_runtime.events import Event


class Workers(Protocol):
    """The workers of a replica, by slot."""

    #: The process group to kill if the front is killed.
    leader: int

    def watch(self, poller: zmq.Poller) -> None:
        """Register the descriptors for `events`."""

    def wakeup(self) -> float:
        """Return when `events` has something to do at the latest."""

    def events(self, ready: dict[Any, int]) -> list[Event]:
        """Return what happened, given a poll's result. Never waits."""

    def start(self, call: Call, slot: int, body: bytes | socket.socket) -> None:
        """Give a worker a call. `body` may be the socket of a streamed body."""

    def release(self, slot: int) -> None:
        """Let a worker end after its answer."""

    def kill(self, slot: int) -> None:
        """End a call, or the loading of the handler, by force."""

    def close(self) -> None:
        """End all processes, as the front is about to exit."""
