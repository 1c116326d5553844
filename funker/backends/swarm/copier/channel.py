"""Carries a stream of bytes from one service to another.

Each transfer has its own CURVE key pair in `KEY_VARIABLE`: the receiver gets the secret key, and
only a sender that has the public key can connect.
"""

import contextlib
import io
import os
import sys
import threading
from collections.abc import Callable, Iterator
from typing import IO, Any

import zmq

KEY_VARIABLE = "FUNKER_TRANSFER_KEY"
_PORT = 5574
_CHUNK_BYTES = 1024 * 1024
#: How long either side waits for the other, which may have to pull its image, or has a slow disk.
_TIMEOUT_S = 900
#: A sender that has nothing to send says so this often, so that a receiver can notice its loss.
_KEEPALIVE_INTERVAL_S = 5


class _Upload(io.RawIOBase):
    """Sends each write as a message, and waits for its acknowledgement."""

    def __init__(self, socket: "zmq.Socket[bytes]") -> None:
        self._socket = socket
        self._lock = threading.Lock()

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self.send(b"data", bytes(data))
        return len(data)

    def send(self, kind: bytes, content: bytes = b"") -> None:
        with self._lock:
            self._socket.send_multipart([kind, content])
            self._socket.recv()

    def keep_alive(self, has_ended: threading.Event) -> None:
        while not has_ended.wait(_KEEPALIVE_INTERVAL_S):
            self.send(b"data")


def _new_context() -> "zmq.Context[zmq.Socket[bytes]]":
    context = zmq.Context()
    context.setsockopt(zmq.RCVHWM, 0)  # `funker.protocol.connection.new_context` says why
    return context


def upload(host: str, write: Callable[[IO[bytes]], None]) -> None:
    """Send what `write` writes to the receiver on `host`."""
    socket = _new_context().socket(zmq.REQ)
    socket.curve_serverkey = os.environ[KEY_VARIABLE].encode()
    socket.curve_publickey, socket.curve_secretkey = zmq.curve_keypair()
    socket.rcvtimeo = _TIMEOUT_S * 1000
    socket.linger = 0
    socket.connect(f"tcp://{host}:{_PORT}")
    channel = _Upload(socket)
    output = io.BufferedWriter(channel, _CHUNK_BYTES)
    has_ended = threading.Event()
    threading.Thread(target=channel.keep_alive, args=(has_ended,), daemon=True).start()
    try:
        write(output)
        output.flush()
    except Exception as error:  # noqa: BLE001 - the receiver reports it
        result = b"error", str(error).encode(errors="replace")
    else:
        result = b"end", b""
    has_ended.set()
    channel.send(*result)


class _Download(io.RawIOBase):
    """Reads what an `_Upload` sends. Exits with the sender's error."""

    def __init__(self, socket: "zmq.Socket[bytes]", timeout_s: int) -> None:
        self._socket = socket
        self._timeout_s = timeout_s
        self._unread = memoryview(b"")
        self._has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (self._unread or self._has_ended):
            if not self._socket.poll(self._timeout_s * 1000):
                sys.exit("its node has stopped sending")
            kind, content = self._socket.recv_multipart()
            self._socket.send(b"")
            if kind == b"error":
                sys.exit(content.decode())
            self._unread, self._has_ended = memoryview(content), kind == b"end"
        count = min(len(buffer), len(self._unread))
        buffer[:count], self._unread = self._unread[:count], self._unread[count:]
        return count


@contextlib.contextmanager
def download(timeout_s: int = _TIMEOUT_S) -> Iterator[IO[bytes]]:
    """Yield what a sender sends."""
    with _new_context() as context, context.socket(zmq.REP) as socket:
        socket.curve_server = True
        socket.curve_secretkey = os.environ[KEY_VARIABLE].encode()
        socket.linger = 1000
        socket.bind(f"tcp://*:{_PORT}")
        stream = io.BufferedReader(_Download(socket, timeout_s), _CHUNK_BYTES)
        yield stream
        stream.read()  # acknowledges the sender's last message
