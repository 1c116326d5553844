"""Reads secrets and volumes inside temporary services, and outputs them as tar streams.

    secrets               writes the mounted secrets to stdout
    send HOST COMPONENT   sends the mounted volume to the receiver on HOST
    receive               writes what a sender sends to stdout

`secrets` and `receive` are started with `exec`, whose output reaches no log. Each transfer has its
own CURVE key pair in FUNKER_TRANSFER_KEY: the receiver gets the secret key, and only a sender that
has the public key can connect.

This source runs with `python3 -c` in the controller's image, which may be from any release.
So it imports nothing from Funker at run time: the source of `job_snapshot` is prepended.
"""

import contextlib
import io
import os
import shutil
import sys
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import zmq

if TYPE_CHECKING:
    from funker.backup.job_snapshot import count_jobs, job_snapshot

#: Where a sender's volume is mounted.
VOLUME = "/volume"
KEY_VARIABLE = "FUNKER_TRANSFER_KEY"
#: The pax header with the number of jobs in a job store.
JOBS_HEADER = "FUNKER.jobs"
#: The pax header of the first member with the estimated size of all members, in bytes.
SIZE_HEADER = "FUNKER.total"
_PORT = 5574
_CHUNK_BYTES = 1024 * 1024
#: How long either side waits for the other. Covers pulling the image, and copying a large store.
_TIMEOUT_MS = 900_000


def write_secrets(output: IO[bytes]) -> None:
    with tarfile.open(fileobj=output, mode="w|") as tar:
        for path in sorted(Path("/run/secrets").iterdir()):
            tar.add(path, path.name)


def write_job_store(output: IO[bytes], store: Path) -> None:
    with job_snapshot(store) as copy, tarfile.open(fileobj=output, mode="w|") as tar:
        header = tar.gettarinfo(arcname=store.name, fileobj=copy)
        header.pax_headers = {JOBS_HEADER: str(count_jobs(store)), SIZE_HEADER: str(header.size)}
        tar.addfile(header, copy)


def write_files(output: IO[bytes], root: Path) -> None:
    """Write the regular files below `root`, except unfinished uploads and Caddy's locks."""
    sizes = {}
    for directory, subdirectories, names in os.walk(root, onerror=_raise_unless_removed):
        subdirectories[:] = sorted(set(subdirectories) - {"_uploads"})
        if Path(directory) == root / "caddy" / "locks":
            continue
        for path in (Path(directory, name) for name in sorted(names)):
            with contextlib.suppress(FileNotFoundError):
                if path.is_file() and not path.is_symlink():
                    sizes[path] = path.stat().st_size
    pax_headers = {SIZE_HEADER: str(sum(sizes.values()))}
    with tarfile.open(fileobj=output, mode="w|", dereference=True) as tar:
        for path in sizes:
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                header = tar.gettarinfo(arcname=str(path.relative_to(root)), fileobj=file)
                header.pax_headers = pax_headers
                tar.addfile(header, file)
                pax_headers = {}


def _raise_unless_removed(error: OSError) -> None:
    if not isinstance(error, FileNotFoundError):
        raise error


class _Upload(io.RawIOBase):
    """Sends each write as a message, and waits for its acknowledgement."""

    def __init__(self, socket: "zmq.Socket[bytes]") -> None:
        self._socket = socket

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self.send(b"data", bytes(data))
        return len(data)

    def send(self, kind: bytes, content: bytes = b"") -> None:
        self._socket.send_multipart([kind, content])
        self._socket.recv()


def _new_context() -> "zmq.Context[zmq.Socket[bytes]]":
    context = zmq.Context()
    context.setsockopt(zmq.RCVHWM, 0)  # `funker.protocol.connection.new_context` says why
    return context


def send(host: str, component: str) -> None:
    if component == "jobs":
        upload(host, lambda output: write_job_store(output, Path(VOLUME, "jobs.db")))
    else:
        upload(host, lambda output: write_files(output, Path(VOLUME)))


def upload(host: str, write: Callable[[IO[bytes]], None]) -> None:
    """Send what `write` writes to the receiver on `host`."""
    socket = _new_context().socket(zmq.REQ)
    socket.curve_serverkey = os.environ[KEY_VARIABLE].encode()
    socket.curve_publickey, socket.curve_secretkey = zmq.curve_keypair()
    socket.rcvtimeo = _TIMEOUT_MS
    socket.linger = 0
    socket.connect(f"tcp://{host}:{_PORT}")
    channel = _Upload(socket)
    output = io.BufferedWriter(channel, _CHUNK_BYTES)
    try:
        write(output)
        output.flush()
    except Exception as error:  # noqa: BLE001 - the receiver reports it
        channel.send(b"error", str(error).encode(errors="replace"))
    else:
        channel.send(b"end")


class _Download(io.RawIOBase):
    """Reads what an `_Upload` sends. Exits with the sender's error."""

    def __init__(self, socket: "zmq.Socket[bytes]") -> None:
        self._socket = socket
        self._unread = memoryview(b"")
        self._has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (self._unread or self._has_ended):
            if not self._socket.poll(_TIMEOUT_MS):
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
def download() -> Iterator[IO[bytes]]:
    """Yield what a sender sends."""
    with _new_context() as context, context.socket(zmq.REP) as socket:
        socket.curve_server = True
        socket.curve_secretkey = os.environ[KEY_VARIABLE].encode()
        socket.linger = 1000
        socket.bind(f"tcp://*:{_PORT}")
        stream = io.BufferedReader(_Download(socket), _CHUNK_BYTES)
        yield stream
        stream.read()  # acknowledges the sender's last message


def receive(output: IO[bytes]) -> None:
    with download() as stream:
        shutil.copyfileobj(stream, output, _CHUNK_BYTES)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["secrets"]:
            write_secrets(sys.stdout.buffer)
        case ["send", host, component]:
            send(host, component)
        case ["receive"]:
            receive(sys.stdout.buffer)
