"""Measures a warm call in each language, compared with running the same program directly.

Each program counts the bytes of its input. In a direct run, the benchmark starts the program, sends
the input and reads the output. As a function, the program also gets a fresh process for each call.
Calls alternate with direct runs. For handlers in Python and JavaScript, the interpreter starts
before the call arrives, which gives them an advantage over the direct run.

Skips languages whose tools aren't installed. Needs no engine.
"""

from __future__ import annotations

import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from benchmarks.report import Report, at_most_times, main, percentile
from benchmarks.rig.local import LocalRig
from funker.images.source.reader import read_source

#: Turns, and the seconds before each, in which the function's next process gets ready.
TURNS, SETTLE_S = 30, 0.15
#: Targets, as ratios to the run by hand. The faster a program starts, the more the call adds. The
#: start of the other languages varies by more than a call adds.
MAX_RATIOS = {"Python": 1.0, "JavaScript": 1.0, "Bash": 2.1, "Perl": 2.25, "Go": 3.0}
BODY = b"to be or not to be"


class Program(NamedTuple):
    """A function in one file, the command that it needs, and the command to run it by hand."""

    needs: str
    file: str
    code: str
    by_hand: tuple[str, ...] = ()


_PYTHON = "import sys; print(len(sys.stdin.buffer.read()))"
_JAVASCRIPT = "console.log(fs.readFileSync(0).length)"
PROGRAMS = {
    "Python": Program(
        "python3", "handler.py", "def handle(body): return len(body)", ("python3", "-c", _PYTHON)
    ),
    "JavaScript": Program(
        "node",
        "handler.mjs",
        "export const handle = (body) => body.length",
        ("node", "-e", _JAVASCRIPT),
    ),
    "Bash": Program("bash", "handler.sh", "wc -c"),
    "Perl": Program("perl", "handler.pl", "local $/; print length <STDIN>"),
    "PHP": Program("php", "handler.php", "<?= strlen(stream_get_contents(STDIN));"),
    "Ruby": Program("ruby", "handler.rb", "print $stdin.read.size"),
    "Go": Program(
        "go",
        "main.go",
        'package main; import ("fmt"; "io"; "os")\n'
        "func main() { body, _ := io.ReadAll(os.Stdin); fmt.Print(len(body)) }",
    ),
    "Java": Program(
        "javac",
        "Handler.java",
        "class Handler { public static void main(String[] a) throws Exception {"
        " System.out.print(System.in.readAllBytes().length); } }",
    ),
}


def measure(report: Report) -> None:
    with LocalRig() as rig, tempfile.TemporaryDirectory() as root:
        for language, program in PROGRAMS.items():
            if shutil.which(program.needs) is None:
                print(f"{language}: there is no {program.needs} here", flush=True)
                continue
            name = language.lower()
            directory = Path(root, name)
            directory.mkdir()
            (directory / program.file).write_text(program.code)
            rig.function(
                name, replicas=1, source=directory, isolation="process", preload=True, slots=1
            )
            compare(report, rig, language, by_hand(program, directory), directory)
            rig.scale(name, 0)


def by_hand(program: Program, directory: Path) -> tuple[str, ...]:
    """Return the command that runs the program by hand. Builds the program first if necessary."""
    source = read_source(directory)
    if source.build is not None:
        subprocess.run(["sh", "-c", source.build.command], cwd=directory, check=True)
    return program.by_hand or source.command


def compare(
    report: Report, rig: LocalRig, language: str, command: tuple[str, ...], directory: Path
) -> None:
    """Measure calls and runs by hand in turns."""
    calls = []
    programs = []
    for _ in range(TURNS):
        time.sleep(SETTLE_S)
        began = time.perf_counter()
        result = rig.call(language.lower(), BODY)
        between = time.perf_counter()
        done = subprocess.run(
            command, cwd=directory, input=BODY, stdout=subprocess.PIPE, check=True
        )
        calls.append((between - began) * 1000)
        programs.append((time.perf_counter() - between) * 1000)
        if not int(result) == int(done.stdout) == len(BODY):
            raise AssertionError(f"{language}: {result!r}, {done.stdout!r}")
    floor = percentile(programs, 50)
    max_ratio = MAX_RATIOS.get(language)
    report.add(
        f"warm call in {language}, median",
        percentile(calls, 50),
        "ms",
        floor=floor,
        floor_is="the same program run by hand",
        target=at_most_times(max_ratio, floor) if max_ratio else None,
    )


if __name__ == "__main__":
    main("languages", measure)
