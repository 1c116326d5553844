"""The two programs that connect `funker exec` to a command on another node.

    CLI ── engine's API ──► bridge ── CURVE ──► runner ── pipes or a terminal ──► command

    runner PUBLIC_KEY   the task, in the function's image. It runs one command
    bridge ENDPOINT     runs on the engine's node, and connects its stdin and stdout to the runner

Invariants:

- The runner listens, but it is the CURVE client. So its service's spec has only a public key, and
  only the bridge, which has the secret key, can give it a command.
- At most `WINDOW` chunks are unacknowledged in each direction. That bounds all buffers, and a
  stream that nobody reads never delays a `STOP`.
- A lost connection stops the command, and never looks like the end of its input or output.

This source runs with `python3 -c` in images of any release, so it imports nothing from Funker.
"""

import contextlib
import fcntl
import itertools
import json
import os
import queue
import select
import signal
import socket
import struct
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import zmq

#: The kinds of frames, of which the first three equal their descriptors. An empty `STDIN` ends
#: the input.
STDIN, STDOUT, STDERR, START, ACK, RESIZE, STOP, EXIT = range(8)
CHUNK_BYTES = 64 * 1024
WINDOW = 32
#: Has the bridge's secret key.
KEY_VARIABLE = "FUNKER_EXEC_KEY"
#: Starts the runner's only log line. Its port follows, and whether the runtime sets secrets.
LISTENING = "listening"
#: How long either program waits for a message or a heartbeat of the other.
PEER_TIMEOUT_S = 30.0
_HEARTBEAT_INTERVAL_S = 1.0
#: How long a command's children may write to its output after it has exited, as in `docker exec`.
_OUTPUT_GRACE_S = 2.0
_MAX_PIPE_BYTES = 1024 * 1024
_HEADER = struct.Struct(">BL")


class Channel:
    """Frames with flow control, over a stream of bytes. Any thread may send."""

    def __init__(self, chunks: Iterable[bytes], write: Callable[[bytes], object]) -> None:
        self._chunks = chunks
        self._write = write
        self._lock = threading.Lock()
        self._credit = threading.Semaphore(WINDOW)

    def send(self, kind: int, data: bytes = b"") -> None:
        with self._lock, contextlib.suppress(OSError):  # `frames` ends if the connection is lost
            self._write(_HEADER.pack(kind, len(data)) + data)

    def send_chunk(self, stream: int, data: bytes) -> None:
        """Wait for room in the window. The receiver sends an `ACK` once it has used the chunk."""
        self._credit.acquire()
        self.send(stream, data)

    def frames(self) -> Iterator[tuple[int, bytes]]:
        buffer = bytearray()
        with contextlib.suppress(OSError):
            for chunk in self._chunks:
                buffer += chunk
                while len(buffer) >= _HEADER.size:
                    kind, size = _HEADER.unpack_from(buffer)
                    if len(buffer) < (end := _HEADER.size + size):
                        break
                    if kind == ACK:
                        self._credit.release()
                    else:
                        yield kind, bytes(buffer[_HEADER.size : end])
                    del buffer[:end]


