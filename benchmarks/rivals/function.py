"""A Python function over HTTP: requests per second, and the CPU time of all server processes."""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import cpu_seconds, free_port, responds, running
from benchmarks.rivals import installed, traefik
from benchmarks.rivals.comparison import Comparison, Contender, take_turns
from benchmarks.rivals.installed import WORKERS

CONNECTIONS = 16
#: Targets, as ratios to Traefik with FastAPI.
MIN_RATE_RATIO = 1.0
MAX_CPU_RATIO = 1.2
#: Time after a load in which Funker writes the history of the calls. Its CPU time counts.
HISTORY_DELAY_S = 1.5

HANDLER = 'def handle(name):\n    return f"Hello, {name}!"\n'
QUERY = "?name=Ada"
EXPECTED = "Hello, Ada!"

NO_ISOLATION = Contender(
    "Funker, isolation none",
    "autoscaling, call history",
    "Autoscales. Each call has a deadline, runs at most once, and gets a history record.",
)
PROCESS_ISOLATION = Contender(
    "Funker, isolation process",
    "a fresh process per call",
    "The same, and each call runs in a fresh, sandboxed process.",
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


class Turn(NamedTuple):
    rate: float
    cpu_us: float


def compare(*, turns: int, seconds: int) -> list[Comparison]:
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="funker-bench-")))
        rig = stack.enter_context(LocalRig())
        gateway = rig.start_gateway()
        servers = {
            NO_ISOLATION: _funker(rig, gateway, "none"),
            PROCESS_ISOLATION: _funker(rig, gateway, "process"),
            FASTAPI: stack.enter_context(_fastapi(home)),
            FRAMEWORK: stack.enter_context(_framework(home)),
        }
        loads = {name: partial(_load, rig, server, seconds) for name, server in servers.items()}
        results = take_turns(loads, turns)
    work = f"Python function over HTTP, {CONNECTIONS} connections"
    rates = {name: [turn.rate for turn in measured] for name, measured in results.items()}
    costs = {name: [turn.cpu_us for turn in measured] for name, measured in results.items()}
    return [
        Comparison(work, "requests/s", rates, FASTAPI, MIN_RATE_RATIO, higher_is_better=True),
        Comparison(work, "µs CPU/request", costs, FASTAPI, MAX_CPU_RATIO, higher_is_better=False),
    ]


def _load(rig: LocalRig, server: Server, seconds: int) -> Turn:
    before = cpu_seconds(*server.pids)
    load = rig.run("wrk.py", server.url, CONNECTIONS, seconds, EXPECTED)
    time.sleep(server.settle_s)
    return Turn(load["rate"], (cpu_seconds(*server.pids) - before) / load["requests"] * 1e6)


def _funker(rig: LocalRig, gateway: str, isolation: str) -> Server:
    name = f"hello-{isolation}"
    rig.deploy(name, HANDLER, "--public", "--isolation", isolation)
    return Server(f"http://{gateway}/function/{name}{QUERY}", [rig.agent_pid], HISTORY_DELAY_S)


@contextlib.contextmanager
def _fastapi(home: Path) -> Iterator[Server]:
    port = free_port()
    command = [str(installed.python()), "-m", "uvicorn", "benchmarks.rivals.apps.fastapi_hello:app"]
    command += [f"--port={port}", f"--workers={WORKERS}", "--no-access-log"]
    app = f"127.0.0.1:{port}"
    address = f"127.0.0.1:{free_port()}"
    with (
        running(
            command,
            env=installed.environment(home),
            is_ready=lambda: responds(f"http://{app}/{QUERY}"),
        ) as app_pid,
        traefik.proxy(address, app, path=f"/{QUERY}") as proxy_pid,
    ):
        yield Server(f"http://{address}/{QUERY}", [proxy_pid, app_pid])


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
