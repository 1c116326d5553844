"""The backend interface for code that calls functions or queries the router."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Any, Protocol

from funker.backends.errors import BackendError
from funker.client.transport import base as transport
from funker.protocol.messages import Pong


class Transport(transport.Transport, Protocol):
    """A connection to replicas. Thread-safe."""

    def ping(self, function: str) -> Pong:
        """Return the state of the function's replicas."""

    def close(self) -> None:
        """Abandon in-flight calls and close the connection. Idempotent."""


class Controller(transport.Transport, Protocol):
    """A connection to the router, for calls and queries (`QUERY`, internals/protocol.md)."""

    def query(self, what: str, *, function: str = "", id: str = "", limit: int = 0) -> Any:
        """Return the JSON value of the reply. `what` is `status`, `calls`, `call` or `key`.

        Raises `RouterUnavailable`, or `NoController` if no controller is up.
        """

    def watch(
        self, what: str, *, function: str = "", limit: int = 0, wait_s: float = ...
    ) -> Iterator[Any]:
        """Yield the reply to `query` now, and again after each change (long poll)."""


class Connector(Protocol):
    """Opens connections to functions and the router, and reports whether the controller is up."""

    def transport(self, name: str | None = None) -> AbstractContextManager[Transport]:
        """Open a connection for calls to a function, or to all functions.

        If the controller is up, calls go through its router.
        """

    def controller(self) -> AbstractContextManager[Controller]:
        """Open a connection to the router. Raises `NoController`."""

    def has_controller(self) -> bool:
        """Return whether a controller has been started, even if it isn't responding."""

    def has_job_store(self) -> bool:
        """Return whether a job store exists. It outlives the controller and all functions."""

    def jobs_problem(self) -> BackendError | None:
        """Return why jobs aren't running although the controller is up, or None if they are."""
