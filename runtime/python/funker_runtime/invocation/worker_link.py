"""The messages between the main process and its workers, each a line of JSON.

A small body follows the JSON inline. A large body is passed as the descriptor of an anonymous file,
and a streamed body as the descriptor of a socket.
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
from funker_runtime.codec.results import EncodedResult, check

#: Maximum size of a message. A SEQPACKET message must fit the socket buffer (about 200 KiB).
MAX_MESSAGE_BYTES = 96 * 1024
#: Maximum size of an inline body. Passing a file costs eight system calls, or 65 µs each way, which
#: is cheaper only for larger bodies.
MAX_INLINE_BYTES = 16 * 1024


def send(
    link: socket.socket, message: dict[str, Any], body: bytes | socket.socket | None = None
) -> None:
    """Send a message with a body, or with the socket of a streamed body, which is then closed.

    Raises `OSError` if the peer is gone.
    """
    data = fast_json.dumps(message)
    if body is None:
        link.send(data)
    elif isinstance(body, socket.socket):
        socket.send_fds(link, [data], [body.fileno()])
        body.close()
    elif len(body) <= MAX_INLINE_BYTES:
        link.sendmsg([data, b"\n", body])  # compact JSON contains no newline
    else:
        fd = linux.anonymous_file(body)
        try:
            socket.send_fds(link, [data], [fd])
        finally:
            os.close(fd)


def receive(
    link: socket.socket, *, flags: int = 0, limit: int | None = None
) -> tuple[dict[str, Any], bytes | None] | None:
    """Return the next message and its body, truncated to `limit` bytes. None if the peer is gone.

    Raises `BlockingIOError` with MSG_DONTWAIT, and `ValueError` for invalid JSON.
    """
    try:
        data, fds = linux.receive(link, MAX_MESSAGE_BYTES, fds=1, flags=flags)
    except ConnectionResetError:
        return None
    if not data:
        return None
    head, separator, inline_body = data.partition(b"\n")
    message = fast_json.loads(head)
    if type(message) is dict and "begun" in message:
        return {**message, "socket": fds[0] if fds else None}, None
    if not fds:
        return message, inline_body if separator else None
    if type(message) is dict and type(call := message.get("call")) is dict and call.get("upload"):
        call["source"] = fds[0]
        return message, b""
    return message, linux.read_file(fds[0], limit)


def send_outcome(link: socket.socket, outcome: dict[str, Any], body: bytes | None = None) -> None:
    """Send a call's outcome, or an error if no descriptor is available to pass its body."""
    try:
        send(link, outcome, body)
    except OSError as error:
        if body is None:
            raise
        fields = {key: value for key, value in outcome.items() if key != "answer"}
        send(link, {**fields, "error": error_report.describe(error)})


def require_body(body: bytes | None) -> bytes:
    """Return the body. Raises `OSError` if no descriptor was available to receive it."""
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
        header["job_attempt"] = call.failed_runs + call.attempt
        header["is_first_run"] = call.attempt == 1 and not call.resumed
        header["scheduled_at"] = call.scheduled_at
    elif call.source == "mcp":
        header["is_tool"] = True
    if call.caller:
        header["caller"] = call.caller
    if call.http is not None:
        header["http"] = call.http
    if call.stream:
        header["stream"] = True
        header["typed_items"] = call.typed_items
    if call.upload:
        header["upload"] = True
    if call.visit:
        header["visit"] = True
    return header


def result_message(result: EncodedResult, max_body: int) -> tuple[dict[str, Any], bytes | None]:
    """Return the message for a result, and its body unless that is too large.

    Raises `ValueError` for an invalid status or header.
    """
    head, body = result
    check(head)
    if len(body) > max_body:
        return {"oversized": len(body)}, None
    return {"answer": head}, body
