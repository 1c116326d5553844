"""Measures repeated deploys of a project with many functions, compared with `docker stack deploy`.

The floor is Docker's own command for the same services, written by `funker config --compose`, from
the same registry. All times include the command's startup.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.report import Report, at_most, main, percentile

FUNCTIONS = 20
TURNS = 5
#: The target for an unchanged project, as a multiple of the time of Docker's own command.
MAX_RATIO = 1.5
#: The target for `funker update`, in seconds beyond the time of `funker restart`.
MAX_UPDATE_EXTRA_S = 1.0
STACK = "bench-project"


def measure(report: Report, *, functions: int, turns: int) -> None:
    directory = Path(tempfile.mkdtemp(prefix="funker-bench-"))
    project = Project(directory, functions)
    try:
        project.funker("up", "--http", "off")
        report.add(f"{functions} functions, first deploy", project.funker("deploy"), "s")
        again = [project.funker("deploy") for _ in range(turns)]
        project.change("f0")
        one = project.funker("deploy")
        _compare_update_with_restart(report, project, turns)
        stack = project.stack_file()
        project.funker("rm", "-y", *project.names)
        docker = ["docker", "stack", "deploy", "--detach=true", "-c", str(stack), STACK]
        project.run(docker)
        floors = [project.run(docker) for _ in range(turns)]
        floor = percentile(floors, 50)
        report.add(
            f"{functions} functions, unchanged, median",
            percentile(again, 50),
            "s",
            floor=floor,
            floor_is="docker stack deploy of the same services",
            target=at_most(MAX_RATIO * floor, f"{MAX_RATIO} times as long"),
        )
        report.add(f"{functions} functions, one of them changed", one, "s")
    finally:
        subprocess.run(["docker", "stack", "rm", STACK], check=False, capture_output=True)
        shutil.rmtree(directory)


def _compare_update_with_restart(report: Report, project: Project, turns: int) -> None:
    updates, restarts = [], []
    for turn in range(turns):
        updates.append(project.funker("update", "f0", "--env", f"TURN={turn}"))
        restarts.append(project.funker("restart", "f0"))
    floor = percentile(restarts, 50)
    report.add(
        "update of a variable, median",
        percentile(updates, 50),
        "s",
        floor=floor,
        floor_is="funker restart",
        target=at_most(floor + MAX_UPDATE_EXTRA_S, f"{MAX_UPDATE_EXTRA_S:g} s longer"),
    )


class Project:
    """A directory with so many small functions, each with one replica."""

    def __init__(self, directory: Path, functions: int) -> None:
        self.names = [f"f{number}" for number in range(functions)]
        self._directory = directory
        lines = ["name: bench", "defaults: {replicas: 1, isolation: process}", "functions:"]
        for name in self.names:
            (directory / name).mkdir()
            (directory / name / "handler.py").write_text(f"def handle(): return {name!r}\n")
            lines.append(f"  {name}: {{source: {name}}}")
        (directory / "funker.yaml").write_text("\n".join(lines) + "\n")

    def change(self, name: str) -> None:
        with (self._directory / name / "handler.py").open("a") as file:
            file.write("# another version\n")

    def stack_file(self) -> Path:
        command = [*FUNKER, "config", "--compose"]
        done = subprocess.run(command, cwd=self._directory, check=True, stdout=subprocess.PIPE)
        file = self._directory / "stack.yaml"
        file.write_bytes(done.stdout)
        return file

    def funker(self, *words: str) -> float:
        return self.run([*FUNKER, *words])

    def run(self, command: list[str]) -> float:
        """Run the command, and return the seconds that the command took."""
        began = time.monotonic()
        done = subprocess.run(
            command, cwd=self._directory, capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)}: {done.stderr[-2000:]}")
        return time.monotonic() - began


FUNKER = [sys.executable, "-m", "funker.cli.main"]

if __name__ == "__main__":
    if not os.environ.get("FUNKER_REGISTRY") and (lab := os.environ.get("FUNKER_LAB_DIR")):
        started = subprocess.run(
            ["scripts/lab", "registry"], check=True, stdout=subprocess.PIPE, text=True
        )
        os.environ["FUNKER_REGISTRY"] = started.stdout.strip()
    main("projects", measure, functions=FUNCTIONS, turns=TURNS)
