"""Deploys a temporary function, follows its calls and its log, and removes it."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from funker.cli import call_history, output
from funker.cli.foreground.debugging import own_paths_in_errors, with_own_paths
from funker.cli.session import ForegroundBackend
from funker.project.error_hints import left_out_hint, variable_hint
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunctionNotFound, FunkerError, RouterUnavailable
from funker.protocol.status import FunctionStatus, RouterStatus

if TYPE_CHECKING:
    from funker.backends.models import Deployment, LogLine
    from funker.images.source.reader import Source
    from funker.project.reader import DesiredFunction
    from funker.spec import FunctionSpec

#: Seconds between attempts to reconnect to the router.
_RETRY_DELAY_S = 0.1
#: Maximum number of call records per query.
_MAX_RECORDS_PER_QUERY = 50
#: Seconds for which the router may be unreachable before the command fails.
_ROUTER_TIMEOUT_S = 10.0
#: Maximum seconds to wait for old replicas to stop taking calls after the new ones have started.
_DRAIN_TIMEOUT_S = 10.0
#: Maximum seconds to wait for the last log lines of a removed function.
_LOG_FLUSH_TIMEOUT_S = 2.0
#: Seconds that a removal may take before the command reports that replicas are still draining.
_DRAIN_NOTICE_DELAY_S = 1.0
_DRAIN_NOTICE = "{name}: waiting for its replicas to finish. Press Ctrl-C again to {action}"


class Foreground:
    """A function that is removed when the command exits. Call `deploy` after each change.

    It only ever replaces or removes a version that this command has deployed.
    """

    def __init__(self, target: ForegroundBackend, name: str) -> None:
        self.name = name
        self.backend = target.backend
        self._target = target
        self._earlier_call_ids = self._recorded_call_ids()
        self._log_follower: _LogFollower | None = None
        self._source: Source | None = None
        self._shown_warnings: set[str] = set()
        #: Whether a deploy, which may run in another thread than the removal, may write.
        self._is_deploying = False
        #: Whether a deploy has replaced the function, whose calls and log are then not shown.
        self._is_replaced = False
        #: Whether `remove` has finished, which ends `calls`.
        self._is_removed = False
        #: Whether any version has started successfully.
        self.is_serving = False
        #: Whether `remove` has been called. From then on, connection errors are expected.
        self.is_stopping = False

    def deploy(
        self, desired: DesiredFunction, source: Source | None, *, show: Callable[[LogLine], None]
    ) -> None:
        """Deploy the source, or the config's image if it is None, and pass log lines to `show`.

        The checks and warnings are those of `funker deploy`. Raises like `Deployer.deploy`, or
        `NameTaken`. The previous version keeps running.
        """
        old_replicas = next(self._idle_replicas(), set()) if self.is_serving else set()
        with own_paths_in_errors(source):
            deployment = self._roll_out(desired, source)
        self._source = source
        if deployment.restarted:
            self._wait_for_drain(old_replicas)
        self.is_serving = True
        for warning in deployment.warnings:
            self._warn_once(warning)
        if self._log_follower is None or not self._log_follower.is_alive():
            lines = self.backend.logs(self.name, follow=True)
            self._log_follower = _LogFollower(
                itertools.takewhile(lambda _: not self._is_replaced, lines),
                lambda line: self._show(line, show),
            )
            self._log_follower.start()

    def _show(self, line: LogLine, show: Callable[[LogLine], None]) -> None:
        show(replace(line, text=with_own_paths(line.text, self._source)))
        if self._source:
            location = self._source.location
            if hint := variable_hint(line.text, location) or left_out_hint(line.text, [location]):
                self._warn_once(hint)

    def _roll_out(self, desired: DesiredFunction, source: Source | None) -> Deployment:
        from funker.backends.errors import DeployFailed, NameTaken
        from funker.backends.policy.deployment import retry_hint
        from funker.cli.foreground.settings import as_temporary
        from funker.deploy.deployer import Deployer
        from funker.deploy.request import DeployRequest

        desired = as_temporary(
            desired,
            owner=self._target.owner,
            is_local=self._target.is_on_this_machine,
            warn=self._warn_once,
        )
        for secret in desired.config.secrets:
            if ("secret", secret.source) not in desired.contents:
                self._target.provide_secret(secret.source)
        request = DeployRequest(is_named=True, precondition=self._require_running)
        deployer = Deployer(self.backend, request)
        if (deployed := deployer.before.get(self.name)) and not self._owns(deployed):
            raise NameTaken(
                f"a function {self.name} already exists",
                hint="Choose another name with -n, or for a project an environment with a "
                f"`suffix`. Or remove the function: funker rm {self.name}",
            )
        try:
            return deployer.deploy(desired, source)
        except DeployFailed as error:  # no retry hint: the function is removed on exit
            error.hint = error.hint.removesuffix(retry_hint(self.name)).rstrip()
            raise
        finally:
            self._is_deploying = False

    def _require_running(self, name: str) -> None:
        """Keep a deploy in another thread from creating the function after its removal."""
        self._is_deploying = True
        if self.is_stopping:
            raise FunctionNotFound(f"{name} was removed")

    def _owns(self, spec: FunctionSpec) -> bool:
        from funker.spec.environments import temporary_owner

        return temporary_owner(spec.labels) == self._target.owner

    def _warn_once(self, warning: str) -> None:
        if warning not in self._shown_warnings:
            self._shown_warnings.add(warning)
            output.warn(warning)

    def require_controller(self) -> None:
        """Raise `NoController` if there is no controller to record calls."""
        with self.backend.controller():
            pass

    def calls(self) -> Iterator[CallRecord]:
        """Yield the record of each call as it finishes, until the function is removed.

        Skips calls to earlier functions of the same name. Raises `NoController` without retrying.
        """
        seen = self._earlier_call_ids
        unreachable_since: float | None = None
        while True:
            with self.backend.controller() as controller:
                try:
                    for reply in controller.watch(
                        "calls", function=self.name, limit=_MAX_RECORDS_PER_QUERY
                    ):
                        if self._is_removed:
                            return
                        records = [CallRecord.from_json(record) for record in reply]
                        yield from (record for record in reversed(records) if record.id not in seen)
                        seen = {record.id for record in records}
                        unreachable_since = None
                except RouterUnavailable:  # the router may be restarting
                    unreachable_since = unreachable_since or time.monotonic()
                    if time.monotonic() - unreachable_since > _ROUTER_TIMEOUT_S:
                        raise
            time.sleep(_RETRY_DELAY_S)

    def _wait_for_drain(self, old_replicas: set[str]) -> None:
        """Wait until the old replicas stop taking calls, so the next call reaches the new version.

        Swarm starts the new replicas before it stops the old ones.
        """
        deadline = time.monotonic() + _DRAIN_TIMEOUT_S
        for idle in self._idle_replicas():
            if not old_replicas & idle or time.monotonic() > deadline:
                return

    def _idle_replicas(self) -> Iterator[set[str]]:
        """Yield the names of the idle replicas after each change, and at least once a second."""
        from funker.backends.errors import NoController

        with (
            contextlib.suppress(NoController, RouterUnavailable),
            self.backend.controller() as controller,
        ):
            for reply in controller.watch("status", function=self.name, wait_s=1.0):
                functions = RouterStatus.from_json(reply).functions
                replicas = functions.get(self.name, FunctionStatus()).replicas
                yield {replica.replica for replica in replicas if replica.state == "free"}

    def _recorded_call_ids(self) -> set[str]:
        """Return the ids of the calls that are already recorded under this function name."""
        from funker.backends.errors import NoController

        try:
            with self.backend.controller() as controller:
                records = controller.query("calls", function=self.name)
        except NoController, RouterUnavailable:
            return set()
        return {record["id"] for record in records}

    def remove(self) -> None:
        """Remove the function after its in-flight calls, unless a deploy has replaced it."""
        self.is_stopping = True
        action = "kill them" if self._target.kill else "stop waiting"
        notice = _DRAIN_NOTICE.format(name=self.name, action=action)
        notice_timer = threading.Timer(_DRAIN_NOTICE_DELAY_S, output.note, [notice])
        notice_timer.daemon = True
        notice_timer.start()
        try:
            if self._is_deploying:
                with self.backend.operations.lock("removal", self.name):  # cancels the deploy
                    pass
            deployed = self.backend.deployed_spec(self.name)
            self._is_replaced = deployed is not None and not self._owns(deployed)
            if deployed is not None and not self._is_replaced:
                with contextlib.suppress(FunctionNotFound):
                    self.backend.remove(self.name)
        finally:
            self._is_removed = True
            notice_timer.cancel()

    def flush_logs(self) -> None:
        """Wait for the last lines of the log."""
        if self._log_follower is not None and not self._is_replaced:
            self._log_follower.join(_LOG_FLUSH_TIMEOUT_S)


class _LogFollower(threading.Thread):
    """A thread that follows a function's log, with its secrets masked, until it is removed."""

    def __init__(self, lines: Iterator[LogLine], show: Callable[[LogLine], None]) -> None:
        super().__init__(name="output", daemon=True)
        self._lines = lines
        self._show = show

    def run(self) -> None:
        try:
            for line in self._lines:
                self._show(replace(line, text=line.quotable))
        except output.ReaderGone:
            return  # stdout was closed, but the function keeps serving
        except FunkerError as error:
            output.warn(f"the log ends here: {error.message}")


def show_call(record: CallRecord) -> None:
    """Print the outcome of a call on stderr."""
    for line in call_history.describe_call(record, now=time.time()):
        output.note(line)
