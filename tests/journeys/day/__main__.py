"""Runs `scripts/day`."""

from __future__ import annotations

import argparse
import importlib
import logging
import os
import pkgutil
import sys
import tempfile
import time
from pathlib import Path

from tests.journeys.day import evidence, report, users
from tests.journeys.day.deployment import start_deployment
from tests.journeys.day.judge import judge_controller_log
from tests.journeys.day.monitor import Monitor
from tests.journeys.day.soak import Soak
from tests.journeys.day.user import User

#: Cores that each engine of a swarm needs at `--load 1`.
CORES_PER_NODE = 2


def main() -> int:
    for module in pkgutil.iter_modules(users.__path__):
        importlib.import_module(f"{users.__name__}.{module.name}")
    all_users = {user.name: user for user in User.__subclasses__()}
    parser = argparse.ArgumentParser(prog="day")
    parser.add_argument("--minutes", type=float, default=40, help="default 40")
    parser.add_argument("--backend", choices=("local", "swarm"), default="local")
    parser.add_argument("--nodes", type=int, default=3, help="engines of the swarm (default 3)")
    parser.add_argument(
        "--load",
        type=float,
        help="3: three times as many turns (default: 1, or less if engines have under two cores)",
    )
    parser.add_argument(
        "--calm", type=float, metavar="MINUTES", help="until the first fault (default: a quarter)"
    )
    parser.add_argument(
        "--evidence", type=Path, metavar="DIR", help="save the evidence here, even if all goes well"
    )
    parser.add_argument("users", nargs="*", metavar="USER", help=", ".join(all_users))
    chosen = parser.parse_args()
    if unknown := {*chosen.users} - {*all_users}:
        parser.error(f"no such user: {', '.join(unknown)}")
    logging.disable()  # errors are in the ledger
    wanted = [all_users[name] for name in {*(chosen.users or all_users), Monitor.name}]
    calm = chosen.minutes / 4 if chosen.calm is None else chosen.calm
    load = chosen.load or _default_load(chosen.backend, chosen.nodes)
    print(f"--load {load:.2g}", flush=True)
    with start_deployment(chosen.backend, chosen.nodes) as deployment:
        soak = Soak(deployment, wanted, seconds=60 * chosen.minutes, calm=60 * calm, load=load)
        try:
            soak.run()
        except BaseException:
            _save(soak, chosen.evidence)
            raise
        with tempfile.TemporaryDirectory(prefix="funker-day-") as logs:
            deployment.save_logs(Path(logs, "logs"))
            soak.violations += judge_controller_log(
                evidence.controller_log(Path(logs)), time.time()
            )
        if soak.violations or chosen.evidence:
            directory = _save(soak, chosen.evidence)
            print(
                report.violations_with_log(soak.violations, evidence.controller_log(directory)),
                end="\n\n",
            )
        print(report.table(soak.operations, deployment.harness.ledger().started, soak.violations))
        print(report.unmeasured(soak.usage), flush=True)
    return int(bool(soak.violations))


def _default_load(backend: str, nodes: int) -> float:
    """Return the load that this machine can carry. All engines of the swarm share its cores."""
    if backend == "local":
        return 1.0
    return min(1.0, (os.cpu_count() or 1) / (CORES_PER_NODE * nodes))


def _save(soak: Soak, directory: Path | None) -> Path:
    directory = directory or Path(tempfile.mkdtemp(prefix="funker-day-"))
    print(f"The evidence is in {directory}", flush=True)
    evidence.save(soak, directory)
    return directory


if __name__ == "__main__":
    sys.exit(main())
