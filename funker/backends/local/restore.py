"""Reinstalls a snapshot's missing interpreter or packages. Runs in place of a replica.

    python3 -m funker.backends.local.restore HASH

When this process exits, the agent starts a real replica. Because it runs in a replica's slot, the
installation can take minutes without delaying other functions, writes to the function's log, and is
retried like a replica that failed to start.
"""

from __future__ import annotations

import os
import select
import sys
from collections.abc import Mapping
from pathlib import Path

from funker.backends.local.builder import snapshot
from funker.backends.local.state import StateDirectory
from funker.progress_log import progress_handler
from funker.protocol.errors import FunkerError
from funker_runtime.parent_pipe import open_parent_pipe

#: How long to wait before exiting after a failure, which delays the next attempt.
RETRY_DELAY_S = 30.0


def command(name: str) -> list[str]:
    return [sys.executable, "-P", "-m", __name__, name]


def environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the user's environment, the same one that `funker deploy` installs with."""
    return {"HOME": str(Path.home()), **environ}


def main() -> None:
    state = StateDirectory.of(os.environ)
    try:
        with progress_handler(_print):
            snapshot.restore(state, sys.argv[1], environ=os.environ)
    except FunkerError as error:
        _print(error)
        if (link := open_parent_pipe(os.environ)) is not None:
            link.send({"state": "failed", "message": str(error), "traceback": ""})
            select.select([link.fd], [], [], RETRY_DELAY_S)  # returns early if the agent exits
        sys.exit(1)


def _print(message: object) -> None:
    print(message, file=sys.stderr, flush=True)


if __name__ == "__main__":
    main()
