"""The log writer thread loses no lines when it is starved of CPU time, or its reader is slow."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

#: Prints more than may wait, while each reading of the clock is a second after the last.
PROGRAM = """
import itertools, time
from funker_runtime import log

seconds = itertools.count()
time.monotonic = lambda: float(next(seconds))
log.HIGH_WATER_BYTES = 8192
output = log.Log("add", plain=True, limit=1 << 30)
for n in range(4000):
    output.message(f"{n:099}")
output.flush(60)
"""


def test_a_slow_log_loses_no_line(tmp_path: Path) -> None:
    with (tmp_path / "log").open("w+") as file:
        subprocess.run([sys.executable, "-c", PROGRAM], stderr=file, check=True)
        file.seek(0)
        assert [int(line) for line in file] == list(range(4000))


#: Prints three times as much as a pipe holds, and exits.
PRINTS_AND_EXITS = """
from funker_runtime import log

log.MAX_FLUSH_S = 600
output = log.Log("add", plain=True, limit=1 << 30)
for n in range(2000):
    output.message(f"{n:099}")
output.flush(1)
"""


def test_an_exit_waits_for_a_slow_reader() -> None:
    received = b""
    with subprocess.Popen([sys.executable, "-c", PRINTS_AND_EXITS], stderr=subprocess.PIPE) as run:
        while data := os.read(run.stderr.fileno(), 4096):
            received += data
            time.sleep(0.04)
    assert len(received.splitlines()) == 2000


def test_an_exit_doesnt_wait_for_a_blocked_reader() -> None:
    with subprocess.Popen([sys.executable, "-c", PRINTS_AND_EXITS], stderr=subprocess.PIPE) as run:
        assert run.wait(timeout=30) == 0
