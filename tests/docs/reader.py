"""Runs the steps of a manual page as a reader would, in one directory and one shell."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import NamedTuple

from tests.docs.pages import Run, Step, Tree, Type, Watch, Write, output_matches
from tests.warm_python import FUNKER, IS_ENABLED, loaded

#: Seconds until a test gives up waiting. No step takes nearly as long.
STEP_TIMEOUT_S = 60.0
#: Reads names of files and runs each file in this shell, so variables and background jobs stay.
#: Ends when the reader closes the pipe.
_SHELL = r"""
while IFS= read -r step <&3; do
  . "$step" >"$step.out" 2>"$step.err" </dev/null 3<&- 4>&-
  echo "$?" >&4
done
kill $(jobs -p) 2>/dev/null
wait
"""


class CommandOutput(NamedTuple):
    status: int | None
    stdout: str
    stderr: str

    def __str__(self) -> str:
        return f"status {self.status}\n--- stdout\n{self.stdout}\n--- stderr\n{self.stderr}"


class _Terminal:
    """A command that runs until the reader interrupts it."""

    def __init__(self, command: str, process: int, step_files: Path) -> None:
        self._command = command
        self._process = process
        self._step_files = step_files
        self._seen = CommandOutput(None, "", "")

    def wait_for(self, where: str, output: str) -> None:
        """Wait until what the command has printed since the last wait matches `output`."""
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while True:
            is_running = _is_running(self._process)
            printed = _read(self._step_files)
            stdout = printed.stdout.removeprefix(self._seen.stdout)
            stderr = printed.stderr.removeprefix(self._seen.stderr)
            if output_matches(output, stdout) or output_matches(output, stderr):
                self._seen = printed
                return
            assert is_running, f"{where}: {self._command} has ended\n{printed}"
            assert time.monotonic() < deadline, f"{where}: {self._command}\n{printed}"
            time.sleep(0.02)

    def interrupt(self, where: str) -> None:
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while _is_running(self._process):  # like a reader, press Ctrl-C again if nothing happens
            assert time.monotonic() < deadline, f"{where}: {self._command}: Ctrl-C doesn't end it"
            os.kill(self._process, signal.SIGINT)
            retry_at = time.monotonic() + 3.0
            while _is_running(self._process) and time.monotonic() < retry_at:
                time.sleep(0.02)


class Reader:
    """Follows the steps of a page. `substitute` replaces a page's values, such as the port 8080."""

    def __init__(
        self, root: Path, environ: Mapping[str, str], substitute: Callable[[str], str] = str
    ) -> None:
        self.directory = root / "here"
        self._step_files = root / "notes"
        self._substitute = substitute
        programs = root / "programs"
        for directory in (self.directory, self._step_files, programs):
            directory.mkdir()
        warm, orders = {}, []
        if IS_ENABLED and os.environ.get("FUNKER_TESTS") != "quick":  # see `warm_python`
            typed = Path(__file__).with_name("typed_funker.py")
            funker = f'#!/bin/sh\nexec "{sys.executable}" -IS "{typed}" "$@"\n'
            (programs / "funker").write_text(funker)
            (programs / "funker").chmod(0o755)
            orders = [loaded(()).fileno()]
            warm = {"LOADED_FUNKER": str(orders[0]), "INSTALLED_FUNKER": str(FUNKER)}
        steps, self._steps = os.pipe()
        self._status_pipe, ended = os.pipe()
        self._shell = subprocess.Popen(
            ["bash", "-c", f"exec 3<&{steps} 4>&{ended} {steps}<&- {ended}>&-\n{_SHELL}"],
            cwd=self.directory,
            env={
                **environ,
                "PATH": f"{programs}:{Path(sys.executable).parent}:{environ['PATH']}",
                **warm,
                "NO_COLOR": "1",
                "COLUMNS": "120",
            },
            pass_fds=(steps, ended, *orders),
            stdin=subprocess.DEVNULL,
        )
        os.close(steps)
        os.close(ended)
        self._command_count = 0
        self._terminal: _Terminal | None = None

    def __enter__(self) -> Reader:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        os.close(self._steps)
        self._shell.wait(STEP_TIMEOUT_S)
        os.close(self._status_pipe)

    def follow(self, page: str, steps: Sequence[Step]) -> None:
        """Take all steps in order. Fails at the first step with another result than on the page."""
        for step in steps:
            where = f"{page}:{step.line}"
            match step:
                case Write(path=path, text=text):
                    file = self.directory / path
                    file.parent.mkdir(parents=True, exist_ok=True)
                    file.write_text(self._substitute(text))
                case Type(command=command, output=output):
                    self._type(where, command, output, fails=step.fails)
                case Watch(command=command, output=output):
                    self._watch(where, self._substitute(command), self._substitute(output))
                case Tree(directory=directory, files=files):
                    assert _files_in(self.directory / directory) == files, where
                case Run(code=code):
                    program = self._step_files / "program.py"
                    program.write_text(self._substitute(code))
                    self._type(where, f"python '{program}'", step.output, fails=False)

    def _type(self, where: str, command: str, output: str, *, fails: bool) -> None:
        command, output = self._substitute(command), self._substitute(output)
        if output.endswith("^C"):
            terminal = self._start(command)
            terminal.wait_for(where, f"...{output.removesuffix('^C')}")
            terminal.interrupt(where)
            return
        printed = self._run(command)
        assert (printed.status != 0) == fails, (
            f"{where}: {command}\n{printed}{self._background_output()}"
        )
        if output:
            candidates = (
                printed.stdout,
                printed.stderr,
                printed.stderr + printed.stdout,
                printed.stdout + printed.stderr,
            )
            assert any(output_matches(output, candidate) for candidate in candidates), (
                f"{where}: {command}\n--- the page has\n{output}\n{printed}"
            )

    def _background_output(self) -> str:
        """Return the output of the page's background commands."""
        steps = [self._step_files / f"{number + 1}" for number in range(self._command_count)]
        background = [step for step in steps if step.read_text().endswith("&\n")]
        return "".join(f"\n--- {step.read_text()}{_read(step)}" for step in background)

    def _run(self, command: str) -> CommandOutput:
        step = self._send_command(command)
        # Reading single bytes is fast enough, because each step sends one short line.
        status = b""
        while not status.endswith(b"\n"):
            status += os.read(self._status_pipe, 1) or b"-1\n"
        return _read(step, int(status))

    def _start(self, command: str) -> _Terminal:
        """Start a command, and let it run."""
        step_files = self._step_files / f"running-{self._command_count + 1}"
        for end in ("out", "err"):
            Path(f"{step_files}.{end}").touch()
        # After `&`, a shell without job control would make the command ignore SIGINT.
        self._run(
            f"env --default-signal=INT {command} >>'{step_files}.out' 2>>'{step_files}.err' &"
        )
        return _Terminal(command, int(self._run("echo $!").stdout), step_files)

    def _watch(self, where: str, command: str, output: str) -> None:
        if command:
            assert self._terminal is None, f"{where}: the previous command still runs"
            self._terminal = self._start(command)
        assert self._terminal is not None, f"{where}: no command runs"
        if shown := output.removesuffix("^C").strip("\n"):
            self._terminal.wait_for(where, f"...{shown}...")
        if output.endswith("^C"):
            self._terminal.interrupt(where)
            self._terminal = None

    def _send_command(self, command: str) -> Path:
        self._command_count += 1
        step = self._step_files / f"{self._command_count}"
        step.write_text(f"{command}\n")
        os.write(self._steps, f"{step}\n".encode())
        return step


def _files_in(directory: Path) -> set[str]:
    """Return the relative paths of all files, except for the caches of Python and pytest."""
    files = [path.relative_to(directory) for path in directory.rglob("*") if path.is_file()]
    return {str(file) for file in files if not {"__pycache__", ".pytest_cache"} & {*file.parts}}


def _is_running(process: int) -> bool:
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def _read(step: Path, status: int | None = None) -> CommandOutput:
    out, err = (Path(f"{step}.{end}") for end in ("out", "err"))
    return CommandOutput(status, out.read_text(errors="replace"), err.read_text(errors="replace"))


def replace_ports(text: str, free_ports: Mapping[int, int]) -> str:
    """Replace a page's ports with free ports of this machine."""
    for port, free in free_ports.items():
        text = re.sub(rf"\b{port}\b", str(free), text)
    return text
