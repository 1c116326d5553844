"""Warns if the calls of a handler from AWS Lambda get no /tmp of their own.

The replica's side is `funker_runtime.handlers.lambda_environment`.
"""

from __future__ import annotations

import posixpath
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import PurePosixPath

from funker.images.locked_cache import locked_cache
from funker.images.source.reader import Source
from funker.spec import FunctionConfig

_TMP = "/tmp"  # noqa: S108 - fixed by AWS Lambda
_CODE_SUFFIXES = (".py", ".mjs", ".js", ".cjs", ".ts", ".mts", ".cts")
_mentions_adapter = re.compile(rb"from_lambda|fromLambda").search
_has_import = re.compile(rb"\b(import|from|require)\b").search
_PROBE = "from funker_runtime.sandbox.private_tmp import is_possible; print(is_possible())"


def tmp_warnings(
    name: str, config: FunctionConfig, source: Source, *, is_local: bool
) -> Iterator[str]:
    """Yield a warning if the source has a Lambda handler that can't use /tmp as on Lambda."""
    if source.handler_file is None:
        return
    code = _handler_code(source)
    if not any(map(_mentions_adapter, code)):
        return
    if config.isolation == "none" and not any(_TMP.encode() in text for text in code):
        return
    advice = "Write to the directory in TMPDIR"
    mounts = () if is_local else config.mounts  # the local backend mounts nothing on /tmp
    shared = [*config.writable, *(mount.target for mount in mounts if mount.type != "tmpfs")]
    if _TMP in map(posixpath.normpath, shared):
        return  # the user has chosen to share it
    if not is_local:
        if config.preload:
            yield (
                f"{name}: its calls can't write to /tmp, because `--preload` can't give each its "
                f"own on a swarm. {advice}, or deploy with `--no-preload`"
            )
        return
    if not config.internet:
        cause = "of `--no-internet`"
    elif not (_mentions_adapter(code[0]) or config.imports_per_call):
        cause = f"the Lambda adapter isn't in {source.handler_file}"
    elif not _allows_private_tmp():
        cause = "this machine allows no mount namespaces"
    else:
        return
    effect = "can't write to" if config.isolation == "process" else "share this machine's"
    yield f"{name}: its calls {effect} /tmp, because {cause}. {advice}"


def _handler_code(source: Source) -> list[bytes]:
    """Return the handler's file, followed by the source's modules that it seems to import."""
    modules = {
        file.path: file
        for file in source.files
        if file.kind == "file"
        and file.path.endswith(_CODE_SUFFIXES)
        and "node_modules/" not in file.path
    }
    if (handler_file := modules.pop(source.handler_file or "", None)) is None:
        return []
    with handler_file.open() as stream:
        code = [stream.read()]
    imports = b" ".join(filter(_has_import, code[0].splitlines()))
    words = {*re.findall(r"[\w-]+", imports.decode(errors="replace"))}
    for path, file in modules.items():
        if PurePosixPath(path.removesuffix("/__init__.py")).stem in words:
            with file.open() as stream:
                code.append(stream.read())
    return code


@locked_cache
def _allows_private_tmp() -> bool:
    # In a new process, because the probe forks.
    probe = subprocess.run([sys.executable, "-P", "-c", _PROBE], capture_output=True, check=False)
    return probe.stdout.strip() == b"True"
