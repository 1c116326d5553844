"""Runs Python once with a snapshot's files and packages."""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Mapping, Sequence

from funker.backends.errors import BackendError
from funker.backends.local import hash_seeds
from funker.backends.local.builder import runtime_files, snapshot, volumes
from funker.backends.local.state import StateDirectory
from funker.images.files.temporary_directory import temporary_directory
from funker.spec import FunctionSpec
from funker.spec.replica_env import IMAGE_VARIABLE, environment
from funker_runtime.scratch_copy import copy_files


def run_python(
    state: StateDirectory,
    digest: str,
    arguments: Sequence[str],
    *,
    env: Mapping[str, str],
    timeout_s: float,
    is_writable: bool = False,
    launcher: Sequence[str] = (),
) -> str:
    """Return the standard output, whatever the exit status. Raises `BackendError`.

    With `is_writable`, the process runs in a copy of the files. `launcher` starts it.
    """
    image = snapshot.load(state, digest)
    runtime = runtime_files.subprocess_environment(state, image.interpreter, image.directory)
    # The output goes to a file, because a subprocess that stays behind would keep a pipe open.
    with temporary_directory("funker-run-") as home, tempfile.TemporaryFile() as output:
        try:
            directory = image.directory
            if is_writable:
                directory = copy_files(state.code / digest, directory, home, env)
            subprocess.run(
                [*launcher, image.interpreter, "-P", "-B", *arguments],
                cwd=directory,
                env={**runtime, **image.variables, "HOME": str(home), "TMPDIR": str(home), **env},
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


def run_with_settings(
    state: StateDirectory,
    spec: FunctionSpec,
    arguments: Sequence[str],
    secrets: Mapping[str, str],
    *,
    timeout_s: float,
) -> str:
    """Like `run_python`, with the variables, volumes and key of the function's replicas."""
    digest = spec.image.rpartition("sha256:")[2]
    image = snapshot.load(state, digest)
    env = {
        "FUNKER_HANDLER": image.handler,
        "FUNKER_JAVASCRIPT": image.node,
        "FUNKER_COMMAND": json.dumps(image.command) if image.is_program else "",
        **secrets,
        **hash_seeds.variables(state, spec.name),
        **environment(spec),
        **volumes.variables(state, spec),
        "FUNKER_FUNCTION": spec.name,
        IMAGE_VARIABLE: spec.image,
        "FUNKER_ROUTER": state.router_endpoint,
        "FUNKER_KEY_FILE": str(state.function_key(spec.name)),
    }
    return run_python(
        state,
        digest,
        arguments,
        env=env,
        timeout_s=timeout_s,
        is_writable=not spec.read_only or volumes.needs_copy(state, spec),
        launcher=volumes.command(spec, image, []),
    )
