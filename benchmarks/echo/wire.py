"""A ROUTER socket with as little overhead as pyzmq allows, like the router's own socket."""

from __future__ import annotations

import zmq

_NOBLOCK = int(zmq.NOBLOCK)
_MORE = int(zmq.SNDMORE)


class Wire:
    """Never drops a message, however many are queued."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]]) -> None:
        self.socket = context.socket(zmq.ROUTER)
        self.socket.setsockopt(zmq.SNDHWM, 0)
        self.socket.setsockopt(zmq.RCVHWM, 0)
        self._recv = self.socket.recv
        self._send = super(zmq.Socket, self.socket).send

    def receive(self) -> list[bytes]:
        """Return a message, with the sender in the first frame.

        Raises `zmq.Again` if no message has arrived.
        """
        recv = self._recv
        frames = [recv(_NOBLOCK)]
        more = True
        while more:
            frame = recv(_NOBLOCK, False, False)
            frames.append(frame.bytes)
            more = frame.more
        return frames

    def send(self, *frames: bytes) -> None:
        """Send a message to the peer in the first frame."""
        send = self._send
        for frame in frames[:-1]:
            send(frame, _MORE)
        send(frames[-1], 0)
