"""A fresh process for each HTTP request, beside the servers that offer one."""

from __future__ import annotations

import contextlib
import statistics
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from benchmarks.rig.processes import free_port, responds, running
from benchmarks.rivals import function, installed
from benchmarks.rivals.apps import handlers
from benchmarks.rivals.comparison import Comparison, Contender, Schedule, Turn
from benchmarks.rivals.function import CONNECTIONS, PRELOAD, PROCESS_ISOLATION, QUERY, Server

#: Targets, as ratios to the better of uWSGI and Gunicorn, `ForkingMixIn`, and a plain handler.
MAX_CPU_RATIO = 0.5
MIN_RATE_RATIO = 2.0
MAX_FORKING_RATIO = 1.7
MAX_KIND_RATIO = 2.0

APP = "benchmarks.rivals.apps.fresh_hello"
ASYNC_HANDLER = 'async def handle(name: str):\n    return f"Hello, {name}!"\n'
CALLING_HANDLER = 'import funker\ndef handle(name: str):\n    return funker.call("to", name=name)\n'

_RESPAWNING = (
    f"{CONNECTIONS} workers with the app preloaded and `--max-requests 1`, called directly. No"
    " sandbox, deadline or record of calls."
)
UWSGI = Contender("uWSGI", "no sandbox, no proxy", _RESPAWNING)
GUNICORN = Contender("Gunicorn", "no sandbox, no proxy", _RESPAWNING)
FORKING = Contender(
    "ForkingMixIn",
    "no sandbox, no proxy",
    "The standard library's server, with a fork per request.",
)
ASYNC = Contender("Funker, preload, async def", "an event loop", "The same, with an event loop.")
CALLING = Contender(
    "Funker, preload, calls a function",
    "without the callee",
    "The same, and the handler calls a function. A request to that function alone is subtracted.",
)


def compare(schedule: Schedule) -> list[Comparison]:
    plain = function.handler_file(handlers.empty)
    with function.local() as (rig, gateway, home), _rivals(home) as rivals:
        funker = partial(function.funker_load, rig, gateway)
        preload = partial(funker, "--isolation=process", "--preload")
        results = schedule.run(
            {
                PRELOAD: preload(name="preload", code=plain),
                **{name: partial(function.load, rig, server) for name, server in rivals.items()},
            },
            {
                function.NO_ISOLATION: funker("--isolation=none", name="to", code=plain),
                ASYNC: preload(name="in-loop", code=ASYNC_HANDLER),
                CALLING: preload(name="calling", code=CALLING_HANDLER),
                PROCESS_ISOLATION: funker("--isolation=process", name="process", code=plain),
            },
        )
    return _comparisons(results)


def _comparisons(results: Mapping[Contender, Sequence[Turn]]) -> list[Comparison]:
    costs = {name: [turn.cpu_us for turn in turns] for name, turns in results.items()}
    (callee_us,) = costs[function.NO_ISOLATION]
    costs[CALLING] = [cost - callee_us for cost in costs[CALLING]]
    cheaper = min(UWSGI, GUNICORN, key=lambda name: statistics.median(costs[name]))
    faster = max(
        UWSGI, GUNICORN, key=lambda name: statistics.median(t.value for t in results[name])
    )
    work = "A process per request"

    def cost(ratio: float, *names: Contender, rival: Contender) -> Comparison:
        samples = {name: costs[name] for name in (*names, rival)}
        return Comparison(work, "µs CPU/request", samples, rival, ratio, higher_is_better=False)

    shown = (PRELOAD, PROCESS_ISOLATION, UWSGI, GUNICORN)
    rates = {name: results[name] for name in (*shown, FORKING)}
    return [
        cost(MAX_CPU_RATIO, *shown, rival=cheaper),
        cost(MAX_FORKING_RATIO, PRELOAD, rival=FORKING),
        cost(MAX_KIND_RATIO, ASYNC, rival=PRELOAD),
        cost(MAX_KIND_RATIO, CALLING, rival=PRELOAD),
        Comparison.of_turns(
            work, "requests/s", rates, reference=faster, target_ratio=MIN_RATE_RATIO
        ),
    ]


@contextlib.contextmanager
def _rivals(home: Path) -> Iterator[dict[Contender, Server]]:
    python = installed.python()
    once = ["--max-requests=1", f"--workers={CONNECTIONS}"]
    commands: dict[Contender, list[str]] = {
        UWSGI: [
            str(python.with_name("pyuwsgi")),
            *once,
            *("--master", "--die-on-term", "--min-worker-lifetime=0", "--forkbomb-delay=0"),
            *("--disable-logging", "--add-header=Connection: close", f"--module={APP}:app"),
            "--http-socket=127.0.0.1:{}",
        ],
        GUNICORN: [
            str(python),
            "-m",
            "gunicorn",
            *once,
            "--preload",
            f"{APP}:app",
            "-b127.0.0.1:{}",
        ],
        FORKING: [str(python), "-m", APP, "{}"],
    }
    with contextlib.ExitStack() as stack:
        servers = {}
        for name, (*words, address) in commands.items():
            port = free_port()
            url = f"http://127.0.0.1:{port}/{QUERY}"
            command = [*words, address.format(port)]
            process = running(
                command, env=installed.environment(home), is_ready=partial(responds, url)
            )
            servers[name] = Server(url, [stack.enter_context(process)])
        yield servers
