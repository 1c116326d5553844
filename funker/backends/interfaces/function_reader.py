"""The backend interface for code that lists functions or looks one up."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol

from funker.backends.models import (
    DeployedFunction,
    LogLine,
)
from funker.spec import FunctionSpec


class FunctionReader(Protocol):
    """Reads functions and adopted services, and their logs."""

    def deployed(self) -> dict[str, FunctionSpec]:
        """Return the spec of each deployed function, excluding those from stack files."""

    def deployed_spec(self, name: str) -> FunctionSpec | None:
        """Like `deployed().get(name)`, but reads only that function."""

    def functions(self) -> list[DeployedFunction]:
        """Return all functions, including those from stack files, sorted by name."""

    def adopted(self) -> list[DeployedFunction]:
        """Return the adopted services, sorted by name. Only a swarm has any."""

    def find(self, name: str) -> DeployedFunction:
        """Return the function with this full name, or with this unambiguous short name.

        Raises `FunctionNotFound`, which suggests a name, or `AmbiguousFunction`. The other methods
        that take a `name` resolve it in the same way. All but `inspect` and `logs` raise
        `NotAFunction` for an adopted service.
        """

    def inspect(self, name: str) -> dict[str, object]:
        """Return all details of a function or an adopted service as JSON-serializable values."""

    def logs(
        self,
        name: str,
        *,
        follow: bool = False,
        tail: int | None = None,
        since: float | None = None,
    ) -> Iterator[LogLine]:
        """Yield a function's output: the last `tail` lines, or all lines since a Unix time.

        With `follow`, keep yielding new lines.
        """
