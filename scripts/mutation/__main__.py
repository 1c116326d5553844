"""Runs a sample of mutants, and prints the survivors and the scores: SEED COUNT [NAME...]."""

from __future__ import annotations

import gc
import importlib
import random
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import get_args

from mutation.execution import Run, Verdict, imported_as, run_tests, temporary_bytecode
from mutation.mutants import Mutant, mutants_of
from mutation.targets import ROOT, select

#: Imported before the forks, which would each take a second for them. No module of Funker may be.
LIBRARIES = ("docker", "hypothesis.strategies", "pydantic.main", "sqlalchemy", "typer", "zmq")
BASELINE_CPU_LIMIT_S = 600.0
#: A mutant's tests may take this many times the CPU time that they take without it.
SLOWDOWN_LIMIT = 4


def main(seed: int, count: int, names: Sequence[str]) -> int:
    mutants = [mutant for target in select(names) for mutant in mutants_of(target)]
    sample = random.Random(seed).sample(mutants, min(count, len(mutants)))
    sample.sort(key=lambda mutant: (mutant.target, mutant.line))
    print(f"seed {seed}: {len(sample)} of {len(mutants)} mutants")
    for library in LIBRARIES:
        importlib.import_module(library)
    gc.freeze()  # or each fork would search the syntax trees for garbage

    baseline_s = {}
    for tests in dict.fromkeys(tests for mutant in sample for tests in mutant.target.tests):
        run = run_tests(tests, cpu_limit_s=BASELINE_CPU_LIMIT_S)
        if run.verdict != "survived":
            print(f"{run.output}\n{tests} doesn't pass without a mutant", file=sys.stderr)
            return 1
        print(f"passes in {run.cpu_s:.1f} s without a mutant: {tests}")
        baseline_s[tests] = run.cpu_s

    verdicts = {}
    for number, mutant in enumerate(sample, 1):
        run = judge(mutant, baseline_s)
        verdicts[mutant] = run.verdict
        failed = "".join(line for line in run.output.split("\n") if line.startswith("FAILED"))
        test = failed.removeprefix("FAILED").partition(" - ")[0]
        print(f"{number}/{len(sample)} {run.verdict} {mutant.target.path}:{mutant.line}{test}")
    print_report(verdicts)
    return 0


def judge(mutant: Mutant, baseline_s: Mapping[str, float]) -> Run:
    """Run the mutant's files and directories of tests in turn, until one of them doesn't pass."""
    with imported_as(ROOT / mutant.target.path, mutant.source()):
        for tests in mutant.target.tests:
            run = run_tests(tests, cpu_limit_s=SLOWDOWN_LIMIT * max(baseline_s[tests], 1.0))
            if run.verdict != "survived":
                break
    return run


def print_report(verdicts: Mapping[Mutant, Verdict]) -> None:
    counts: dict[str, Counter[Verdict]] = {}
    for mutant, verdict in verdicts.items():
        counts.setdefault(mutant.target.area, Counter())[verdict] += 1
        if verdict in ("survived", "invalid"):
            print(f"\n{mutant.target.path}:{mutant.line}: {verdict}", *mutant.diff(), sep="\n")
    counts["all"] = Counter(verdicts.values())
    columns = get_args(Verdict)
    print(f"\n{'':14}", *(f"{column:>9}" for column in (*columns, "score")))
    for area, row in counts.items():
        noticed = row["caught"] + row["timeout"]
        judged = noticed + row["survived"]
        score = f"{noticed / judged:.1%}" if judged else "-"
        print(f"{area:14}", *(f"{row[column]:9}" for column in columns), f"{score:>9}")


if __name__ == "__main__":
    try:
        with temporary_bytecode():
            sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]))
    except KeyboardInterrupt:
        sys.exit(130)
