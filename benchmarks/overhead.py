"""Measures what Funker costs apart from calls: an idle controller, and the start of a command.

idle        the CPU time of all processes of a local controller with its gateway: without functions,
            and at the same time of another one with 1,000 functions that have scaled to zero
commands    the CPU time of `funker call`, `ls` and `--help`, alternating with `import typer`

`--only idle` and `--only commands` measure one of them.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import time

from benchmarks.report import Figure, Report, at_most, main, percentile
from benchmarks.rig import publishing
from benchmarks.rig.local import FUNKER, LocalRig
from benchmarks.rig.processes import cpu_seconds

#: Targets: CPU milliseconds per second of an idle controller, and those that the functions add.
MAX_IDLE_MS = 15
MAX_EXTRA_MS = 20
#: Target: a command's CPU time as a multiple of that of `import typer`.
MAX_COMMAND_RATIO = 3

#: Time for a controller to finish the work of its start and of the deploys.
SETTLE_S = 10
#: A window covers at least two rounds of the controller's periodic work.
WINDOW_S = 10
WINDOWS = 3
COMMAND_TURNS = 15
BASELINE = 'python -c "import typer"'


def measure(report: Report, *, only: str, functions: int) -> None:
    if report.publish and only != "all":
        raise SystemExit("--publish needs all figures, so leave out --only")
    machine = publishing.machine()
    print(machine, flush=True)
    if only in ("all", "idle"):
        idle(report, functions)
    if only in ("all", "commands"):
        commands(report)
    if report.publish:
        header = ["| Figure | Funker | Baseline | Target |", "|---|---|---|---|"]
        rows = [*header, *map(_row, report.figures)]
        publishing.replace_section(report, "\n".join([*rows, "", machine]))


def idle(report: Report, functions: int) -> None:
    with LocalRig() as empty, LocalRig() as full:
        empty.start_gateway()
        full.start_gateway()
        full.sleeping_functions(functions)
        agents = (empty.agent_pid, full.agent_pid)
        time.sleep(SETTLE_S)
        windows = [_idle_ms(agents) for _ in range(WINDOWS)]
    without, with_functions = (percentile(samples, 50) for samples in zip(*windows, strict=True))
    report.add(
        "CPU time of an idle controller",
        without,
        "ms/s",
        target=at_most(MAX_IDLE_MS, f"{MAX_IDLE_MS / 10:g} % of a core"),
    )
    report.add(
        f"CPU time with {functions:,} sleeping functions",
        with_functions,
        "ms/s",
        floor=without,
        floor_is="no functions",
        target=at_most(without + MAX_EXTRA_MS, f"{MAX_EXTRA_MS} ms/s more"),
    )


def _idle_ms(agents: tuple[int, ...]) -> list[float]:
    """Return each controller's CPU milliseconds per second, during one window."""
    before = {agent: cpu_seconds(agent) for agent in agents}
    time.sleep(WINDOW_S)
    return [(cpu_seconds(agent) - before[agent]) * 1000 / WINDOW_S for agent in agents]


def commands(report: Report) -> None:
    # By name, the command and a part of its expected output.
    programs = {
        BASELINE: ([sys.executable, "-c", "import typer"], ""),
        "funker call": ([FUNKER, "call", "add", "x=20", "y=22"], "42"),
        "funker ls": ([FUNKER, "ls"], "add"),
        "funker --help": ([FUNKER, "--help"], "deploy"),
    }
    samples: dict[str, list[float]] = {name: [] for name in programs}
    with LocalRig() as rig:
        rig.function("add", replicas=1, isolation="none")
        for _ in range(COMMAND_TURNS + 1):
            for name, (command, expected) in programs.items():
                before = _children_cpu_ms()
                done = subprocess.run(
                    command, env=rig.user_environment, capture_output=True, text=True, check=False
                )
                samples[name].append(_children_cpu_ms() - before)
                if done.returncode or expected not in done.stdout:
                    raise RuntimeError(f"{name} failed:\n{done.stdout}{done.stderr}")
    # The first turn fills caches.
    medians = {name: percentile(measured[1:], 50) for name, measured in samples.items()}
    floor = medians.pop(BASELINE)
    for name, median in medians.items():
        report.add(
            f"CPU time of `{name}`",
            median,
            "ms",
            floor=floor,
            floor_is=f"`{BASELINE}`",
            target=at_most(MAX_COMMAND_RATIO * floor, f"{MAX_COMMAND_RATIO} times the baseline"),
        )


def _children_cpu_ms() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1000


def _row(figure: Figure) -> str:
    assert figure.target is not None
    baseline = ""
    if figure.floor is not None:
        baseline = f"{publishing.rounded(figure.floor)} {figure.unit} with {figure.floor_is}"
    value = f"{publishing.rounded(figure.value)} {figure.unit}"
    target = f"at most {figure.target.rule}: {'met' if figure.met else 'missed'}"
    return f"| {figure.name} | {value} | {baseline} | {target} |"


if __name__ == "__main__":
    main("overhead", measure, publishes=True, only=("all", "idle", "commands"), functions=1000)
