"""Prepares a process for a handler from AWS Lambda, before the handler's module is imported."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from funker_runtime.settings import Settings

_SUFFIXES = (".py", "/__init__.py", ".mjs", ".js", ".cjs", ".ts", ".mts", ".cts")


def uses_adapter(handler: str) -> bool:
    """Return whether the file of the handler `module:name` mentions the Lambda adapter.

    An import would tell for certain, but it may already write to /tmp, or start threads.
    """
    module = handler.rpartition(":")[0]
    path = module.replace(".", "/")
    for stem in {module, path, f"src/{path}"}:
        for suffix in _SUFFIXES:
            with contextlib.suppress(OSError), open(stem + suffix, "rb") as file:
                code = file.read()
                if b"from_lambda" in code or b"fromLambda" in code:
                    return True
    return False


def provide_tmp(settings: Settings) -> None:
    """Mount a private /tmp, or log that isolated calls lack one. Raises `OSError`.

    `funker.deploy.lambda_warnings` predicts the outcome.
    """
    if settings.imports_per_call:
        return  # see `sandbox.emptied_tmp`
    from funker_runtime.sandbox import private_tmp

    is_local = "FUNKER_SCRATCH" in os.environ
    is_shared = private_tmp.DIRECTORY in map(os.path.normpath, settings.writable)
    # The Landlock rules that hide the key of `--no-internet` would hide a new mount, too.
    if is_local and settings.internet and not is_shared:
        from funker_runtime.storage.volumes import volumes_of

        private_tmp.mount_for_replica(volume.target for volume in volumes_of(os.environ))
    needs_mount = settings.isolation == "process" or (is_local and settings.isolation != "none")
    if needs_mount and not private_tmp.is_mounted():
        print("funker: calls have no /tmp of their own here; write to TMPDIR", file=sys.stderr)
