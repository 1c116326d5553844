"""The time of image builds, for this clone and for the newest release. Needs root.

Each gets a new private engine, without any cache, and runs the first `funker up`, the first deploy,
and a deploy of changed code. `FUNKER_LAB_DEBIAN=forky` selects containerd's image store.

The steps that change no file are all but `FROM`, `COPY` and `RUN`. BuildKit reports their times
itself. A step of the classic builder lasts until the command's next message.

Last, this clone builds a web app after a change, in turns with `docker buildx build` alone.
"""

from __future__ import annotations

import itertools
import os
import re
import shlex
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from benchmarks.report import Report, Target, at_most, main
from tests.cluster import new_lab
from tests.releases import NEWEST, RELEASES, ROOT, unpacked

FUNKER = (sys.executable, "-m", "funker.cli.main")
BUILDX = "docker-buildx"
HANDLER = "def handle(x, y):  # version {}\n    return x + y\n"
APP = 'FROM {}\nCOPY page.txt /srv/\nEXPOSE 8000\nCMD ["python3", "-m", "http.server"]\n'
#: Stands in for the `docker` command, and keeps the output of buildx.
RECORDER = '#!/bin/bash\nset -o pipefail\nshift\n{buildx} "$@" 2>&1 | tee -a {log}\n'
NO_FILE = r"(?!FROM|COPY|RUN)[A-Z]+ "
CLASSIC_STEP = re.compile(rf"step \d+/\d+: {NO_FILE}")
#: Matches a step of BuildKit, through to its seconds.
BUILDKIT_STEP = re.compile(
    rf"^(#\d+) \[[^]]*\d\] {NO_FILE}(?s:.*?)^\1 (?:DONE (\S+)s|CACHED)", re.M
)
NO_FILE_TARGET = at_most(1, "they cost next to nothing")
MAX_RUNTIME_COST_S = 2.0

#: The lines of a command's output, each with the seconds since its start. The last one is empty.
Timeline = list[tuple[float, str]]


def measure(report: Report, *, rounds: int) -> None:
    with installation(ROOT) as (directory, environ):
        first_commands(report, "this clone", directory, environ, NO_FILE_TARGET)
        web_app(report, directory, environ, rounds)
    with (
        tempfile.TemporaryDirectory() as release,
        installation(unpacked(RELEASES[NEWEST], Path(release))) as (directory, environ),
    ):
        first_commands(report, NEWEST, directory, environ, None)


@contextmanager
def installation(source: Path) -> Iterator[tuple[Path, dict[str, str]]]:
    """Yield an empty directory, and the variables that run `source` on a new engine."""
    with tempfile.TemporaryDirectory() as directory, new_lab(nodes=1) as cluster:
        inherited = {
            k: v for k, v in os.environ.items() if not k.startswith(("FUNKER_", "DOCKER_"))
        }
        code = {"PYTHONPATH": f"{source}:{source}/runtime/python", "FUNKER_BACKEND": "swarm"}
        environ = inherited | cluster.env | code
        if not shutil.which(BUILDX, path=environ["PATH"]):
            raise SystemExit("this release of Debian has no buildx: see FUNKER_LAB_DEBIAN")
        yield Path(directory), environ


def first_commands(
    report: Report, name: str, directory: Path, environ: Mapping[str, str], target: Target | None
) -> None:
    log = directory / "buildx.log"
    recorder = directory / "bin/docker"
    recorder.parent.mkdir()
    recorder.write_text(RECORDER.format(buildx=BUILDX, log=shlex.quote(str(log))))
    recorder.chmod(0o755)
    environ = {**environ, "PATH": f"{recorder.parent}:{environ['PATH']}"}
    commands = {
        "first `up`": ["up"],
        "first deploy": ["deploy", "add"],
        "deploy of changed code": ["deploy", "add"],
    }
    (directory / "add").mkdir()
    for version, (title, words) in enumerate(commands.items()):
        (directory / "add/handler.py").write_text(HANDLER.format(version))
        log.write_text("")
        timeline = run([*FUNKER, *words], directory, environ)
        report.add(f"{name}: {title}", timeline[-1][0], "s")
        seconds = steps_without_files_s(timeline, log.read_text())
        report.add(f"{name}: {title}, steps that change no file", seconds, "s", target=target)
    report.add(f"{name}: load average", os.getloadavg()[1], "in the last five minutes")


def steps_without_files_s(timeline: Timeline, buildx_log: str) -> float:
    if "exporting to image" in buildx_log:
        return sum(float(seconds or 0) for _, seconds in BUILDKIT_STEP.findall(buildx_log))
    return sum(
        end - start
        for (start, line), (end, _) in itertools.pairwise(timeline)
        if CLASSIC_STEP.search(line)
    )


def web_app(report: Report, directory: Path, environ: Mapping[str, str], rounds: int) -> None:
    (directory / "app").mkdir()
    (directory / "app/Dockerfile").write_text(APP.format(environ["FUNKER_BASE"]))
    versions = itertools.count()

    def build(*command: str) -> Timeline:
        (directory / "app/page.txt").write_text(str(next(versions)))
        return run([*command, "app"], directory, environ)

    report.add("web app: first `funker build`", build(*FUNKER, "build")[-1][0], "s")
    alone, whole, building = [], [], []
    for _ in range(rounds):
        alone.append(build(BUILDX, "build", "--load", "--tag=funker/alone")[-1][0])
        timeline = build(*FUNKER, "build")
        whole.append(timeline[-1][0])
        building.append(whole[-1] - next(at for at, line in timeline if "building " in line))
    floor = statistics.median(alone)
    floor_is = "`docker buildx build` alone"
    report.add(
        "web app: building it after a change, and adding the runtime, median",
        statistics.median(building),
        "s",
        floor=floor,
        floor_is=floor_is,
        target=at_most(floor + MAX_RUNTIME_COST_S, f"{MAX_RUNTIME_COST_S:g} s above the floor"),
    )
    title = "web app: the same with the start of `funker build`, median"
    report.add(title, statistics.median(whole), "s", floor=floor, floor_is=floor_is)
    report.add("web app: load average", os.getloadavg()[0], "in the last minute")


def run(command: Sequence[str], directory: Path, environ: Mapping[str, str]) -> Timeline:
    started_at = time.monotonic()
    with subprocess.Popen(
        command,
        cwd=directory,
        env=environ,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        assert process.stdout is not None
        timeline = [(time.monotonic() - started_at, line) for line in process.stdout]
    if process.returncode:
        output = "".join(line for _, line in timeline)
        raise RuntimeError(f"{shlex.join(command)} failed:\n{output}")
    return [*timeline, (time.monotonic() - started_at, "")]


if __name__ == "__main__":
    main("builds", measure, rounds=5)
