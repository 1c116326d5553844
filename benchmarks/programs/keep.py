"""Keeps processes running, like a function's replicas: replaces each process that exits.

    keep.py NUMBER ARGUMENT...

Runs NUMBER processes of this Python with these arguments. A process that fails isn't replaced. At
EOF on stdin, the program kills all processes and prints the Unix times of all starts as a JSON
list.
"""

from __future__ import annotations

import json
import subprocess
import sys
import threading
import time


class Slot(threading.Thread):
    """One process at a time, and its replacements."""

    def __init__(self, arguments: list[str]) -> None:
        super().__init__()
        self.starts: list[float] = []
        self._command = [sys.executable, *arguments]
        self._changing = threading.Lock()
        self._over = False
        self._process = self._next()

    def run(self) -> None:
        while self._process.wait() == 0:
            with self._changing:
                if self._over:
                    return
                self._process = self._next()

    def end(self) -> None:
        """Kill the process, and return when no process is left."""
        with self._changing:
            self._over = True
            self._process.kill()
        self.join()

    def _next(self) -> subprocess.Popen[bytes]:
        self.starts.append(time.time())
        return subprocess.Popen(self._command, stdin=subprocess.DEVNULL, stdout=sys.stderr)


def main(number: int, arguments: list[str]) -> None:
    slots = [Slot(arguments) for _ in range(number)]
    for slot in slots:
        slot.start()
    sys.stdin.read()
    for slot in slots:
        slot.end()
    print(json.dumps(sorted(at for slot in slots for at in slot.starts)))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
