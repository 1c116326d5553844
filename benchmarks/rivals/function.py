"""Python functions over HTTP, on the local backend: an empty one, and two that do some work."""

from __future__ import annotations

import contextlib
import inspect
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds, free_port, responds, running
from benchmarks.rivals import installed, traefik
from benchmarks.rivals.apps import handlers
from benchmarks.rivals.comparison import Comparison, Contender, Load, Schedule, Turn
from benchmarks.rivals.installed import WORKERS

CONNECTIONS = 16
#: Targets, as ratios to Traefik with FastAPI.
MIN_RATE_RATIO = 1.0
MAX_CPU_RATIO = 1.2
MIN_WAITING_RATE_RATIO = 0.85
MIN_SLOTS_RATE_RATIO = 0.95
SLOTS = 32
#: Time after a load in which Funker writes the history of the calls. Its CPU time counts.
HISTORY_DELAY_S = 1.5

Handler = Callable[[str], str]
QUERY = "?name=Ada"
EXPECTED = "Hello, Ada!"

NO_ISOLATION = Contender(
    "Funker, isolation none",
    "autoscaling, call history",
    "Autoscales. Each call has a deadline, runs at most once, and gets a history record.",
)
WITH_SLOTS = Contender(
    f"Funker, isolation none, {SLOTS} slots",
    "threads in one replica",
    "The same, but limited to one replica, which runs the calls in threads as FastAPI does.",
)
PROCESS_ISOLATION = Contender(
    "Funker, isolation process",
    "a fresh process per call",
    "The same, and each call runs in a fresh, sandboxed process, which imports the handler.",
)
PRELOAD = Contender(
    "Funker, isolation process, preload",
    "a sandboxed fork per call",
    "Autoscales. Each call runs in a fresh, sandboxed fork of a process that has imported the"
    " handler. It has a deadline, runs at most once, and gets a history record.",
)
CONTAINER_ISOLATION = Contender(
    "Funker, isolation container (default)",
    "a fresh replica per call",
    "The same, and each call runs in a fresh replica: a container on a swarm, a process locally.",
)
FASTAPI = Contender(
    "Traefik + FastAPI",
    "fixed workers, no history",
    f"A `def` endpoint on {WORKERS} Uvicorn workers with uvloop and httptools. No autoscaling, no"
    " deadline for the handler, no record of calls.",
)
FRAMEWORK = Contender(
    "functions-framework",
    "no proxy, no history",
    f"{WORKERS} Gunicorn workers, called directly. Routing, scaling and records are left to a"
    " platform, whose cost isn't included.",
)


class Server(NamedTuple):
    url: str
    #: The roots of all process trees that serve a request.
    pids: Sequence[int]
    #: Time after a load in which the server still works for it.
    settle_s: float = 0.0


def compare_empty(schedule: Schedule) -> list[Comparison]:
    """Compare the rates, and the CPU time of all server processes."""
    with local() as (rig, gateway, home), _fastapi(home, handlers.empty) as fastapi:
        funker = partial(_funker, rig, gateway, handlers.empty)
        with _framework(home) as framework:
            results = schedule.run(
                {NO_ISOLATION: funker("none"), FASTAPI: partial(load, rig, fastapi)},
                {
                    FRAMEWORK: partial(load, rig, framework),
                    PROCESS_ISOLATION: funker("process"),
                    CONTAINER_ISOLATION: funker("container"),
                },
            )
    work = "Empty function"
    costs = {name: [turn.cpu_us for turn in turns] for name, turns in results.items()}
    return [
        rates(work, results, MIN_RATE_RATIO),
        Comparison(work, "µs CPU/request", costs, FASTAPI, MAX_CPU_RATIO, higher_is_better=False),
    ]


def compare_waiting(schedule: Schedule) -> list[Comparison]:
    work = f"Function that waits {handlers.WAIT_S * 1000:g} ms"
    with local() as (rig, gateway, home), _fastapi(home, handlers.waiting) as fastapi:
        funker = partial(_funker, rig, gateway, handlers.waiting, "none")
        results = schedule.run(
            {
                NO_ISOLATION: funker(),
                WITH_SLOTS: funker(f"--slots={SLOTS}", "--max=1", name="slots"),
                FASTAPI: partial(load, rig, fastapi),
            }
        )
    targets = {NO_ISOLATION: MIN_WAITING_RATE_RATIO, WITH_SLOTS: MIN_SLOTS_RATE_RATIO}
    return [
        rates(work, {name: results[name] for name in (subject, FASTAPI)}, ratio)
        for subject, ratio in targets.items()
    ]


