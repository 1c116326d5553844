"""Measures what Funker costs apart from calls: an idle controller, and the start of a command.

idle        the CPU time of all processes of a local controller with its gateway: without functions,
            and at the same time of another one with 1,000 functions that have scaled to zero
inspect     the controller's CPU time for `funker inspect` of one function among 200, and among 20
commands    the CPU time of `funker call`, `ls` and `--help`, alternating with `import typer`

`--only NAME` measures one of them.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import time

from benchmarks.report import Figure, Report, at_most_times, main, percentile
from benchmarks.rig import publishing
from benchmarks.rig.local import FUNKER, LocalRig
from benchmarks.rig.processes import cpu_seconds

#: Target: an idle controller's CPU time per second, as a ratio to that of one `import typer`.
MAX_IDLE_RATIO = 0.18
#: Target: its CPU time with the sleeping functions, as a ratio to that without.
MAX_SLEEPING_RATIO = 2
#: Target: its CPU time for an `inspect` among many functions, as a ratio to that among few.
MAX_INSPECT_RATIO = 1.5
FEW_FUNCTIONS, MANY_FUNCTIONS = 20, 200
#: Targets: a command's CPU time as a multiple of that of `import typer`.
MAX_COMMAND_RATIOS = {
    "funker call": 2.9,
    # A guard against regression. `ls` needs the models of all settings, and imports take its time.
    "funker ls": 4.5,
    "funker --help": 3,
}

#: Time for a controller to finish the work of its start and of the deploys.
SETTLE_S = 10
#: A window covers at least two rounds of the controller's periodic work.
WINDOW_S = 10
WINDOWS = 3
COMMAND_TURNS = 15
BASELINE = 'python -c "import typer"'
BASELINE_COMMAND = [sys.executable, "-c", "import typer"]


def measure(report: Report, *, only: str, functions: int) -> None:
    if report.publish and only != "all":
        raise SystemExit("--publish needs all figures, so leave out --only")
    machine = publishing.machine()
    print(machine, flush=True)
    if only in ("all", "idle"):
        idle(report, functions)
    if only in ("all", "inspect"):
        inspect(report)
    if only in ("all", "commands"):
        commands(report)
    if report.publish:
        header = ["| Figure | Funker | Baseline | Ratio |", "|---|---|---|---|"]
        beside_baseline = [figure for figure in report.figures if BASELINE in figure.floor_is]
        rows = [*header, *map(_row, beside_baseline)]
        publishing.replace_section(report, "\n".join([*rows, "", machine]))


def idle(report: Report, functions: int) -> None:
    with LocalRig() as empty, LocalRig() as full:
        empty.start_gateway()
        full.start_gateway()
        full.sleeping_functions(functions)
        agents = (empty.agent_pid, full.agent_pid)
        time.sleep(SETTLE_S)
        windows = [_idle_ms(agents) for _ in range(WINDOWS)]
        starts = [_cpu_ms(BASELINE_COMMAND, empty) for _ in range(COMMAND_TURNS)]
    baseline = percentile(starts, 50)
    without, with_functions = (percentile(samples, 50) for samples in zip(*windows, strict=True))
    report.add(
        "CPU time of an idle controller",
        without,
        "ms/s",
        floor=baseline,
        floor_is=f"one `{BASELINE}` per second",
        target=at_most_times(MAX_IDLE_RATIO, baseline),
    )
    report.add(
        f"CPU time with {functions:,} sleeping functions",
        with_functions,
        "ms/s",
        floor=without,
        floor_is="no functions",
        target=at_most_times(MAX_SLEEPING_RATIO, without),
    )


def _idle_ms(agents: tuple[int, ...]) -> list[float]:
    """Return each controller's CPU milliseconds per second, during one window."""
    before = {agent: cpu_seconds(agent) for agent in agents}
    time.sleep(WINDOW_S)
    return [(cpu_seconds(agent) - before[agent]) * 1000 / WINDOW_S for agent in agents]


def inspect(report: Report) -> None:
    with LocalRig() as few, LocalRig() as many:
        few.sleeping_functions(FEW_FUNCTIONS)
        many.sleeping_functions(MANY_FUNCTIONS)
        time.sleep(SETTLE_S)
        turns = [[_inspect_ms(rig) for rig in (few, many)] for _ in range(COMMAND_TURNS + 1)]
    # The first turn fills caches.
    among_few, among_many = (percentile(samples, 50) for samples in zip(*turns[1:], strict=True))
    report.add(
        f"Controller's CPU time for `funker inspect` among {MANY_FUNCTIONS} functions",
        among_many,
        "ms",
        floor=among_few,
        floor_is=f"{FEW_FUNCTIONS} functions",
        target=at_most_times(MAX_INSPECT_RATIO, among_few),
    )


def _inspect_ms(rig: LocalRig) -> float:
    """Return the controller's CPU time during one `inspect`, which includes its idle work."""
    agent = rig.agent_pid
    before = cpu_seconds(agent)
    _cpu_ms([FUNKER, "inspect", "sleeping-1"], rig, "sleeping-1")
    return (cpu_seconds(agent) - before) * 1000


def commands(report: Report) -> None:
    # By name, the command and a part of its expected output.
    programs = {
        BASELINE: (BASELINE_COMMAND, ""),
        "funker call": ([FUNKER, "call", "add", "x=20", "y=22"], "42"),
        "funker ls": ([FUNKER, "ls"], "add"),
        "funker --help": ([FUNKER, "--help"], "deploy"),
    }
    samples: dict[str, list[float]] = {name: [] for name in programs}
    with LocalRig() as rig:
        rig.function("add", replicas=1, isolation="none")
        for _ in range(COMMAND_TURNS + 1):
            for name, (command, expected) in programs.items():
                samples[name].append(_cpu_ms(command, rig, expected))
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
            target=at_most_times(MAX_COMMAND_RATIOS[name], floor),
        )


def _cpu_ms(command: list[str], rig: LocalRig, expected: str = "") -> float:
    """Run a command whose output must contain `expected`, and return its CPU time."""
    before = _children_cpu_ms()
    done = subprocess.run(
        command, env=rig.user_environment, capture_output=True, text=True, check=False
    )
    if done.returncode or expected not in done.stdout:
        raise RuntimeError(f"{command} failed:\n{done.stdout}{done.stderr}")
    return _children_cpu_ms() - before


def _children_cpu_ms() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1000


def _row(figure: Figure) -> str:
    assert figure.floor is not None
    value = f"{publishing.rounded(figure.value)} {figure.unit}"
    baseline = f"{publishing.rounded(figure.floor)} {figure.unit} with {figure.floor_is}"
    return f"| {figure.name} | {value} | {baseline} | {figure.ratio:.2f} |"


if __name__ == "__main__":
    main(
        "overhead",
        measure,
        publishes=True,
        only=("all", "idle", "inspect", "commands"),
        functions=1000,
    )
