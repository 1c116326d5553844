"""Starts Python programs for tests, as forks of a process that has preloaded Funker.

Imports take most of a program's startup time, and the tests start thousands of programs. A fork
already has the modules. Otherwise the process is like any child, with its own PID, environment,
command line, files and exit status.

Forks hide bugs in imports and in interpreter shutdown. So plain `scripts/test` starts the README's
commands as users do, and the release job `lowest-versions` those of all smoke tests. The local
backend always starts its replicas that way.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import fcntl
import functools
import gc
import importlib
import json
import os
import runpy
import socket
import subprocess
import sys
import threading
import types
import warnings
from collections.abc import Iterable, Mapping
from pathlib import Path
from subprocess import DEVNULL
from typing import Any, NoReturn

__all__ = ["DEVNULL", "FUNKER", "IS_ENABLED", "Popen"]

IS_ENABLED = not os.environ.get("FUNKER_TEST_NEW_INTERPRETERS")

_ROOT = Path(__file__).resolve().parent.parent
#: The installed command.
FUNKER = Path(sys.executable).with_name("funker")
#: The modules of replicas. Replicas fork for their calls, so they should have no others.
_REPLICA_MODULES = (
    "funker_runtime.main_loop",
    "funker_runtime.handlers.web.server_handler",
    "funker_runtime.handlers.javascript_handler",
    "funker_runtime.isolation.concurrent_calls",
    "funker_runtime.isolation.container_isolation",
    "funker_runtime.isolation.no_isolation",
    "funker_runtime.isolation.process_isolation",
    "funker_runtime.isolation.shared_process_starter",
    "funker_runtime.isolation.zygote",
)
#: The modules of all other programs.
_PROGRAM_MODULES = (
    "funker.backends.local.agent",
    "funker.backends.local.backend",
    "funker.backends.swarm.backend",
    "funker.backends.local.secret_replacement",
    "funker.cli.commands.call",
    "funker.cli.commands.deploy",
    "funker.cli.commands.functions",
    "funker.cli.commands.jobs.steps",
    "funker.cli.commands.up",
    "funker.cli.main",
    "funker.deploy.pipeline",
    "funker.gateway.server",
    "funker.jobs.server",
    "funker.deploy.smoke_tests",
    "funker.deploy.deployer",
    "funker.project.reader",
    "funker.reconciler.loop",
    "funker.router.server",
    "funker.client.transport.pool",
    "multiprocessing.connection",
    "multiprocessing.popen_fork",
    "typer._adapters",
    "typer._click.decorators",
)
#: The largest request, in bytes: a command with its environment variables.
_MAX_REQUEST_BYTES = 1 << 17
#: Above all descriptors that a program inherits.
_FIRST_SPARE_FD = 900
#: `prctl(2)`: orphaned descendants become children of this process.
_PR_SET_CHILD_SUBREAPER = 36
_STARTING = threading.Lock()


class Popen(subprocess.Popen):
    """A child process, as `subprocess.Popen` starts one, if the program is Python or `funker`.

    `through` is a program, with its options, that starts the process with fewer privileges.
    """

    def __init__(self, args, *, through: tuple[str, ...] = (), **options) -> None:
        self._through = through
        super().__init__(args, **options)

    def _execute_child(self, args, *others) -> None:
        """Start the process. `Popen` has no public way to replace this step alone."""
        _, _, _, pass_fds, cwd, env, _, _, _, *pipes = others[:15]
        if not _is_ours([*map(str, args)], env or os.environ):
            super()._execute_child([*self._through, *args], *others)
            return
        theirs = (pipes[0], pipes[3], pipes[5])
        files = [fd if fd >= 0 else own for own, fd in enumerate(theirs)]
        request = {
            "words": [*map(os.fspath, args)],
            "environ": dict(os.environ if env is None else env),
            "cwd": os.fspath(cwd or Path.cwd()),
            "descriptors": [0, 1, 2, *pass_fds],
            "is_leader": others[20],
        }
        modules = _REPLICA_MODULES if "funker_runtime" in args else _PROGRAM_MODULES
        self.pid = _fork(loaded(self._through, modules), request, [*files, *pass_fds])
        self._child_created = True
        self._close_pipe_fds(*pipes)


def _is_ours(words: list[str], environ: Mapping[str, str]) -> bool:
    """Whether a command runs a program of this clone, and not of another release, or a user's."""
    path = environ.get("PYTHONPATH") or ""
    is_our_path = path == os.environ.get("PYTHONPATH", "") or all(
        entry.startswith(str(_ROOT)) for entry in path.split(os.pathsep) if entry
    )
    if not (IS_ENABLED and is_our_path):
        return False
    return words[0] == str(FUNKER) or (words[0] == sys.executable and bool({"-m", "-c"} & {*words}))


