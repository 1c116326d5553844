"""The replica: a front with the sockets, and workers for the calls.

A function's image runs `python3 -m funker_runtime`, for handlers in any language.
`funker.handle(callable)` makes any Python program a replica.

front               the process with the sockets, signals and clocks
replica, slot       all decisions: for the replica, and for each slot and its call (pure)
replica_events      the events and the actions of both
idle_peers          the peers that have to hear when the replica leaves (pure)
replica_settings    the replica's environment variables
router_connection   the connection to the router
lifeline            the connection to the process that started the replica
own_files           a copy of the source to write to, for replicas without a container
health              tells a container's health check about the loaded handler
log, worker_output  the workers' output, line by line, with the id of the call
front_streams       streamed bodies to workers, streamed answers from workers
isolation           the processes for calls: fresh ones, or a lasting one
handlers            from a call to the arguments, and from the result to the answer
sandbox             what calls may touch with `isolation: process`, and the cleanup
linux               system calls missing in Python
"""

from __future__ import annotations

import functools
import gc
import os
import sys
from typing import TYPE_CHECKING, NoReturn

from funker_runtime.handlers.loader import load
from funker_runtime.invocation.handler import Handler
from funker_runtime.isolation import worker
from funker_runtime.sdk.wrapping import prepared
from funker_runtime.settings import (
    GATEWAY_URL,
    SettingError,
    Settings,
    endpoint,
    identity,
    own_token,
    read_settings,
)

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
    _serve(lambda _: prepared(handler), default_name=getattr(handler, "__name__", "function"))


def main() -> NoReturn:
    """Serve calls with the handler or the program in the environment, then exit.

    Command-line arguments are the command of a program, and take precedence.
    """
    _serve(_load, default_name="function")


def _load(options: Settings) -> Handler:
    gc.enable()  # disabled by `__main__`; the front enables it after loading
    _give_back_environment()
    stays = options.isolation == "none"
    if command := sys.argv[1:] or os.environ.get("FUNKER_COMMAND"):
        from funker_runtime.handlers.command import parse
        from funker_runtime.handlers.program_handler import Program

        words = parse(command) if isinstance(command, str) else command
        if options.server_port:
            from funker_runtime.handlers.web.server_handler import Server

            # If the server got the front's port first, the front could never listen.
            is_taken = options.listen.endswith(f":{options.server_port}")
            port = 0 if is_taken else options.server_port
            return Server(words, port=port, settings=options)
        if stays:
            raise SettingError(
                "isolation `none`: of a program that ends with each call nothing can stay; use "
                "`process`, or make it an HTTP server, with its port in FUNKER_SERVER_PORT"
            )
        return Program(words, options)
    if program := os.environ.get("FUNKER_JAVASCRIPT"):
        if stays:
            from funker_runtime.handlers.concurrent_javascript import SharedJavaScript

            return SharedJavaScript(program, options.handler)
        from funker_runtime.handlers.javascript_handler import JavaScript

        return JavaScript(program, options.handler)
    return load(options.handler)


def _give_back_environment() -> None:
    """Restore the function's own PYTHONPATH for child processes.

    The front starts without PYTHONPATH, as it could import the function's modules instead of the
    runtime's.
    """
    os.environ["FUNKER_SOURCE"] = os.getcwd()  # noqa: PTH109 - pathlib costs 5 ms of the start
    path = os.environ.pop("FUNKER_PYTHONPATH", None)
    if path is None:
        return
    os.environ.pop("PYTHONPATH", None)
    if path:
        os.environ["PYTHONPATH"] = path
        places = filter(None, path.split(os.pathsep))
        sys.path[:0] = [os.path.abspath(place) for place in places]  # noqa: PTH100


def _serve(find: worker.Finder, default_name: str) -> NoReturn:
    if snapshot := os.environ.get("FUNKER_COPY_OF"):
        from funker_runtime import scratch_copy

        scratch_copy.enter_copy(snapshot, os.environ["FUNKER_SCRATCH"])
    token = ""
    try:
        options = read_settings(os.environ)
        if not options.internet:
            from funker_runtime.sandbox import no_internet

            find = functools.partial(no_internet.load, find)
        elif options.router and (token := own_token(os.environ)):
            # For calls to other functions, from any program in this one.
            os.environ.setdefault("FUNKER_URL", GATEWAY_URL)
            os.environ.setdefault("FUNKER_TOKEN", token)
    except SettingError as error:
        # Callers get this error like one in the handler, and the replica doesn't restart in a loop.
        options = Settings(listen=endpoint(os.environ))
        find = functools.partial(_refuse, error)
    # The order matters: threads, DNS look-ups and the import of ZeroMQ come after the fork. The
    # last two run while the worker loads the handler.
    if options.isolation == "process":
        from funker_runtime.isolation import zygote
        from funker_runtime.sandbox import shared_memory

        begun = shared_memory.Beginnings(options.slots)
        forked = worker.fork(lambda link: zygote.main(link, find, options, begun))
    elif options.isolation == "none":
        from funker_runtime.isolation import concurrent_calls, shared_process_starter

        forked = worker.fork(
            lambda front: shared_process_starter.main(
                front, lambda link: concurrent_calls.main(link, find, options)
            )
        )
    else:
        forked = worker.fork(lambda link: worker.main(link, find, options))
    # After the fork: `threading` has a hook, and each fork would copy 50 more pages.
    from funker_runtime.log import Log

    own = identity(os.environ, default_name, token)
    log = Log(own.function, plain=options.log == "plain", limit=options.log_limit)
    if options.isolation == "process":
        from funker_runtime.isolation.process_isolation import ProcessIsolation

        workers: Workers = ProcessIsolation(
            *forked, log, begun, slots=options.slots, max_body=options.max_body
        )
    elif options.isolation == "none":
        from funker_runtime.isolation.no_isolation import NoIsolation

        workers = NoIsolation(*forked, log, options)
    else:
        from funker_runtime.isolation.container_isolation import ContainerIsolation

        workers = ContainerIsolation(*forked, log)
    from funker_runtime.main_loop import Front

    Front(options, own, workers, log).run()


def _refuse(error: SettingError, _: Settings) -> NoReturn:
    raise error
