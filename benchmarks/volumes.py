"""Measures `funker volume move` between two worker nodes, at two sizes.

The floor is `tar`, piped over a plain TCP connection between the same nodes. It doesn't stop or
start the app, and neither encrypts nor verifies the copy. The lab of three nodes needs root.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from benchmarks.report import Report, at_most_times, main
from tests.cluster import LAB, new_lab
from tests.swarm.volume_lab import VolumeLab

SMALL_MIB = 256
FILE_MIB = 16
MAX_RATIO = 1.3
#: Both run a command with a connection in place of one of its standard streams.
_RECEIVE = """import socket, subprocess, sys
server = socket.create_server(("", 7000))
print(flush=True)
subprocess.run(sys.argv[1:], stdin=server.accept()[0], check=True)"""
_SEND = """import socket, subprocess, sys
subprocess.run(sys.argv[2:], stdout=socket.create_connection((sys.argv[1], 7000)), check=True)"""


def measure(report: Report, *, mib: int) -> None:
    with tempfile.TemporaryDirectory() as directory, new_lab(nodes=3, registry=True) as cluster:
        lab = VolumeLab(cluster, Path(directory))
        with contextlib.closing(lab):
            lab.start(lab.funker.ok)
            measure_on(lab, report, mib)


def measure_on(lab: Any, report: Report, mib: int) -> None:
    empty_s, _, _ = _move(lab, 0)
    small_s, small_mb, _ = _move(lab, SMALL_MIB)
    large_s, large_mb, tar_s = _move(lab, mib)
    report.add("move of an almost empty volume", empty_s, "s")
    report.add(f"move of {mib} MiB", large_s, "s", floor=tar_s, floor_is="tar over TCP")
    small = f"a move of {SMALL_MIB} MiB"
    for name, value, unit, floor in (
        ("time for each MiB", 1000 * large_s / mib, "ms", 1000 * small_s / SMALL_MIB),
        ("peak memory of a copying process", large_mb, "MB", small_mb),
    ):
        target = at_most_times(MAX_RATIO, floor)
        report.add(name, value, unit, floor=floor, floor_is=small, target=target)
    report.add("load average of the last minute", os.getloadavg()[0], "processes")


def _move(lab: Any, mib: int) -> tuple[float, float, float]:
    """Return the seconds of a move, its peak memory, and the seconds of `tar`."""
    with lab.app("node2") as name:
        files = lab.directory("node2", name)
        for number in range(mib // FILE_MIB):
            (files / str(number)).write_bytes(os.urandom(FILE_MIB * 2**20))
        begun, peak_mb = time.perf_counter(), 0.0
        with lab.funker.started("volume", "move", name, "node3") as command:
            while command.poll() is None:
                peak_mb = max(peak_mb, _peak_mb())
                time.sleep(0.5)
            if command.returncode:
                raise RuntimeError(command.stderr.read().decode())
        move_s = time.perf_counter() - begun
        return move_s, peak_mb, _tar_s(lab, files, lab.docker("node3", "volume", "create"))


def _peak_mb() -> float:
    peaks = [0.0]
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            if re.search(rb"def snapshot\(", (process / "cmdline").read_bytes()):
                sizes = re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())
                peaks += [int(size) / 1000 for size in sizes]
    return max(peaks)


def _tar_s(lab: Any, files: Path, volume: str) -> float:
    environ = {**os.environ, "FUNKER_LAB_DIR": str(lab.cluster.directory)}
    address = lab.api.inspect_node("node3")["Status"]["Addr"]
    extract = ["sh", "-c", 'tar -xBC "$0" && sync -f "$0"', lab.directory("node3", volume)]
    receive = [LAB, "exec", "3", sys.executable, "-c", _RECEIVE, *extract]
    pack = ["tar", "-cC", str(files), "."]
    send = [str(LAB), "exec", "2", sys.executable, "-c", _SEND, address, *pack]
    with subprocess.Popen(receive, env=environ, stdout=subprocess.PIPE) as receiver:
        assert receiver.stdout is not None
        receiver.stdout.readline()
        begun = time.perf_counter()
        subprocess.run(send, env=environ, check=True)
    if receiver.returncode:
        raise RuntimeError("tar has failed")
    return time.perf_counter() - begun


if __name__ == "__main__":
    main("volumes", measure, mib=1024)