def _fork(forker: socket.socket, request: dict[str, Any], files: list[int]) -> int:
    """Start a child of this process, and return its ID."""
    status, theirs = os.pipe()
    prctl = ctypes.CDLL(None).prctl
    with open(status) as pid_pipe, _STARTING:
        prctl(_PR_SET_CHILD_SUBREAPER, 1)  # we adopt the program when its parent ends
        try:
            socket.send_fds(forker, [json.dumps(request).encode()], [*files, theirs])
            os.close(theirs)
            return int(pid_pipe.read())
        finally:
            prctl(_PR_SET_CHILD_SUBREAPER, 0)


@functools.cache
def loaded(through: tuple[str, ...], modules: tuple[str, ...] = _PROGRAM_MODULES) -> socket.socket:
    """Return the socket for requests to the process that forks, which ends with this process."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    # Tests find leftover processes by these variables, and the new process outlives each test.
    environ = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("FUNKER_") and name != "PYTHONPATH"
    }
    # `_set_process_title` writes the programs' command lines and variables into this memory.
    words = (*through, sys.executable, "-P", __file__, " " * 4000, *modules)
    environ["ROOM"] = " " * 16_000
    with theirs:
        as_stdin = [(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0)]
        os.posix_spawn(words[0], words, environ, file_actions=as_stdin)
    atexit.register(ours.close)
    return ours


def serve() -> None:
    """Fork for each request received through stdin, until the tests close the socket.

    The last file of a request gets a line with the program's process ID. The file ends when the
    program runs, as a child of the tests. If the program `is_followed`, it doesn't become their
    child, and another line has its exit status.
    """
    requests = socket.socket(fileno=0)
    gc.disable()
    for module in sys.argv[2:]:
        importlib.import_module(module)
    gc.freeze()  # otherwise garbage collection copies all of this memory in each fork
    gc.enable()
    while message := (received := socket.recv_fds(requests, _MAX_REQUEST_BYTES, 99))[0]:
        request, (*files, status) = json.loads(message), received[1]
        is_followed = request.pop("is_followed", False)
        if (intermediate := os.fork()) == 0:
            if pid := os.fork():
                _write_line(status, pid)
                if is_followed:
                    _write_line(status, os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
                os._exit(0)
            requests.detach()
            _run_and_exit(files, request)
        if not is_followed:
            os.waitpid(intermediate, 0)
        for file in received[1]:
            os.close(file)


def _write_line(status: int, what: object) -> None:
    os.write(status, f"{what}\n".encode())


def _run_and_exit(files: list[int], request: dict[str, Any]) -> NoReturn:
    """Run a program, and exit as Python does, but without freeing each object.

    Freeing would copy all memory of the fork, and take longer than most commands.
    """
    code = None
    try:
        _run(files, **request)
    except SystemExit as exit_request:
        code = exit_request.code
    if isinstance(code, str):
        print(code, file=sys.stderr)
        code = 1
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(code or 0)


def _run(
    files: list[int],
    words: list[str],
    environ: dict[str, str],
    cwd: str,
    descriptors: list[int],
    is_leader: bool,
) -> None:
    """Become the program of a request."""
    if is_leader:
        os.setsid()
    _set_process_title(words, [f"{name}={value}" for name, value in environ.items()])
    high = [fcntl.fcntl(file, fcntl.F_DUPFD, _FIRST_SPARE_FD) for file in files]
    os.closerange(3, _FIRST_SPARE_FD)  # this tells the tests that the program runs
    for file, descriptor in zip(high, descriptors, strict=True):
        os.dup2(file, descriptor)
        os.close(file)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environ)
    program, *words = words
    if program == str(FUNKER):
        from funker.cli.main import main

        sys.argv = [program, *words]
        main()
    sys.path[:0] = filter(None, environ.get("PYTHONPATH", "").split(os.pathsep))
    if words[0] == "-P":
        del words[0]
    else:
        sys.path.insert(0, cwd)
    if words[0] == "-W":
        warnings.simplefilter(words[1])
        del words[:2]
    kind, what, *arguments = words
    sys.argv = [kind, *arguments]
    if kind == "-m":
        if not hasattr(sys.modules.get(what), "__path__"):
            sys.modules.pop(what, None)  # a module that runs as `__main__` is loaded again
        runpy.run_module(what, run_name="__main__", alter_sys=True)
    else:
        assert kind == "-c", words
        module = sys.modules["__main__"] = types.ModuleType("__main__")
        exec(compile(what, "<string>", "exec"), module.__dict__)


def _set_process_title(words: Iterable[str], variables: Iterable[str]) -> None:
    """Show this command line and these variables in `ps`, and to tests that look for processes."""
    # The name, in parentheses, may contain spaces. The third field follows.
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    with open("/proc/self/mem", "wb") as memory:
        for texts, start, end in ((words, *fields[45:47]), (variables, *fields[47:49])):
            size = int(end) - int(start)
            memory.seek(int(start))
            memory.write(
                b"".join(os.fsencode(text) + b"\0" for text in texts)[:size].ljust(size, b"\0")
            )


if __name__ == "__main__":
    serve()
