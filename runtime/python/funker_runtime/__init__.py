"""The replica runtime: a main process that owns the sockets, and workers that run the calls.

A function's image runs `python3 -m funker_runtime`, whatever the handler's language.
`funker.handle(callable)` turns any Python program into a replica.

main_loop           the main process: sockets, signals and timers
replica, slot       the state machines of the replica, and of each slot and its call (pure)
events              the events and actions of these state machines
idle_peers          the peers that need a BYE before the replica exits (pure)
settings            the replica's environment variables
secret_variables    the secrets that a function gets as environment variables
router_connection   the connection to the router
leases              the leases under which gateways send calls without the router
parent_pipe         the connection to the process that started the replica
scratch_copy        a writable copy of the source, for replicas without a container
storage             volumes and their homes, and databases in an app's own directory
health              the readiness signal for a container's health check
debugger            `breakpoint()` under `funker run`
hidden_values       masks secrets in errors and output
masked_command      runs a release command with its output masked
log, worker_output  the workers' output, logged line by line with the call's id
streams             streamed request bodies to workers, and streamed results from workers
isolation           the worker processes: one per call, or one long-lived process
invocation          runs a call inside a worker
codec               decodes request bodies, and encodes results and errors
handlers            loads Python handlers, and adapts programs, Node.js and web servers
sdk                 the API that handlers use through `import funker`
workflow            runs and replays the durable steps of jobs
replay_check        replays suspended jobs for a deploy, without running a step
sandbox             restricts calls under `isolation: process`, and cleans up after them
rlimits             per-call resource limits
linux               system calls that Python doesn't wrap
"""

from __future__ import annotations

import functools
import gc
import os
import sys
from typing import TYPE_CHECKING, NoReturn

from funker.protocol.key_files import ROUTER_NAME
from funker.util import open_files
from funker_runtime import secret_variables
from funker_runtime.handlers import lambda_environment
from funker_runtime.handlers.loader import load
from funker_runtime.invocation.handler import Handler
from funker_runtime.isolation import worker
from funker_runtime.sdk.wrapping import prepare_handler
from funker_runtime.settings import (
    GATEWAY_URL,
    SettingError,
    Settings,
    command,
    function_token,
    identity,
    read_settings,
    settings_for_failure,
)
from funker_runtime.storage.database_watch import DatabaseWatch

if TYPE_CHECKING:
    from funker_runtime.isolation.base import Workers


def handle(handler: Handler) -> NoReturn:
    """Serve one call with `handler`, then exit the process. Never returns.

    The function's name is FUNKER_FUNCTION, or this container's name in the network's DNS, or the
    callable's name. Call this before you start threads, because it forks the worker.
    """
    if "FUNKER_CALL_ID" in os.environ:
        sys.exit(
            "funker.handle: this program is run for each call, so it can't wait for one; make "
            'it the ENTRYPOINT ["/usr/bin/tini", "--", "python3", "FILE"], not the CMD'
        )
    loader = functools.partial(_imported_handler, handler)
    _serve(loader, default_name=getattr(handler, "__name__", "function"))


def _imported_handler(handler: Handler, settings: Settings) -> Handler:
    if settings.imports_per_call:
        raise SettingError(
            "`funker.handle` runs after the program's imports, which all calls of isolation "
            "`process` would share. Add `--preload`, or use `--isolation container`"
        )
    return prepare_handler(handler)


def main() -> NoReturn:
    """Serve calls with the handler or the program in the environment, then exit.

    Command-line arguments are the command of a program, and take precedence.
    """
    _serve(_load, default_name="function")


def _load(settings: Settings) -> Handler:
    gc.enable()  # disabled by `__main__`; the main process enables it once the handler has loaded
    _restore_environment()
    is_long_lived = settings.isolation == "none"
    if program_command := command():
        from funker_runtime.handlers.command import parse
        from funker_runtime.handlers.program_handler import Program

        argv = parse(program_command) if isinstance(program_command, str) else program_command
        if settings.is_background_worker:
            from funker_runtime.handlers.background_worker import BackgroundWorker

            return BackgroundWorker(argv, settings)
        if settings.server_port:
            from funker_runtime.handlers.web.server_handler import Server

            # If the server bound the main process's port first, the replica could never listen.
            is_taken = settings.listen.endswith(f":{settings.server_port}")
            port = 0 if is_taken else settings.server_port
            return Server(argv, port=port, settings=settings)
        if is_long_lived:
            raise SettingError(
                "isolation `none` needs a long-lived process, but this program runs per call; use "
                "`process`, or make it an HTTP server, with its port in FUNKER_SERVER_PORT, or a "
                "background worker, with `--worker`"
            )
        return Program(argv, settings)
    if settings.is_background_worker:
        raise SettingError("a worker needs a command, such as `--command 'python3 worker.py'`")
    if is_lambda := lambda_environment.uses_adapter(settings.handler):
        lambda_environment.provide_tmp(settings)
    if program := os.environ.get("FUNKER_JAVASCRIPT"):
        if is_long_lived:
            from funker_runtime.handlers.concurrent_javascript import SharedJavaScript

            return SharedJavaScript(program, settings.handler)
        from funker_runtime.handlers.javascript_handler import JavaScript

        return JavaScript(program, settings.handler)
    if is_lambda:
        from funker_runtime.sdk.aws_lambda import root_logger

        with root_logger.configured_for_import():
            return load(settings.handler)
    return load(settings.handler)


