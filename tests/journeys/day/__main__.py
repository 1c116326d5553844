"""Runs `scripts/day`."""

from __future__ import annotations

import argparse
import importlib
import logging
import os
import pkgutil
import secrets
import shutil
import sys
import tempfile
from pathlib import Path

from tests.faults.judge import judge
from tests.journeys.day import evidence, report, users
from tests.journeys.day.deployment import start_deployment
from tests.journeys.day.monitor import ResourceMonitor, StatusMonitor
from tests.journeys.day.plan import MIN_NODES, RELEASE_SEED, Plan, make_plan
from tests.journeys.day.soak import Soak
from tests.journeys.day.user import User

#: Cores that each engine of a swarm needs at `--load 1`.
CORES_PER_NODE = 2


def main(arguments: list[str]) -> int:
    for module in pkgutil.iter_modules(users.__path__):
        importlib.import_module(f"{users.__name__}.{module.name}")
    all_users = {user.name: user for user in User.__subclasses__()}
    parser = _parser(sorted(all_users))
    options = parser.parse_args(arguments)
    if options.judge:
        if not (options.judge / evidence.RULES).is_file():
            parser.error(f"{options.judge} has no evidence of a run: {evidence.RULES} is missing")
        return _judge(options.judge)
    if unknown := {*options.users} - {*all_users}:
        parser.error(f"no such user: {', '.join(unknown)}")
    plan = _plan(options)
    if options.release and not plan.is_complete:
        shortest = make_plan(options.backend, seed=plan.seed, is_short=options.short)
        parser.error(
            f"--release needs all users, {MIN_NODES} nodes on a swarm, and at least "
            f"--minutes {shortest.seconds / 60:.1f} --calm {shortest.calm_s / 60:.1f}"
        )

    logging.disable()  # errors are in the ledger
    print(report.describe_plan(plan), flush=True)
    names = sorted({*(options.users or all_users), StatusMonitor.name, ResourceMonitor.name})
    with start_deployment(options.backend, options.nodes) as deployment:
        soak = Soak(deployment, [all_users[name] for name in names], plan)
        try:
            soak.run()
        finally:
            directory = options.evidence or Path(tempfile.mkdtemp(prefix="funker-day-"))
            print(f"Saving the evidence in {directory}", flush=True)
            evidence.save(soak, directory)
        exit_code = _judge(directory)
    if exit_code == 0 and not options.evidence:
        shutil.rmtree(directory)
        print("Removed the evidence, because the run has passed")
    return exit_code


def _parser(user_names: list[str]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="day")
    parser.add_argument(
        "--release",
        action="store_true",
        help=f"use the seed {RELEASE_SEED}, and refuse a run that can't give each check data",
    )
    parser.add_argument(
        "--short",
        action="store_true",
        help="all users and faults, but no wait for leaks, or for an outage's notifications",
    )
    parser.add_argument("--seed", type=int, help="default: random")
    parser.add_argument(
        "--minutes", type=float, help="default: the shortest run that gives each check data"
    )
    parser.add_argument("--backend", choices=("local", "swarm"), default="local")
    parser.add_argument("--nodes", type=int, default=3, help="engines of the swarm (default 3)")
    parser.add_argument(
        "--load",
        type=float,
        help="3: three times as many steps (default: 1, or less if engines have under two cores)",
    )
    parser.add_argument(
        "--calm",
        type=float,
        metavar="MINUTES",
        help="until the first fault (default: a quarter of the run, or what the leak check needs)",
    )
    parser.add_argument(
        "--evidence", type=Path, metavar="DIR", help="save the evidence here, even if all goes well"
    )
    parser.add_argument(
        "--judge", type=Path, metavar="DIR", help="only judge the evidence of an earlier run"
    )
    parser.add_argument("users", nargs="*", metavar="USER", help=", ".join(user_names))
    return parser


def _plan(options: argparse.Namespace) -> Plan:
    default_seed = RELEASE_SEED if options.release else secrets.randbelow(1_000_000)
    return make_plan(
        options.backend,
        seed=default_seed if options.seed is None else options.seed,
        load=options.load or _default_load(options.backend, options.nodes),
        nodes=options.nodes,
        seconds=None if options.minutes is None else 60 * options.minutes,
        calm_s=None if options.calm is None else 60 * options.calm,
        users=options.users,
        is_short=options.short,
    )


def _default_load(backend: str, nodes: int) -> float:
    """Return the load that this machine can carry. All engines of the swarm share its cores."""
    if backend == "local":
        return 1.0
    return min(1.0, (os.cpu_count() or 1) / (CORES_PER_NODE * nodes))


def _judge(directory: Path) -> int:
    """Print and save the report about the evidence in a directory. Return the exit code."""
    ledger, rules = evidence.load(directory)
    verdict = judge(ledger, rules)
    text = report.describe_verdict(verdict, ledger)
    print(text, flush=True)
    (directory / evidence.REPORT).write_text(text + "\n")
    return int(bool(verdict.violations))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
