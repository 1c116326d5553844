"""Background jobs per second, and the duration of a ten-step workflow.

Each contender has a client process in `apps`. `apps/client.py` has the load, which all share.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import free_port, responds, running
from benchmarks.rivals import installed
from benchmarks.rivals.apps.client import STEPS
from benchmarks.rivals.comparison import Comparison, Contender, Schedule, Turn
from benchmarks.rivals.installed import WORKERS
from tests import postgres

#: Targets: ratios to Celery's and RQ's rates, and a ratio to Temporal's duration.
MIN_RATE_RATIO = 1.0
MIN_RQ_RATIO = 3.0
MAX_TEMPORAL_RATIO = 1.0
#: A guard against regression. DBOS commits once for a step, in the caller's process. Funker makes
#: two requests, and deferring the second would cost the automatic recovery between steps.
MAX_DBOS_RATIO = 2.7
#: Pause after each turn, so that deferred work such as Funker's history doesn't slow down the next.
SETTLE_S = 0.5

TEMPORAL_SETTINGS = (
    "frontend.enableServerVersionCheck=false",  # it would send usage reports
    "system.enableActivityEagerExecution=true",
    # The default of 20 polls a second would add up to 50 ms to each task.
    "history.transferProcessorMaxPollRPS=10000",
)
APPS = "benchmarks.rivals.apps"
JOB_HANDLER = "def handle(value):\n    return value + 1\n"
WORKFLOW_HANDLER = f"""
import funker

def increment(value):
    return value + 1

def handle(value):
    for number in range({STEPS}):
        value = funker.step(f"step {{number}}", increment, value)
    return value
"""

NO_ISOLATION = Contender(
    "Funker, isolation none",
    "fsync, at most once",
    "Commits each job, its start and its result to SQLite with fsync, and each step before and"
    " after it runs. A job whose replica dies is listed as lost, and no step runs twice unnoticed.",
)
PROCESS_ISOLATION = Contender(
    "Funker, isolation process, preload",
    "a fresh process per job",
    "The same, and each job runs in a fresh, sandboxed process.",
)
CONTAINER_ISOLATION = Contender(
    "Funker, isolation container (default)",
    "a fresh replica per job",
    "The same, and each job runs in a fresh replica. On the local backend, that is a process.",
)
ISOLATIONS = {NO_ISOLATION: "none", PROCESS_ISOLATION: "process", CONTAINER_ISOLATION: "container"}
CELERY = Contender(
    "Celery",
    "Redis with fsync",
    f"{WORKERS} long-lived worker processes, and Redis with `appendfsync always`. A task is"
    " acknowledged before it runs: if the worker is killed, the task and the rest of its chain"
    " stay pending.",
)
RQ = Contender(
    "RQ",
    "a fork per job, no fsync",
    f"{WORKERS} workers that fork for each job. Redis has its default snapshots, so a power cut"
    " loses recent jobs.",
)
DBOS = Contender(
    "DBOS",
    "in the caller's process",
    "Commits to PostgreSQL with fsync. The work runs in threads of the submitting process, without"
    " a queue or a worker. A step is committed only after it has run, so an interrupted step runs"
    " again.",
)
TEMPORAL = Contender(
    "Temporal",
    "server and worker",
    f"The development server on SQLite with WAL and fsync, and {WORKERS} workers without the"
    " workflow sandbox. Each step is an activity, which is committed before and after it runs.",
)


class Client:
    """A contender's client process."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def measure(self, load: str, seconds: int) -> Turn:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(load, seconds, file=self._process.stdin, flush=True)
        result = self._process.stdout.readline()
        if not result:
            raise RuntimeError(f"{self._process.args!r} failed, see above")
        time.sleep(SETTLE_S)
        return Turn(*map(float, result.split()))


def compare_jobs(schedule: Schedule) -> list[Comparison]:
    with contextlib.ExitStack() as stack:
        clients = stack.enter_context(_funker(JOB_HANDLER))
        clients[CELERY] = stack.enter_context(_celery())
        clients[DBOS] = stack.enter_context(_dbos())
        clients[RQ] = stack.enter_context(_rq())
        loads = {name: partial(client.measure, "jobs") for name, client in clients.items()}
        results = _shortened(schedule).run(
            {name: loads[name] for name in (NO_ISOLATION, CELERY, PROCESS_ISOLATION, RQ)},
            {name: loads[name] for name in (DBOS, CONTAINER_ISOLATION)},
        )
    forking = {name: results.pop(name) for name in (PROCESS_ISOLATION, RQ)}
    compared = partial(Comparison.of_turns, "Background jobs", "jobs/s")
    return [
        compared(forking, reference=RQ, target_ratio=MIN_RQ_RATIO),
        compared(results, reference=CELERY, target_ratio=MIN_RATE_RATIO),
    ]


