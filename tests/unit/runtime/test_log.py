"""The log writer thread loses no lines when it is starved of CPU time."""

from __future__ import annotations

import subprocess
import sys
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
