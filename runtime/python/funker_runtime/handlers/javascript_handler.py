"""Runs a JavaScript handler in a Node.js subprocess.

    worker ── node worker.mjs

The worker starts Node.js ahead of the call. Messages pass over a stream socket, one at a time, each
as a line of JSON followed by `size` bytes of body.

    {"load": name}                          → {"loaded": true, lambda} | {"failed": description}
    {"call": {directory, given, request}} + body → {"answer": {content_type, http}} + body
                                                 | {"error": description}
                                                 | {"part": {content_type, http, items}} + body
    {"more": whether to continue}                → the next chunk, or {"ended": true}
                                                 | "error", or the "answer" of a suspended job

During a call, Node.js may also send {"mask": a step's failure} at any time, and gets {"masked"}.

"answer" carries a complete result, and "part" one chunk of a streamed result. `lambda` has the
options of a Lambda handler (see `javascript_lambda`), and is missing for other handlers.

`given` describes how to turn the body into the handler's argument. It is {json, files, form}, or
{refused} with the reason why the body is invalid. `json` is true for a JSON body, null if the raw
body is the argument, and otherwise the argument as JSON text. `files` locates a form's files in the
argument and in the body. `form` selects the handlers that get the raw form: "multipart" for those
that take a request, "flags" for all. `isRequest` is true if the call came over HTTP.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import socket
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from funker.protocol.messages import media_type
from funker.util import fast_json
from funker_runtime.codec import forms
from funker_runtime.codec.arguments import FORM, MULTIPART, decode_arguments
from funker_runtime.codec.errors import ForeignError
from funker_runtime.codec.json_body import is_json
from funker_runtime.codec.parameters import Parameters
from funker_runtime.codec.results import EncodedResult
from funker_runtime.handlers.child_process import SubprocessHandler
from funker_runtime.handlers.command import executable
from funker_runtime.sdk.http import Headers, request_of
from funker_runtime.settings import call_timeout_ms

if TYPE_CHECKING:
    from funker_runtime.handlers.javascript_lambda import JavaScriptLambda

SCRIPT = os.path.join(os.path.dirname(os.path.dirname(__file__)), "node", "worker.mjs")  # noqa: PTH118, PTH120

#: A JavaScript function's signature is unknown, and its numbers are doubles.
_JAVASCRIPT_PARAMETERS = Parameters(None)
_JAVASCRIPT_PARAMETERS.max_safe_integer = 2**53 - 1


class JavaScript(SubprocessHandler):
    """The handler `name` (`module:export`) in this directory, run by the executable `program`.

    Raises `HandlerError` for a missing program.
    """

    def __init__(self, program: str, name: str) -> None:
        self._program = executable(program)
        self._name = name
        self._directory = os.getcwd()  # noqa: PTH109 - pathlib costs 5 ms of the start
        self._is_loaded = False
        self._lambda: JavaScriptLambda | None = None

    def start(self) -> None:
        self._link, child_end = socket.socketpair()
        command = [self._program, SCRIPT, str(child_end.fileno())]
        self.launch(command, self._directory, link=child_end)
        child_end.close()
        self._reader = self._link.makefile("rb")
        atexit.register(self._shut_down)

    def load(self) -> None:
        """Raises `ForeignError` or `HandlerError` if the handler can't be loaded."""
        if self._is_loaded:
            return
        self._send({"load": self._name, "shared": self.is_async})
        message, _ = self._receive()
        if "failed" in message:
            raise ForeignError(message["failed"])
        if "lambda" in message:
            from funker_runtime.handlers.javascript_lambda import JavaScriptLambda

            self._lambda = JavaScriptLambda(self._name, message["lambda"])
        self._is_loaded = True

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        """Raises `ForeignError` for the handler's error."""
        if self._lambda is None:
            return self._call(call, body)
        if (translated := self._lambda.translate_call(call, body)) is None:
            return self._lambda.not_found()
        return self._lambda.translate_result(call, self._call(*translated))

    def _call(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        self._send({"call": self.call_message(call, body)}, body)
        message, data = self._receive()
        if "part" not in message:
            return result_or_error(message, data)
        from funker_runtime.codec.result_stream import ResultWriter

        writer = ResultWriter(call, message["part"])
        while "part" in message:
            self._send({"more": writer.write(data)})
            message, data = self._receive()
        result = writer.end()
        return result if "ended" in message else result_or_error(message, data)

    def call_message(self, call: Mapping[str, Any], body: bytes) -> dict[str, Any]:
        argument_spec: dict[str, Any] = {"json": True}
        body_type = media_type(call["content_type"])
        has_query = call.get("http") and call["http"]["query"]
        if not (body and is_json(body_type)) or has_query or "has_text_arguments" in call:
            try:
                value = decode_arguments({**call, "types": ""}, body, _JAVASCRIPT_PARAMETERS)
                argument_spec = {"json": None, "files": []}
                if body_type == MULTIPART and isinstance(value, dict):
                    argument_spec = {"files": _extract_files(value), "form": "multipart"}
                elif value is body and body_type == FORM:
                    value = forms.flags(body) or body
                    argument_spec["form"] = "flags"
                if value is not body:
                    argument_spec["json"] = fast_json.dumps(value).decode()
            except ValueError as error:
                argument_spec = {"refused": str(error)}
        http = request_of(call)
        return {
            "directory": os.getcwd(),  # noqa: PTH109 - pathlib costs 5 ms of the start
            "given": {**argument_spec, "isRequest": bool(call.get("http"))},
            "timeoutMs": call_timeout_ms(call),
            "request": {
                **http,
                "headers": {**Headers(http["headers"])},
                "contentType": call["content_type"],
                "callId": call["id"],
                "caller": call.get("caller", ""),
                "jobId": call.get("job", ""),
                **({"job": _job_fields(call)} if "job" in call else {}),
                **({"lambda": call["lambda"]} if "lambda" in call else {}),
            },
        }

    def _send(self, message: dict[str, Any], body: bytes = b"") -> None:
        # If Node.js has died, `_receive` detects it.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self._link.sendall(fast_json.dumps({**message, "size": len(body)}) + b"\n")
            self._link.sendall(body)

    def _receive(self) -> tuple[dict[str, Any], bytes]:
        """Return the next reply and its body. Exits this worker if Node.js has exited."""
        message, body = self._read_message()
        while "mask" in message:
            self._send(mask_reply(message))
            message, body = self._read_message()
        return message, body

    def _read_message(self) -> tuple[dict[str, Any], bytes]:
        # EOF isn't enough: children of Node.js may keep the socket open after it has exited.
        fd = self._link.fileno()
        if not self._has_unread() and fd not in self.wait_for(fd):
            self.mirror_exit()
        line = self._reader.readline()
        if not line.endswith(b"\n"):
            self.mirror_exit()
        message = fast_json.loads(line)
        return message, self._reader.read(message["size"])

    def _has_unread(self) -> bool:
        """Whether a message has begun to arrive. `wait_for` doesn't see the reader's buffer."""
        self._link.setblocking(False)
        try:
            return bool(self._reader.peek())
        except ConnectionResetError:  # Node.js has exited without reading a reply
            self.mirror_exit()
        finally:
            self._link.setblocking(True)

    def _shut_down(self) -> None:
        """Shut Node.js down gracefully, so that the handler's exit hooks run."""
        with contextlib.suppress(OSError):
            self._link.shutdown(socket.SHUT_RDWR)
            os.waitpid(self._pid, 0)


def _job_fields(call: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "attempt": call.get("job_attempt", 1),
        "scheduledAt": call.get("scheduled_at"),
        "isFirstRun": call.get("is_first_run", False),
    }


def mask_reply(request: dict[str, Any]) -> dict[str, Any]:
    from funker_runtime.hidden_values import mask_step_failure  # few calls have a failed step

    return {"masked": mask_step_failure(request["mask"])}


def result_or_error(message: dict[str, Any], body: bytes) -> EncodedResult:
    """Return the result in a final message. Raises `ForeignError` if it reports an error."""
    if "error" in message:
        raise ForeignError(message["error"])
    return message["answer"], body


def _extract_files(fields: dict[str, Any]) -> list[dict[str, Any]]:
    """Remove the files from a form's fields. Return their positions in the fields and the body."""
    from funker_runtime.codec.multipart import File

    files = []
    for field, value in fields.items():
        values = value if isinstance(value, list) else [value]
        for index, file in enumerate(values):
            if isinstance(file, File):
                position = {"field": field, "index": index if values is value else None}
                span = {"start": file.start, "end": file.start + len(file)}
                files.append(
                    {**position, **span, "name": file.name, "contentType": file.content_type}
                )
                values[index] = None
        fields[field] = value if values is value else values[0]
    return files
