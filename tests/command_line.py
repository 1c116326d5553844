"""Runs the `funker` command for tests, each time in a new process."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE, TimeoutExpired

from tests.warm_python import FUNKER, Popen

__all__ = ["FUNKER", "Finished", "Funker"]

#: Seconds until a command is killed. The slowest is a first build, with the shared layer.
COMMAND_TIMEOUT_S = 300.0


@dataclass(frozen=True)
class Finished:
    """The exit code and the output of a command."""

    code: int
    stdout: str
    stderr: str
    stdout_bytes: bytes

    @property
    def json(self):
        """The standard output, decoded from JSON."""
        return json.loads(self.stdout)

    def __str__(self) -> str:
        return f"exit code {self.code}\n--- stdout\n{self.stdout}\n--- stderr\n{self.stderr}"


class Funker:
    """Runs commands: `funker("call", "add", "x=1")`."""

    def __init__(
        self,
        environ: Mapping[str, str] | None = None,
        *,
        through: tuple[str, ...] = (),
        new_interpreter: bool = False,
    ) -> None:
        """`environ` has the variables of each command (default: this process's variables).

        `through` is a program, with its options, to start commands with fewer privileges. With
        `new_interpreter`, each command starts a new interpreter in every tier: see `warm_python`.
        """
        self._environ = environ
        self._through = through
        self._new_interpreter = new_interpreter

    def __call__(
        self,
        *words: str | Path,
        stdin: bytes = b"",
        env: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        timeout: float = COMMAND_TIMEOUT_S,
    ) -> Finished:
        """Run a command until it exits, with any exit code. `env` has more variables."""
        with self.started(*words, env=env, cwd=cwd) as process:
            try:
                out, err = process.communicate(stdin, timeout)
            except TimeoutExpired:
                process.kill()
                raise
        texts = (out.decode(errors="replace"), err.decode(errors="replace"))
        return Finished(process.returncode, *texts, out)

    def started(
        self,
        *words: str | Path,
        env: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        **streams: int,
    ) -> Popen:
        """Start a command with pipes for its standard streams, except those in `streams`."""
        environ = {**(os.environ if self._environ is None else self._environ), **(env or {})}
        command = [str(FUNKER), *map(str, words)]
        if self._new_interpreter:
            command = ["env", *command]  # `Popen` forks only Python and `funker` themselves
        pipes = {"stdin": PIPE, "stdout": PIPE, "stderr": PIPE} | streams
        return Popen(command, through=self._through, env=environ, cwd=cwd, **pipes)

    def ok(self, *words: str | Path, **options) -> Finished:
        """Run a command, and fail the test unless it exits with 0."""
        finished = self(*words, **options)
        assert finished.code == 0, f"funker {' '.join(map(str, words))}: {finished}"
        return finished
