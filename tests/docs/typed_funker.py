"""The `funker` command in the docs tests' shell. Delegates to a process with `funker` preloaded.

See `tests/warm_python.py`. This program only has to start fast and to forward signals.
"""

import json
import os
import signal
import socket
import sys
from typing import Any


def main() -> int:
    environ = dict(os.environ)
    loaded = socket.socket(fileno=int(environ.pop("LOADED_FUNKER")))
    order = {
        "words": [environ.pop("INSTALLED_FUNKER"), *sys.argv[1:]],
        "environ": environ,
        "cwd": os.getcwd(),  # noqa: PTH109
        "descriptors": [0, 1, 2],
        "is_leader": False,
        "is_followed": True,
    }
    ours, theirs = os.pipe()
    socket.send_fds(loaded, [json.dumps(order).encode()], [0, 1, 2, theirs])
    os.close(theirs)
    with open(ours) as status:
        pid = int(status.readline())

        def forward(number: int, _: Any) -> None:
            os.kill(pid, number)

        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, forward)
        return int(status.readline())


if __name__ == "__main__":
    sys.exit(main())
