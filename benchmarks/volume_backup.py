"""Measures `funker backup` of a local function's volume, while an app keeps changing 10 MB of it.

The floor is `tar`, piped into age's encryption, which gives no consistent copy. The volume has
files of 16 MiB with random content. The pause is the longest gap between two of the app's writes.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path

import pyrage

from benchmarks.report import Report, at_most, at_most_times, main
from tests.integration.local.conftest import TemporaryMachine

FILE_MIB = 16
SMALL_MIB = 256
APP = """
import os, threading, time

longest_s = 0.0

def write():
    global longest_s
    file = os.open(os.environ["FUNKER_VOLUME_DATA"] + "/changing", os.O_RDWR | os.O_CREAT)
    last = time.monotonic()
    while True:
        for offset in range(0, 10_000_000, 100_000):
            os.pwrite(file, os.urandom(100_000), offset)
            time.sleep(0.01)
            longest_s, last = max(longest_s, time.monotonic() - last), time.monotonic()

threading.Thread(target=write, daemon=True).start()

def handle():
    return longest_s
"""


def measure(report: Report, *, mib: int) -> None:
    _, _, _, small_mb = _back_up(SMALL_MIB)
    backup_s, floor_s, pause_s, peak_mb = _back_up(mib)
    target = at_most_times(2.0, floor_s)
    report.add(
        f"backup of {mib} MiB", backup_s, "s", floor=floor_s, floor_is="tar | age", target=target
    )
    report.add("pause of the app", pause_s, "s", target=at_most(2.0, "2 s"))
    small, target = f"a backup of {SMALL_MIB} MiB", at_most_times(1.3, small_mb)
    report.add(
        "peak memory, with the copier", peak_mb, "MB", floor=small_mb, floor_is=small, target=target
    )
    report.add("load average of the last minute", os.getloadavg()[0], "processes")


def _back_up(mib: int) -> tuple[float, float, float, float]:
    """Return the seconds of a backup, of the floor and of the pause, and the peak memory."""
    with tempfile.TemporaryDirectory() as directory, TemporaryMachine() as machine:
        archive, volume = Path(directory, "a.age"), machine.state.volumes / "data"
        machine.up()
        mount = "--mount=source=data,target=/data"
        machine.funker.ok("deploy", machine.write(APP, "app"), "--isolation=none", mount)
        for number in range(mib // FILE_MIB):
            (volume / str(number)).write_bytes(os.urandom(FILE_MIB * 2**20))
        os.sync()
        machine.funker.ok("backup", "--new-key", Path(directory, "key"))
        begun, peaks_kb = time.perf_counter(), {}
        with machine.funker.started("backup", archive) as command:
            while command.poll() is None:
                with contextlib.suppress(OSError, IndexError):  # a process has just ended
                    children = Path(f"/proc/{command.pid}/task/{command.pid}/children").read_text()
                    for pid in (command.pid, *children.split()):
                        status = Path(f"/proc/{pid}/status").read_text()
                        peaks_kb[pid] = int(re.findall(r"VmHWM:\s*(\d+)", status)[0])
                time.sleep(0.05)
            if command.returncode:
                raise RuntimeError(command.communicate()[1].decode())
        backup_s = time.perf_counter() - begun
        pause_s = float(machine.funker.ok("call", "app").stdout)
        archive.unlink()
        return backup_s, _tar_and_age_s(volume, archive), pause_s, sum(peaks_kb.values()) / 1000


def _tar_and_age_s(volume: Path, archive: Path) -> float:
    begun, recipient = time.perf_counter(), pyrage.x25519.Identity.generate().to_public()
    command = ["tar", "--warning=none", "-cC", str(volume), "."]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as tar, archive.open("wb") as file:
        pyrage.encrypt_io(tar.stdout, file, [recipient])
        os.fsync(file.fileno())
    return time.perf_counter() - begun


if __name__ == "__main__":
    main("volume-backup", measure, mib=1024)
