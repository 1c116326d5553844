"""A socket proxy between a client and an engine, which tests can close while the engine runs."""

from __future__ import annotations

import contextlib
import socket
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.waiting import SHORT_TIMEOUT_S


class Forwarder:
    """A Unix socket that forwards to another socket between `start` and `stop`."""

    def __init__(self, path: Path, target: str, drops: tuple[bytes, ...] = ()) -> None:
        """`drops`: closes connections whose request line contains one of these."""
        self.path = path
        self._drops = drops
        self._target = target
        self._sockets: list[socket.socket] = []
        self._threads: list[threading.Thread] = []
        self._requests = b""

    def start(self) -> None:
        self._requests = b""
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(str(self.path))
        listener.listen()
        self._sockets.append(listener)
        self._run(self._accept, listener)

    def stop(self) -> None:
        self.path.unlink(missing_ok=True)
        for sock in self._sockets:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(SHORT_TIMEOUT_S)
        for sock in self._sockets:
            sock.close()
        self._sockets, self._threads = [], []

    def has_forwarded(self, text: bytes) -> bool:
        return text in self._requests

    def _run(self, target: Callable[..., None], *arguments: object) -> None:
        self._threads.append(threading.Thread(target=target, args=arguments))
        self._threads[-1].start()

    def _accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):  # `stop` has closed the socket
            while True:
                client, _ = listener.accept()
                upstream = socket.socket(socket.AF_UNIX)
                upstream.connect(self._target)
                self._sockets += [client, upstream]
                self._run(self._copy, client, upstream)
                self._run(self._copy, upstream, client)

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self._requests += data[:200]
                if any(pattern in data[:200] for pattern in self._drops):
                    break
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def forwarding(target: str, *, drops: tuple[bytes, ...] = ()) -> Iterator[Forwarder]:
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        forwarder = Forwarder(Path(directory) / "docker.sock", target, drops)
        forwarder.start()
        try:
            yield forwarder
        finally:
            forwarder.stop()