def in_thread(function: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def write_all(descriptor: int, data: bytes) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


def _new_socket() -> "zmq.Socket[bytes]":
    peer = zmq.Context().socket(zmq.DEALER)
    peer.hwm = 0  # `funker.protocol.connection.new_context` says why
    peer.linger = 1000
    return peer


def listen(public_key: str, address: str) -> "tuple[zmq.Socket[bytes], int]":
    peer = _new_socket()
    peer.curve_serverkey = public_key.encode()
    peer.curve_publickey, peer.curve_secretkey = zmq.curve_keypair()
    return peer, peer.bind_to_random_port(f"tcp://{address}")


def connect(secret_key: str, endpoint: str) -> "zmq.Socket[bytes]":
    peer = _new_socket()
    peer.curve_server = True
    peer.curve_secretkey = secret_key.encode()
    peer.connect(endpoint)
    return peer


def tunnel(
    peer: "zmq.Socket[bytes]", source: int, sink: int, timeout_s: float = PEER_TIMEOUT_S
) -> None:
    """Copy `source` to the peer, and the peer to `sink`, until either ends. Closes the socket.

    Messages are numbered, because ZeroMQ may lose some when it reconnects.
    """
    sent, received = itertools.count(), itertools.count()
    unwritten = bytearray()
    sent_at = received_at = time.monotonic()
    os.set_blocking(sink, False)
    poller = zmq.Poller()
    poller.register(peer, zmq.POLLIN)
    poller.register(source, zmq.POLLIN)
    with peer.context, peer, contextlib.suppress(OSError, zmq.Again):
        while time.monotonic() - received_at < timeout_s:
            poller.register(sink, zmq.POLLOUT if unwritten else 0)
            ready = dict(poller.poll(int(_HEARTBEAT_INTERVAL_S * 1000)))
            if sink in ready:
                del unwritten[: os.write(sink, unwritten)]
            if peer in ready:
                number, data = peer.recv_multipart()
                if number != b"%d" % next(received):
                    break
                unwritten += data
                received_at = time.monotonic()
            data = b""
            if source in ready and not (data := os.read(source, 4 * CHUNK_BYTES)):
                break
            if data or time.monotonic() - sent_at >= _HEARTBEAT_INTERVAL_S:
                peer.send_multipart([b"%d" % next(sent), data], zmq.NOBLOCK)
                sent_at = time.monotonic()
        peer.send_multipart([b"end", b""], zmq.NOBLOCK)


class _Command:
    """A running command, whose output and exit status go to the channel."""

    def __init__(self, channel: Channel, request: dict[str, Any]) -> None:
        """Raises `OSError` if it can't start."""
        self._channel = channel
        self._request = request
        self._is_stopping = False
        self._has_ended = False
        self.input: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        if size := request["terminal_size"]:
            self._stdin, stdin = os.openpty()
            stdout = stderr = stdin
            outputs = {STDOUT: self._stdin}
            self.resize(*size)
        else:
            outputs = {}
            stdin, self._stdin = os.pipe()
            outputs[STDOUT], stdout = os.pipe()
            outputs[STDERR], stderr = os.pipe()
        self.process = subprocess.Popen(
            request["arguments"],
            env=os.environ | request["variables"],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
            preexec_fn=_acquire_terminal if size else None,
        )
        for descriptor in {stdin, stdout, stderr}:
            os.close(descriptor)
        in_thread(self._copy_input)
        in_thread(self._report_exit, [in_thread(self._copy_output, *o) for o in outputs.items()])

    def resize(self, columns: int, lines: int) -> None:
        termios.tcsetwinsize(self._stdin, (lines, columns))

    def stop(self) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            in_thread(self._signal_and_kill)

    def _signal_and_kill(self) -> None:
        with contextlib.suppress(OSError):
            os.kill(-1, self._request["stop_signal"])  # the container's other processes
        time.sleep(self._request["stop_timeout_s"])
        os.kill(os.getpid(), signal.SIGTERM)  # the container ends with this process

    def _copy_input(self) -> None:
        with contextlib.suppress(OSError):  # the command has closed its input
            while data := self.input.get():
                write_all(self._stdin, data)
                self._channel.send(ACK)
            if not self._request["terminal_size"]:
                os.close(self._stdin)

    def _copy_output(self, stream: int, descriptor: int) -> None:
        """Children may keep the pipe open. So after the end, copy only what it already holds."""
        late_bytes = 0
        with contextlib.suppress(OSError):  # a terminal ends with EIO
            while late_bytes < _MAX_PIPE_BYTES:
                is_late = self._has_ended
                if select.select([descriptor], [], [], 0 if is_late else 0.5)[0]:
                    if not (data := os.read(descriptor, CHUNK_BYTES)):
                        return
                    self._channel.send_chunk(stream, data)
                    late_bytes += len(data) if is_late else 0
                elif is_late:
                    return

    def _report_exit(self, copiers: list[threading.Thread]) -> None:
        status = self.process.wait()
        for copier in copiers:
            copier.join(_OUTPUT_GRACE_S)
        self._has_ended = True
        for copier in copiers:
            copier.join()
        self._channel.send(EXIT, bytes([status if status >= 0 else 128 - status]))


def _acquire_terminal() -> None:
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def _serve(channel: Channel) -> None:
    command = None
    for kind, data in channel.frames():
        if kind == START:
            try:
                command = _Command(channel, json.loads(data))
            except OSError as error:
                channel.send(STDERR, os.fsencode(f"can't run {error.filename}: {error.strerror}\n"))
                channel.send(EXIT, bytes([127 if isinstance(error, FileNotFoundError) else 126]))
        elif command and kind == STDIN:
            command.input.put(data)
        elif command and kind == RESIZE:
            command.resize(*json.loads(data))
        elif command and kind == STOP:
            command.stop()
    if command:
        command.stop()
        command.process.wait()


def _serve_command(public_key: str) -> None:
    peer, port = listen(public_key, "*")
    print(LISTENING, port, f"FUNKER_SETS_SECRETS={os.getenv('FUNKER_SETS_SECRETS')}", flush=True)
    if not peer.poll(int(2 * PEER_TIMEOUT_S * 1000)):
        return
    inner, outer = socket.socketpair()

    def forward() -> None:
        with outer, outer.dup() as sink:
            tunnel(peer, outer.fileno(), sink.fileno())

    forwarder = in_thread(forward)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        _serve(Channel(iter(lambda: inner.recv(4 * CHUNK_BYTES), b""), inner.sendall))
    finally:
        inner.shutdown(socket.SHUT_WR)
        forwarder.join()
        # An exit would close the command's input just before the container's end kills it.
        with contextlib.suppress(OSError):
            os.kill(-1, signal.SIGKILL)


if __name__ == "__main__":
    match sys.argv[1:3]:
        case ["runner", key] if os.getppid() == 1:  # only below a container's init process
            _serve_command(key)
        case ["bridge", endpoint]:
            tunnel(connect(os.environ[KEY_VARIABLE], endpoint), 0, 1)