def compare_computing(schedule: Schedule) -> list[Comparison]:
    work = f"Function with {handlers.CPU_S * 1000:g} ms of CPU time"
    return [rates(work, _measure(handlers.computing, schedule), None)]


def rates(
    work: str, results: dict[Contender, list[Turn]], target_ratio: float | None
) -> Comparison:
    return Comparison.of_turns(
        work, "requests/s", results, reference=FASTAPI, target_ratio=target_ratio
    )


def handler_file(handler: Handler) -> str:
    """Return the text of a `handler.py` for one of `handlers`."""
    return f"{inspect.getsource(handlers)}\n\nhandle = {handler.__name__}\n"


def uvicorn_arguments(port: int) -> list[str]:
    """Return the interpreter's arguments that serve `handlers` with FastAPI."""
    app = "benchmarks.rivals.apps.fastapi_hello:app"
    return ["-m", "uvicorn", app, f"--port={port}", f"--workers={WORKERS}", "--no-access-log"]


def _measure(handler: Handler, schedule: Schedule) -> dict[Contender, list[Turn]]:
    with local() as (rig, gateway, home), _fastapi(home, handler) as fastapi:
        funker = _funker(rig, gateway, handler, "none")
        return schedule.run({NO_ISOLATION: funker, FASTAPI: partial(load, rig, fastapi)})


@contextlib.contextmanager
def local() -> Iterator[tuple[LocalRig, str, Path]]:
    """Yield a controller, the address of its gateway, and a home directory for the rivals."""
    with tempfile.TemporaryDirectory(prefix="funker-bench-") as home, LocalRig() as rig:
        yield rig, rig.start_gateway(), Path(home)


def load(rig: LocalRig, server: Server, seconds: int) -> Turn:
    before = cpu_seconds(*server.pids)
    measured = rig.run("wrk.py", server.url, CONNECTIONS, seconds, EXPECTED)
    time.sleep(server.settle_s)
    cpu_us = (cpu_seconds(*server.pids) - before) / measured["requests"] * 1e6
    return Turn(measured["rate"], measured["p99_ms"], cpu_us)


def _funker(
    rig: LocalRig, gateway: str, handler: Handler, isolation: str, *options: str, name: str = ""
) -> Load:
    name = name or f"hello-{isolation}"
    code = handler_file(handler)
    return funker_load(rig, gateway, f"--isolation={isolation}", *options, name=name, code=code)


def funker_load(rig: LocalRig, gateway: str, *options: str, name: str, code: str) -> Load:
    rig.deploy(name, code, "--public", *options)
    server = Server(f"http://{gateway}/function/{name}{QUERY}", [rig.agent_pid], HISTORY_DELAY_S)
    return partial(load, rig, server)


@contextlib.contextmanager
def _fastapi(home: Path, handler: Handler) -> Iterator[Server]:
    port = free_port()
    app = f"127.0.0.1:{port}"
    address = f"127.0.0.1:{free_port()}"
    path = f"/{handler.__name__}{QUERY}"
    with (
        running(
            [installed.python(), *uvicorn_arguments(port)],
            env=installed.environment(home),
            is_ready=lambda: responds(f"http://{app}{path}"),
        ) as app_pid,
        traefik.proxy(address, app, path=path) as proxy_pid,
    ):
        yield Server(f"http://{address}{path}", [proxy_pid, app_pid])


@contextlib.contextmanager
def _framework(home: Path) -> Iterator[Server]:
    port = free_port()
    source = Path(__file__).with_name("apps") / "framework_hello.py"
    command = [str(installed.python()), "-m", "functions_framework", f"--source={source}"]
    command += ["--target=hello", "--host=127.0.0.1", f"--port={port}"]
    url = f"http://127.0.0.1:{port}/{QUERY}"
    env = {**installed.environment(home), "WORKERS": str(WORKERS)}
    with running(command, env=env, is_ready=lambda: responds(url)) as pid:
        yield Server(url, [pid])
