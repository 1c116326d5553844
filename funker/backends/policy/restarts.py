"""Rolling restarts of functions whose version doesn't change: on request, or for a secret or key.

Such a change creates no version, so it can't be rolled back later. Each function must therefore
pass a preflight first, in which a replica loads its handler and then stays up for
`PREFLIGHT_STABLE_S`. A web app must pass the URL check, too.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import NamedTuple, Protocol

from funker.backends.errors import BackendError, Removed, Unverified
from funker.backends.operations.locks import enter_phase
from funker.backends.policy.url_check import CheckedBackend, UrlCheck, url_check_of, was_turned_off
from funker.progress_log import report_progress, report_warning
from funker.spec import FunctionSpec
from funker.spec.canary import is_canary

#: How long a preflight replica must stay up after it is ready.
PREFLIGHT_STABLE_S = 8.0
#: Maximum number of concurrent preflights. More would compete for the CPU.
_MAX_PARALLEL_PREFLIGHTS = 4
#: How long a forced change of a secret waits for the replicas with the old value to exit.
_OLD_VALUE_TIMEOUT_S = 30.0
_POLL_INTERVAL_S = 0.2


class OldValueUser(NamedTuple):
    """A function with replicas that have started before a secret got its new value."""

    name: str
    #: Whether waiting is pointless, for example because its new replicas fail.
    is_stuck: bool


class Restart(Protocol):
    """Replaces the replicas of one function. Every method may raise `BackendError`."""

    @property
    def name(self) -> str:
        """The function's name."""

    @property
    def is_verified(self) -> bool:
        """Whether the change has passed a preflight."""

    def verify(self, *, stable_s: float, url_check: UrlCheck | None = None) -> None:
        """Run a preflight, if there is capacity for one. It gets no calls and changes nothing."""

    def write(self) -> None:
        """Have the backend start the new replicas."""

    def wait(self) -> None:
        """Wait until the new replicas are serving."""

    def restore(self) -> None:
        """Undo `write`. Raises `Overtaken` if the function has changed since."""


class _UrlCheckedRestart:
    """Adds the URL check to a `Restart`. Without a preflight, the check follows the change."""

    def __init__(self, restart: Restart, spec: FunctionSpec, url_check: UrlCheck) -> None:
        self._restart = restart
        self._url_check = url_check
        self._is_asleep = not spec.replicas
        self.name = restart.name

    @property
    def is_verified(self) -> bool:
        return self._restart.is_verified

    def verify(self, *, stable_s: float, url_check: UrlCheck | None = None) -> None:
        self._restart.verify(stable_s=stable_s, url_check=url_check or self._url_check)

    def write(self) -> None:
        self._restart.write()

    def wait(self) -> None:
        self._restart.wait()
        self._url_check.judge_replicas(self.name, may_sleep=self._is_asleep)
        for warning in self._url_check.warnings:
            report_warning(warning)

    def restore(self) -> None:
        self._restart.restore()


def with_url_checks(restarts: Sequence[Restart], backend: CheckedBackend | None) -> list[Restart]:
    """Add the URL check to the restart of each app whose deploys have it. None turns that off."""
    if backend is None or not restarts:
        return [*restarts]
    deployed = backend.deployed()

    def checked(restart: Restart) -> Restart:
        spec = deployed.get(restart.name)
        # A canary has no URL of its own. The reconciler judges it by its visitors' statuses.
        if spec is None or is_canary(spec.labels) or was_turned_off(spec):
            return restart
        url_check = url_check_of(backend, spec, [*deployed.values()], is_restart=True)
        return _UrlCheckedRestart(restart, spec, url_check) if url_check else restart

    return [*map(checked, restarts)]


def verify_all(restarts: Sequence[Restart]) -> None:
    """Run the preflights of all functions. Raises the error of the first one that fails."""
    executor = ThreadPoolExecutor(_MAX_PARALLEL_PREFLIGHTS, thread_name_prefix="funker-preflight")
    try:
        for future in [
            executor.submit(copy_context().run, _verify, restart) for restart in restarts
        ]:
            future.result()
    except KeyboardInterrupt:
        report_progress("waiting for the running preflights to finish")
        raise
    finally:
        executor.shutdown(cancel_futures=True)


def apply_all(
    restarts: Sequence[Restart], *, wait: bool = True, undo: Callable[[], None] | None = None
) -> None:
    """Restart all functions. On failure, revert all of them and re-raise the error.

    `undo` runs before the revert, to restore whatever the replicas read at startup.
    """
    written: list[Restart] = []
    try:
        for restart in restarts:
            with contextlib.suppress(Removed):
                enter_phase(restart.name, "writing")
                restart.write()
                written.append(restart)
                enter_phase(restart.name, "starting")
        for restart in written if wait else ():
            _wait(restart)
    except BaseException:
        try:
            if undo:
                undo()
        finally:
            for restart in reversed(written):
                _restore(restart)
        raise


def restart_one(
    restart: Restart, only_if: Callable[[], bool] | None, url_backend: CheckedBackend | None
) -> bool:
    """Replace a function's replicas after a preflight, unless `only_if` is false by then.

    Return whether they were replaced. `url_backend` is the backend for the URL check, if any.
    """
    [restart] = with_url_checks([restart], url_backend)
    try:
        verify_all([restart])
    except BackendError as error:
        error.add_hint(f"The replicas of {restart.name} weren't replaced.")
        raise
    if only_if is not None and not only_if():
        return False
    report_progress(f"{restart.name}: replacing its replicas")
    apply_all([restart])
    return True


def warn_of_failed_starts(restarts: Sequence[Restart], secret: str) -> None:
    """Wait for the new replicas of a forced change, and name each function in which they fail."""
    for restart in restarts:
        try:
            restart.wait()
        except Removed:
            pass
        except BackendError as error:
            report_warning(
                f"{restart.name} hasn't started with the new value of {secret}, and may be down: "
                f"{error.message}. See `funker logs {restart.name}`"
            )


def wait_for_old_value(find_users: Callable[[], Iterable[OldValueUser]]) -> tuple[str, ...]:
    """Wait for the replicas with a secret's old value to exit. Return the functions with any left.

    Reverts nothing, because the old value may have leaked.
    """
    deadline = time.monotonic() + _OLD_VALUE_TIMEOUT_S
    reported: tuple[str, ...] = ()
    while True:
        users = sorted(find_users())
        names = tuple(user.name for user in users)
        if all(user.is_stuck for user in users) or time.monotonic() > deadline:
            return names
        if names != reported:
            reported = names
            report_progress(f"waiting for the replicas with the old value: {', '.join(names)}")
        time.sleep(_POLL_INTERVAL_S)


@contextlib.contextmanager
def with_old_value_hint(secret: str, *, is_forced: bool = False) -> Iterator[None]:
    """Add a hint that the secret wasn't replaced to any `BackendError`."""
    try:
        yield
    except BackendError as error:
        error.add_hint(f"The secret {secret} keeps its old value.")
        if not is_forced:
            error.add_hint("`--force` replaces it without a preflight.")
        raise


def _verify(restart: Restart) -> None:
    enter_phase(restart.name, "preflight")
    restart.verify(stable_s=PREFLIGHT_STABLE_S)


def _wait(restart: Restart) -> None:
    try:
        restart.wait()
    except Removed:
        pass
    except Unverified:
        if not restart.is_verified:
            raise


def _restore(restart: Restart) -> None:
    try:
        enter_phase(restart.name, "restoring")
        restart.restore()
    except BackendError as error:  # the other functions must still be reverted
        report_progress(f"{restart.name} can't be restored: {error.message}")
