"""The child process of one replay. It reports to the supervisor over a `worker_link`."""

from __future__ import annotations

import http.client
import json
import os
import socket
from base64 import b64decode
from collections.abc import Mapping
from typing import Any, NoReturn

from funker.client import call_encoding
from funker.client.builtin_request import BuiltinRequest
from funker.protocol.key_permissions import JOBS
from funker_runtime.handlers import loader
from funker_runtime.invocation import worker_link
from funker_runtime.invocation.handler import Handler
from funker_runtime.isolation import worker
from funker_runtime.settings import Settings
from funker_runtime.workflow import run as workflow_run


def replay(
    id: str, job: Mapping[str, Any], settings: Settings, link: socket.socket, port: int
) -> None:
    """Load the handler and call it. The supervisor listens on the loopback `port`."""
    _disconnect(link, port)
    # As in a fresh process, a suspension exits without running the handler's `finally` blocks.
    settings = settings._replace(isolation="container")
    handler = worker.load(link, _load, settings)
    worker_link.send(link, {"loaded": True})
    call = {
        "id": os.urandom(16).hex(),
        "function": os.environ["FUNKER_FUNCTION"],
        "content_type": job["content_type"],
        "job": id,
        "scheduled_at": job.get("scheduled_at"),
        "caller": job["caller"],
    }
    if job["http"]:
        call["http"] = json.loads(job["http"])
    body = b64decode(job["body"])
    worker.run_call(link, handler, {"call": call}, body, max_body=settings.max_body)


def _load(settings: Settings) -> Handler:
    if program := os.environ.get("FUNKER_JAVASCRIPT"):
        from funker_runtime.handlers.javascript_handler import JavaScript

        return JavaScript(program, settings.handler)
    return loader.load(settings.handler)


def _disconnect(link: socket.socket, port: int) -> None:
    """Let only the supervisor get the requests of this process and its children."""

    def refuse(function: str) -> NoReturn:
        # The handler could catch an exception, and go on with code that the job has never run.
        worker_link.send(link, {"blocked": function})
        os._exit(0)

    def send_request(request: BuiltinRequest[Any], **_: float) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", port)
        connection.request("POST", f"/function/{JOBS}", json.dumps(request).encode())
        with connection.getresponse() as response:
            return json.load(response)

    call_encoding.before_request = refuse
    workflow_run.send_request = send_request
    os.environ.update(
        FUNKER_URL=f"http://127.0.0.1:{port}",
        FUNKER_TOKEN="replay-check",  # noqa: S106 - not a credential
        FUNKER_INTERNET="False",  # makes `funker.call` fail in subprocesses
    )
