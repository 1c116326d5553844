"""Shows the user's own files in tracebacks, and connects `breakpoint()` to the terminal."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import threading
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.images.source.reader import Source
    from funker.project.reader import DesiredFunction

#: Matches the path of a stack frame in Python or Node.js: relative, in an image, in a snapshot, or
#: in a replica's copy. Captures what precedes it, and the path in the source.
_FRAME = re.compile(
    r"""(File "|\(|\bat (?:async )?|^)(?:file://)?"""
    r"""(?:\.|/app|/workspace|/\S*?/code/[0-9a-f]{64}|/\S*?/files)/([^":\n]+)(?=", line|:\d)""",
    re.MULTILINE,
)
#: The timeout of a call that may stop at a breakpoint.
_DEBUG_TIMEOUT_S = 3600.0


def with_own_paths(text: str, source: Source | None) -> str:
    """Replace the paths of the source's copies in a traceback with those of the originals."""
    if source is None:
        return text

    def original(frame: re.Match[str]) -> str:
        paths = (f"{source.function_dir}/{frame[2]}", frame[2])
        files = (file for path in paths for file in source.files if file.path == path)
        return next((f"{frame[1]}{file.location}" for file in files), frame[0])

    return _FRAME.sub(original, text)


@contextlib.contextmanager
def own_paths_in_errors(source: Source | None) -> Iterator[None]:
    try:
        yield
    except FunkerError as error:
        for field in ("traceback", "output_tail"):
            if text := getattr(error, field, ""):
                setattr(error, field, with_own_paths(text, source))
        raise


def has_breakpoint(source: Source) -> bool:
    return any(
        file.path.endswith(".py")
        and file.kind == "file"
        and re.search(rb"(?m)^[^#\n]*\bbreakpoint\(", file.read())
        for file in source.files
    )


@contextlib.contextmanager
def debugged(
    function: DesiredFunction, source: Source, flags: Collection[str]
) -> Iterator[DesiredFunction]:
    """Yield the function with the settings with which `breakpoint()` uses this terminal."""
    from funker.images.files.temporary_directory import temporary_directory

    with temporary_directory("funker-pdb-") as directory, socket.socket(socket.AF_UNIX) as server:
        address = str(directory / "socket")
        server.bind(address)
        server.listen()

        def serve() -> None:
            with contextlib.suppress(OSError):  # the command is ending
                while True:
                    with server.accept()[0] as connection:
                        socket.send_fds(connection, [os.fsencode(source.location)], [0, 2])

        threading.Thread(target=serve, name="debugger", daemon=True).start()
        hook = {"PYTHONBREAKPOINT": "funker_runtime.debugger.set_trace", "FUNKER_DEBUGGER": address}
        config = function.config.changed(env=hook | function.config.env)
        if "timeout" not in flags:
            config = config.changed(timeout=max(config.timeout, _DEBUG_TIMEOUT_S))
        yield function._replace(config=config)
