"""Classifies the errors that users see, so that `judge` can compare them with the manual. Pure.

A symptom is one of the constants here, a code from docs/reference/errors.md, `exit N` for a command
that reports no code, or `HTTP N` for a response without a code.
"""

from __future__ import annotations

import contextlib
import errno
import http.client
import json
import re
import urllib.error

from websockets.exceptions import ConnectionClosed, InvalidMessage, InvalidStatus

from tests.faults.ledger import Operation, Outcome

#: The product reported success, but the result is wrong. No fault excuses this.
WRONG = "wrong result"
#: An HTTP connection was refused, reset, or closed too early, or its gateway was stopping.
DISCONNECTED = "broken connection"
#: An HTTP connection stayed open without data until the client's timeout.
TIMEOUT = "client timeout"
REPLICA_LOST = "replica_lost"
#: A function failed because its own call of another function ended with `replica_lost`.
CALLEE_LOST = "callee lost"
#: The router has ended a call, or a call that it made, to break a deadlock.
DEADLOCK = "deadlock"
#: A command exited with 125: the engine, the network or the controller is unavailable.
UNAVAILABLE = "exit 125"
#: A request has waited for a router in vain, and hasn't run.
NO_ROUTER = "router_unavailable"
#: The router doesn't know a new function, and says that the reconciler isn't responding.
NOT_YET_KNOWN = "function not yet known"
#: A deploy has kept the old version, because the new one couldn't be reached.
UNVERIFIED = "unverified"
#: A campaign's deploy or scaling has failed for another reason.
FAILED_CHANGE = "failed change"
#: All attempts of a job have failed.
DEAD_JOB = "dead job"
#: A simulated user has raised an exception outside of an operation. No fault excuses this.
USER_CRASHED = "user crashed"
FUNCTION_CRASHED = "function_crashed"
#: From `load.HttpClients`, which retry refused connections: an open connection broke before the
#: response, or in the middle of it.
CONNECTION_LOST, STREAM_BROKEN = "connection_lost", "stream_broken"

#: The hint of `replica_lost`. Error pages and errors in plain text have the hint, but not the code.
_LOST_HINT = "The function may have run. Retry only"
#: Only the error page for `router_unavailable` has this hint.
_NO_ROUTER_HTML = "Try again in a moment. <code>funker up</code> starts the controller."
_DEADLOCK_REASON = "deadlock, all replicas are held by waiting calls"
_GATEWAY_STOPS = "the gateway is shutting down"
_NO_RECONCILER = "the router doesn't know newly deployed functions"
_NO_PINGS = "doesn't reply to pings"
_BROKEN = (ConnectionError, ConnectionClosed, InvalidMessage, http.client.IncompleteRead)


class Failure(Exception):
    """An operation failed. `since` is the earliest Unix time at which the cause can have hit it."""

    def __init__(self, symptom: str, message: str, since: float, *, function: str = "") -> None:
        super().__init__(message)
        self.symptom, self.since, self.function = symptom, since, function


def failed_outcome(operation: Operation, error: Exception, at: float) -> Outcome:
    """Return the outcome of an operation that has raised an exception."""
    if isinstance(error, Failure):
        message, since = str(error), error.since
    else:
        message, since = f"{type(error).__name__}: {error}", 0.0
    return Outcome(key=operation.key, at=at, code=of_exception(error), message=message, since=since)


def of_exception(error: BaseException) -> str:
    """Return the symptom of an exception. Failed assertions and unknown exceptions are `WRONG`."""
    if isinstance(error, Failure):
        return error.symptom
    if isinstance(error, urllib.error.URLError) and isinstance(error.reason, OSError):
        return of_exception(error.reason)
    if isinstance(error, InvalidStatus):  # a WebSocket handshake got an HTTP error
        body = bytes(error.response.body or b"").decode(errors="replace")
        return of_response(error.response.status_code, body)
    if isinstance(error, TimeoutError):
        return TIMEOUT
    is_unreachable = isinstance(error, OSError) and error.errno == errno.EHOSTUNREACH
    return DISCONNECTED if is_unreachable or isinstance(error, _BROKEN) else WRONG


def of_response(status: int, body: str) -> str:
    """Return the symptom of a response with an unexpected status."""
    if status < 400:
        return WRONG
    if _GATEWAY_STOPS in body:
        return DISCONNECTED
    if status == 503 and _NO_ROUTER_HTML in body:
        return NO_ROUTER
    if status == 404 and _NO_RECONCILER in body:
        return NOT_YET_KNOWN
    with contextlib.suppress(ValueError, KeyError, TypeError):
        fields = json.loads(body)
        if "jsonrpc" in fields:
            return of_mcp_error(fields)
        return _of_code(fields["error"], fields["message"])
    return REPLICA_LOST if _LOST_HINT in body else f"HTTP {status}"


def of_command(exit_code: int, output: str) -> str:
    """Return the symptom of a command with an unexpected exit code."""
    if exit_code == 0:
        return WRONG
    if _NO_RECONCILER in output:
        return NOT_YET_KNOWN
    if found := re.search(r"^error: ([a-z]+_[a-z_]+): (.*)", output, re.MULTILINE):
        return _of_code(found[1], found[2])
    return UNVERIFIED if _NO_PINGS in output else f"exit {exit_code}"


def of_failed_change(message: str) -> str:
    """Return the symptom of a backend's error in a deploy or scaling."""
    return UNVERIFIED if _NO_PINGS in message else FAILED_CHANGE


def of_mcp_error(response: dict) -> str:
    """Return the code of a JSON-RPC error, or of a tool result with `isError`."""
    details = response["error"]["data"] if "error" in response else response["result"]["_meta"]
    return details["io.funker/error"]["code"]


def _of_code(code: str, message: str) -> str:
    if code in ("queue_full", "function_error") and _DEADLOCK_REASON in message:
        return DEADLOCK
    return CALLEE_LOST if code == "function_error" and "ReplicaLost" in message else code
