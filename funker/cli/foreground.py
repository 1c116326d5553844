"""Temporary functions that exist only while `funker run`, `dev` or `replay` is running."""

from __future__ import annotations

import contextlib
import secrets
import shlex
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import call_history, output
from funker.cli.examples import describe_url, example
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import FunctionOptions
from funker.cli.parallel import parallel_map
from funker.cli.session import ForegroundBackend, Session
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import FunctionNotFound, FunkerError, RouterUnavailable
from funker.protocol.status import FunctionStatus, RouterStatus

if TYPE_CHECKING:
    from funker.backends.models import Deployment, LogLine
    from funker.images.source.reader import Source
    from funker.project.reader import DesiredFunction
    from funker.spec import FunctionConfig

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
_DRAIN_NOTICE = "{name}: waiting for its replicas to finish. Press Ctrl-C again to kill them"
#: Number of random hex digits in a generated function name.
_RANDOM_SUFFIX_LENGTH = 6
#: Maximum length of a function name (Docker's limit for service names).
_MAX_NAME_LENGTH = 63

Name = Annotated[
    str | None, typer.Option("-n", "--name", metavar="NAME", help="The function's name.")
]


class Foreground:
    """A function that is removed when the command exits. Call `deploy` after each source change."""

    def __init__(self, target: ForegroundBackend, config: FunctionConfig) -> None:
        self.name = config.name
        self.backend = target.backend
        self._variables = target.variables
        self._earlier_call_ids = self._recorded_call_ids()
        self._config = config
        self._log_follower: _LogFollower | None = None
        #: Whether any version has started successfully.
        self.is_serving = False
        #: Whether `remove` has been called. From then on, connection errors are expected.
        self.is_stopping = False

    def attach_contents(self, desired: DesiredFunction, source: Source | None) -> None:
        """Store the secrets and configs that the project defines, and add them to the config."""
        from funker.project.contents import with_contents

        self._config, _ = with_contents(
            self._config, desired.contents, self.backend.store_content, source
        )

    def deploy(self, source: Source | None, *, show: Callable[[LogLine], None]) -> Deployment:
        """Deploy the source, or the config's image if it is None, and pass log lines to `show`.

        Raises `SourceError`, `BuildError` or `BackendError`. The previous version keeps running.
        """
        from funker.backends.deployment import retry_hint
        from funker.backends.errors import DeployFailed
        from funker.deploy.pipeline import deploy_function

        old_replicas = next(self._idle_replicas(), set()) if self.is_serving else set()
        with output.progress():
            try:
                # Disable automatic rollback: the running version must match the source.
                deployment = deploy_function(self._config.changed(watch=0), source, self.backend)
            except DeployFailed as error:  # no retry hint: the function is removed on exit
                error.hint = error.hint.removesuffix(retry_hint(self.name)).rstrip()
                raise
            if deployment.restarted:
                self._wait_for_drain(old_replicas)
        self.is_serving = True
        for warning in deployment.warnings:
            output.warn(warning)
        if self._log_follower is None or not self._log_follower.is_alive():
            self._log_follower = _LogFollower(self.backend.logs(self.name, follow=True), show)
            self._log_follower.start()
        return deployment

    def require_controller(self) -> None:
        """Raise `NoController` if there is no controller to record calls."""
        with self.backend.controller():
            pass

    def print_usage(self, source: Source) -> None:
        """Print how to call the function from another terminal."""
        example_call = example(self.name, source)
        env_prefix = "".join(
            f"{name}={shlex.quote(value)} " for name, value in self._variables.items()
        )
        output.note(f"{self.name} is up. Call it from another terminal:")
        output.note(f"  {env_prefix}{example_call.command}")
        context = "with the same environment" if env_prefix else "on its network"
        output.note(f"  {example_call.python}   # in Python, {context}")
        if self._config.public and self.backend.gateway():
            output.note(f"  {describe_url(self._config, self.backend)}")

    def calls(self) -> Iterator[CallRecord]:
        """Yield the record of each call as it finishes, indefinitely.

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
        except (NoController, RouterUnavailable):
            return set()
        return {record["id"] for record in records}

    def remove(self) -> None:
        """Remove the function gracefully, after its in-flight calls have finished."""
        self.is_stopping = True
        notice_timer = threading.Timer(
            _DRAIN_NOTICE_DELAY_S, output.note, [_DRAIN_NOTICE.format(name=self.name)]
        )
        notice_timer.daemon = True
        notice_timer.start()
        try:
            with contextlib.suppress(FunctionNotFound):
                self.backend.remove(self.name)
        finally:
            notice_timer.cancel()

    def flush_logs(self) -> None:
        """Wait for the last lines of the log."""
        if self._log_follower is not None:
            self._log_follower.join(_LOG_FLUSH_TIMEOUT_S)


class _LogFollower(threading.Thread):
    """A thread that follows a function's log until the function is removed."""

    def __init__(self, lines: Iterator[LogLine], show: Callable[[LogLine], None]) -> None:
        super().__init__(name="output", daemon=True)
        self._lines = lines
        self._show = show

    def run(self) -> None:
        try:
            for line in self._lines:
                self._show(line)
        except BrokenPipeError:
            return  # stdout was closed, but the function keeps serving
        except FunkerError as error:
            output.warn(f"the log ends here: {error.message}")