def _restore_environment() -> None:
    """Restore the function's own PYTHONPATH for child processes.

    The main process starts without PYTHONPATH, so that the function's modules can't shadow the
    runtime's.
    """
    os.environ["FUNKER_SOURCE"] = os.getcwd()  # noqa: PTH109 - pathlib costs 5 ms of the start
    path = os.environ.pop("FUNKER_PYTHONPATH", None)
    if path is None:
        return
    os.environ.pop("PYTHONPATH", None)
    if path:
        os.environ["PYTHONPATH"] = path
        directories = filter(None, path.split(os.pathsep))
        sys.path[:0] = [os.path.abspath(directory) for directory in directories]  # noqa: PTH100


def _exec(text: str) -> NoReturn:
    """Replace this process with a one-off command, which gets the secret variables."""
    import signal

    from funker_runtime.handlers.command import parse

    argv = parse(text)
    _restore_environment()
    for signum in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
        signal.signal(signum, signal.SIG_DFL)
    try:
        os.environ.update(secret_variables.read(os.environ))
        if os.environ.pop("FUNKER_MASK_OUTPUT", ""):
            from funker_runtime import masked_command

            os._exit(masked_command.run(argv))
        os.execvp(argv[0], argv)  # noqa: S606 - the user's command
    except SettingError as error:
        sys.exit(f"funker: {error}")
    except OSError as error:
        print(f"funker: can't run {argv[0]}: {error.strerror}", file=sys.stderr)
        sys.exit(127 if isinstance(error, FileNotFoundError) else 126)  # as in a shell


def _serve(loader: worker.Loader, default_name: str) -> NoReturn:
    if one_off := os.environ.pop("FUNKER_EXEC", ""):
        _exec(one_off)
    open_files.raise_limit()  # a WebSocket takes four descriptors, and one in the web server
    if snapshot := os.environ.get("FUNKER_COPY_OF"):
        from funker_runtime import scratch_copy

        scratch_copy.enter_copy(snapshot, os.environ["FUNKER_SCRATCH"])
    token = ""
    try:
        settings = read_settings(os.environ)
        if not settings.internet:
            from funker_runtime.sandbox import no_internet

            loader = functools.partial(no_internet.load, loader)
        elif settings.router and (token := function_token(os.environ)):
            # Lets any program that the handler runs call other functions.
            os.environ.setdefault("FUNKER_URL", GATEWAY_URL)
            os.environ.setdefault("FUNKER_TOKEN", token)
    except SettingError as error:
        # Report this to callers like a load failure, so that the replica doesn't crash-loop.
        settings = settings_for_failure(os.environ)
        loader = functools.partial(_raise_setting_error, error)
    try:
        os.environ.update(secret_variables.read(os.environ))
    except SettingError as error:  # the settings are valid, so the router learns of the failure
        loader = functools.partial(_raise_setting_error, error)
    # Only `funker deploy` sets this variable, and its functions have constraints for their data.
    if settings.router.startswith(ROUTER_NAME) and "FUNKER_FUNCTION_IMAGE" not in os.environ:
        from funker_runtime.storage import home

        home.require_clearance(settings.router, lambda: identity(os.environ, default_name).function)
    databases = DatabaseWatch(settings)
    # The order matters: threads, DNS lookups and the ZeroMQ import must come after the fork. The
    # last two then overlap with the worker loading the handler.
    if settings.isolation == "process":
        from funker_runtime.isolation import zygote
        from funker_runtime.sandbox import shared_memory

        start_times = shared_memory.CallStartTimes(settings.slots)
        forked = worker.fork(lambda link: zygote.main(link, loader, settings, start_times))
    elif settings.isolation == "none":
        from funker_runtime.isolation import concurrent_calls, shared_process_starter

        forked = worker.fork(
            lambda main_link: shared_process_starter.main(
                main_link, lambda link: concurrent_calls.main(link, loader, settings), settings
            )
        )
    else:
        forked = worker.fork(lambda link: worker.main(link, loader, settings))
    # Import after the fork: `threading` installs a fork hook that copies 50 more pages per fork.
    from funker_runtime.hidden_values import HiddenValues
    from funker_runtime.log import Log

    replica_identity = identity(os.environ, default_name, token)
    # The output of a server or a worker belongs to no call, so the limit would never be reset.
    log_limit = sys.maxsize if settings.has_long_lived_program else settings.log_limit
    hidden = HiddenValues({**os.environ, "FUNKER_FUNCTION": replica_identity.function})
    mask = None if hidden.is_empty else hidden.mask
    log = Log(replica_identity.function, plain=settings.log == "plain", limit=log_limit, mask=mask)
    if settings.isolation == "process":
        from funker_runtime.isolation.process_isolation import ProcessIsolation

        workers: Workers = ProcessIsolation(*forked, log, start_times, settings)
    elif settings.isolation == "none":
        from funker_runtime.isolation.no_isolation import NoIsolation

        workers = NoIsolation(*forked, log, settings)
    else:
        from funker_runtime.isolation.container_isolation import ContainerIsolation

        workers = ContainerIsolation(*forked, log)
    from funker_runtime.main_loop import MainLoop

    MainLoop(settings, replica_identity, workers, log, databases, hidden).run()


def _raise_setting_error(error: SettingError, _: Settings) -> NoReturn:
    raise error
