"""The temporary functions of one command, and the backend on which they run."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from funker.cli import output
from funker.cli.foreground.function import Foreground
from funker.cli.session import NO_GATEWAY, ForegroundBackend, HttpAddress, Session
from funker.deploy.parallel import parallel_map

if TYPE_CHECKING:
    from funker.spec import FunctionSpec


class FunctionGroup:
    """Keeps track of a command's functions, so that all of them are removed when it exits."""

    def __init__(self, target: ForegroundBackend) -> None:
        self.target = target
        self.functions: dict[str, Foreground] = {}

    def others(self) -> dict[str, FunctionSpec]:
        """Return the deployed functions that aren't this command's."""
        from funker.spec.environments import temporary_owner

        return {
            name: spec
            for name, spec in self.target.backend.deployed().items()
            if temporary_owner(spec.labels) != self.target.owner
        }

    def add(self, name: str) -> Foreground:
        """Return the function with this name, which needn't be deployed yet."""
        if name not in self.functions:
            self.functions[name] = Foreground(self.target, name)
        return self.functions[name]

    def remove(self, names: Sequence[str]) -> None:
        """Remove the functions, after their in-flight calls have finished."""
        functions = [self.functions[name] for name in names]
        try:
            for _, error in parallel_map(functions, Foreground.remove):
                if error is not None:
                    raise error
        finally:
            for function in functions:
                function.flush_logs()
        for name in names:
            del self.functions[name]


@contextlib.contextmanager
def temporary_functions(
    session: Session, *, join: bool, http: HttpAddress = NO_GATEWAY
) -> Iterator[FunctionGroup]:
    """Yield an empty group, and remove its functions on exit.

    With `join`, a running local controller is reused. `http` applies to a temporary controller.
    """
    from funker.progress_log import progress_handler

    with contextlib.ExitStack() as stack:
        with progress_handler(output.note, warn=output.warn):
            target = stack.enter_context(session.foreground_backend(join=join, http=http))
        group = FunctionGroup(target)
        try:
            yield group
        finally:
            try:
                group.remove([*group.functions])
            except KeyboardInterrupt:  # the second Ctrl-C
                if target.kill is not None:
                    target.kill()
                raise