def compare_workflows(schedule: Schedule) -> list[Comparison]:
    with contextlib.ExitStack() as stack:
        clients = stack.enter_context(_funker(WORKFLOW_HANDLER))
        clients[CELERY] = stack.enter_context(_celery())
        clients[DBOS] = stack.enter_context(_dbos())
        clients[TEMPORAL] = stack.enter_context(_temporal())
        loads = {name: partial(client.measure, "workflows") for name, client in clients.items()}
        results = _shortened(schedule).run(
            {name: loads[name] for name in (NO_ISOLATION, DBOS, TEMPORAL)},
            {name: loads[name] for name in (CELERY, CONTAINER_ISOLATION)},
        )
    beside_temporal = {NO_ISOLATION: results[NO_ISOLATION], TEMPORAL: results.pop(TEMPORAL)}
    return [
        Comparison.of_turns(
            f"Workflow of {STEPS} steps",
            "ms",
            turns,
            reference=rival,
            target_ratio=ratio,
            higher_is_better=False,
        )
        for rival, turns, ratio in (
            (DBOS, results, MAX_DBOS_RATIO),
            (TEMPORAL, beside_temporal, MAX_TEMPORAL_RATIO),
        )
    ]


def _shortened(schedule: Schedule) -> Schedule:
    """Shorter turns suffice here, because a job's commits precede its result."""
    return Schedule(schedule.turns, schedule.short_seconds)


@contextlib.contextmanager
def _funker(handler: str) -> Iterator[dict[Contender, Client]]:
    with LocalRig() as rig, contextlib.ExitStack() as stack:
        clients = {}
        for contender, isolation in ISOLATIONS.items():
            name = f"work-{isolation}"
            preload = ["--preload"] if isolation == "process" else []
            rig.deploy(name, handler, "--isolation", isolation, *preload)
            env = {**rig.user_environment, "FUNCTION": name}
            clients[contender] = stack.enter_context(_client(Path(sys.executable), "funker", env))
        yield clients


@contextlib.contextmanager
def _celery() -> Iterator[Client]:
    python = installed.python()
    worker = [str(python), "-m", "celery", f"--app={APPS}.celery_tasks", "worker"]
    with (
        _redis("--appendonly", "yes", "--appendfsync", "always") as env,
        running([*worker, f"--concurrency={WORKERS}"], env=env),
        _client(python, "celery", env) as client,
    ):
        yield client


@contextlib.contextmanager
def _rq() -> Iterator[Client]:
    python = installed.python()
    with _redis() as env, contextlib.ExitStack() as stack:
        for _ in range(WORKERS):
            stack.enter_context(running([python, "-m", f"{APPS}.rq_tasks", "worker"], env=env))
        yield stack.enter_context(_client(python, "rq", env))


@contextlib.contextmanager
def _dbos() -> Iterator[Client]:
    programs = postgres.programs()
    if programs is None:
        raise SystemExit("DBOS needs PostgreSQL: apt-get install postgresql")
    with (
        tempfile.TemporaryDirectory(prefix="funker-bench-") as home,
        postgres.server(programs, durable=True) as server,
    ):
        env = {**installed.environment(Path(home)), "DATABASE_URL": server.database()}
        with _client(installed.python(), "dbos", env) as client:
            yield client


@contextlib.contextmanager
def _temporal() -> Iterator[Client]:
    python = installed.python()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="funker-bench-")))
        port, http_port = free_port(), free_port()
        env = {**installed.environment(home), "TEMPORAL_ADDRESS": f"127.0.0.1:{port}"}
        server = [str(installed.temporal()), "server", "start-dev", "--headless", "--ip=127.0.0.1"]
        server += [f"--port={port}", f"--http-port={http_port}", f"--db-filename={home}/db"]
        server += ["--sqlite-pragma=journal_mode=WAL", "--sqlite-pragma=synchronous=FULL"]
        server += [f"--dynamic-config-value={setting}" for setting in TEMPORAL_SETTINGS]
        namespace = f"http://127.0.0.1:{http_port}/api/v1/namespaces/default"
        stack.enter_context(running(server, env=env, is_ready=lambda: responds(namespace)))
        worker = [str(python), "-m", f"{APPS}.temporal_tasks", "worker"]
        for _ in range(WORKERS):
            stack.enter_context(running(worker, env=env))
        yield stack.enter_context(_client(python, "temporal", env))


@contextlib.contextmanager
def _redis(*options: str) -> Iterator[dict[str, str]]:
    """Run Redis on a Unix socket, and yield the environment for its clients."""
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as home:
        socket = Path(home, "redis.sock")
        env = {**installed.environment(Path(home)), "REDIS_SOCKET": str(socket)}
        command = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--dir", home]
        with running([*command, *options], env=env, is_ready=socket.exists):
            yield env


@contextlib.contextmanager
def _client(python: Path, product: str, env: Mapping[str, str]) -> Iterator[Client]:
    command = [str(python), "-m", f"{APPS}.{product}_tasks"]
    with subprocess.Popen(
        command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield Client(process)
        finally:
            process.kill()
