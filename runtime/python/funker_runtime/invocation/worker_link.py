"""The messages between the front and the workers: lines of JSON.

A small body follows the message. A large body crosses as the descriptor of an anonymous file, and a
streamed body as the descriptor of a socket.
"""

from __future__ import annotations

import errno
import os
import socket
from typing import Any

from funker.protocol.messages import Call
from funker.util import fast_json
from funker_runtime import linux
from funker_runtime.codec import error_report
from funker_runtime.codec.results import Answer, check

#: Bytes of one message; SEQPACKET messages must fit a socket buffer (about 200 KiB).
MAX_CONTROL = 96 * 1024
#: Bytes of a body to send with the message. A file costs eight system calls, 65 µs each way, and is
#: cheaper for larger bodies.
MAX_INLINE = 16 * 1024


def send(
    link: socket.socket, message: dict[str, Any], body: bytes | socket.socket | None = None
) -> None:
    """Send a message with a body, or with the socket of a streamed body, which is then closed.

    Raises `OSError` if the other side is gone.
    """
    data = fast_json.dumps(message)
    if body is None:
        link.send(data)
    elif isinstance(body, socket.socket):
        socket.send_fds(link, [data], [body.fileno()])
        body.close()
    elif len(body) <= MAX_INLINE:
        link.sendmsg([data, b"\n", body])  # JSON on one line has no line break
    else:
        fd = linux.anonymous_file(body)
        try:
            socket.send_fds(link, [data], [fd])
        finally:
            os.close(fd)


def receive(
    link: socket.socket, *, flags: int = 0, limit: int | None = None
) -> tuple[dict[str, Any], bytes | None] | None:
    """Return the next message and body, cut at `limit` bytes; None if the other side is gone.

    Raises `BlockingIOError` with MSG_DONTWAIT, and `ValueError` for invalid JSON.
    """
    try:
        data, fds = linux.receive(link, MAX_CONTROL, fds=1, flags=flags)
    except ConnectionResetError:
        return None
    if not data:
        return None
    head, inline, rest = data.partition(b"\n")
    message = fast_json.loads(head)
    if type(message) is dict and "begun" in message:
        return {**message, "socket": fds[0] if fds else None}, None
    if not fds:
        return message, rest if inline else None
    if type(message) is dict and type(call := message.get("call")) is dict and call.get("upload"):
        call["source"] = fds[0]
        return message, b""
    return message, linux.read_file(fds[0], limit)


def send_outcome(link: socket.socket, outcome: dict[str, Any], answer: bytes | None = None) -> None:
    """Send a call's outcome, or an error if no descriptor is left for the answer."""
    try:
        send(link, outcome, answer)
    except OSError as error:
        if answer is None:
            raise
        others = {key: value for key, value in outcome.items() if key != "answer"}
        send(link, {**others, "error": error_report.describe(error)})


def require_body(body: bytes | None) -> bytes:
    """Raise `OSError` if no descriptor was left to receive a body by."""
    if body is None:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
    return body


def call_header(call: Call) -> dict[str, Any]:
    header: dict[str, Any] = {
        "id": call.id,
        "function": call.function,
        "content_type": call.content_type,
        "timeout_ms": call.timeout_ms,
        "deadline_ms": call.deadline_ms,
        "attempt": call.attempt,
        "traceparent": call.traceparent,
    }
    if ":" in call.source:
        header["job"] = call.source.partition(":")[2]
    if call.caller:
        header["caller"] = call.caller
    if call.http is not None:
        header["http"] = call.http
    if call.stream:
        header["stream"] = True
    if call.upload:
        header["upload"] = True
    if call.visit:
        header["visit"] = True
    return header


def answer_message(answer: Answer, max_body: int) -> tuple[dict[str, Any], bytes | None]:
    """Return the message for an answer, and the body unless it is too large.

    Raises `ValueError` for an invalid status or header.
    """
    head, body = answer
    check(head)
    if len(body) > max_body:
        return {"oversized": len(body)}, None
    return {"answer": head}, body