@contextlib.contextmanager
def temporary_functions(
    session: Session,
    configs: Sequence[FunctionConfig],
    sources: Sequence[Source | None],
    *,
    join: bool,
) -> Iterator[list[Foreground]]:
    """Yield a `Foreground` for each config, and remove the functions on exit.

    An unnamed function is named after its source. With `join`, a running local controller is
    reused. On a shared backend the names must be unused (raises `NameTaken`), and without `join` a
    default name gets a random suffix.
    """
    from funker.progress_log import progress_handler

    with contextlib.ExitStack() as stack:
        with progress_handler(output.note):
            target = stack.enter_context(session.foreground_backend(join=join))
        names = [
            _choose_name(target, config, source, join=join)
            for config, source in zip(configs, sources, strict=True)
        ]
        if not target.private:
            _require_free(target, names)
        functions = [
            Foreground(target, config.changed(name=name))
            for config, name in zip(configs, names, strict=True)
        ]
        try:
            yield functions
        finally:
            try:
                _remove(functions)
            except KeyboardInterrupt:  # the second Ctrl-C
                if target.kill is not None:
                    target.kill()
                raise
            finally:
                for function in functions:
                    function.flush_logs()


def _remove(functions: Sequence[Foreground]) -> None:
    for _, error in parallel_map(functions, Foreground.remove):
        if error is not None:
            raise error


def _choose_name(
    target: ForegroundBackend, config: FunctionConfig, source: Source | None, *, join: bool
) -> str:
    name = config.name or (source.name if source is not None else "")
    if not config.name and not target.private and not join:
        suffix = f"-{secrets.token_hex(_RANDOM_SUFFIX_LENGTH // 2)}"
        name = f"{name[: _MAX_NAME_LENGTH - len(suffix)]}{suffix}"
    return name


def _require_free(target: ForegroundBackend, names: Sequence[str]) -> None:
    from funker.backends.errors import NameOfAdoptedService, NameTaken

    for service in target.backend.adopted():
        if service.name in names:
            raise NameOfAdoptedService(service.name)
    for function in target.backend.functions():
        if function.name in names:
            raise NameTaken(
                f"a function {function.name} already exists",
                hint="Choose another name with -n, or for a project an environment with a "
                f"`suffix`. Or remove the function: funker rm {function.name}",
            )


def config(src: str, name: str | None, flags: FunctionOptions) -> FunctionConfig:
    """Return the function config for the command-line options, with one replica by default.

    Raises `UsageError`, `SpecError`.
    """
    from funker.spec import FunctionConfig

    if flags.values.get("replicas") == 0:
        raise UsageError(
            "--replicas 0: no replica would serve calls", hint="Leave it out to run one replica."
        )
    if not flags.has_autoscaling:
        flags.values.setdefault("replicas", 1)
    return FunctionConfig(source=src, name=name or "", **flags.fields())


def show_call(record: CallRecord) -> None:
    """Print the outcome of a call on stderr."""
    for line in call_history.describe_call(record, now=time.time()):
        output.note(line)
