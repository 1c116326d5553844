"""Runs Python once with a snapshot's files and packages."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Mapping, Sequence

from funker.backends.errors import BackendError
from funker.backends.local.builder import runtime_files, snapshot
from funker.backends.local.state import StateDirectory


def run_python(
    state: StateDirectory,
    digest: str,
    arguments: Sequence[str],
    *,
    env: Mapping[str, str],
    timeout_s: float,
) -> str:
    """Return the standard output, whatever the exit status. Raises `BackendError`."""
    image = snapshot.load(state, digest)
    runtime = runtime_files.subprocess_environment(state, image.interpreter)
    # The output goes to a file, because a subprocess that stays behind would keep a pipe open.
    with tempfile.TemporaryDirectory() as home, tempfile.TemporaryFile() as output:
        try:
            subprocess.run(
                [image.interpreter, "-P", "-B", *arguments],
                cwd=image.directory,
                env={**runtime, "HOME": home, "TMPDIR": home, **env},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.DEVNULL,
                timeout=timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise BackendError(f"Python didn't finish within {timeout_s:g} s") from None
        except OSError as error:
            raise BackendError(f"Python can't be started: {error}") from None
        output.seek(0)
        return output.read().decode(errors="replace")
