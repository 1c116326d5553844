"""The empty function of `function` on a swarm, beside Traefik and FastAPI in containers.

The client and all servers are containers on one overlay network. The controller's image is built
like a released one.
"""

from __future__ import annotations

import shlex

from benchmarks.rig import Rig
from benchmarks.rig.swarm import APP
from benchmarks.rivals import containers, function, installed
from benchmarks.rivals.apps import handlers
from benchmarks.rivals.comparison import Comparison, Schedule
from benchmarks.rivals.function import CONNECTIONS, EXPECTED, QUERY
from tests.releases import ROOT

#: Target, as a ratio to Traefik with FastAPI.
MIN_RATE_RATIO = 0.8
#: Target for `process`, as a ratio to `container`.
MIN_PROCESS_RATIO = 36
PORT = 3000
#: The directory of FastAPI and its app in their container.
RIVAL = f"{APP}/rival"
_PACKAGES = "fastapi httptools uvicorn uvloop"
_APP_FILES = ("benchmarks/rivals/apps/fastapi_hello.py", "benchmarks/rivals/apps/handlers.py")


def compare(schedule: Schedule, *, compiled: bool = True) -> list[Comparison]:
    with Rig(controlled=True, compiled=compiled) as rig:
        urls = {
            function.NO_ISOLATION: _funker(rig, "none"),
            function.FASTAPI: _fastapi(rig),
            function.PROCESS_ISOLATION: _funker(rig, "process"),
            function.CONTAINER_ISOLATION: _funker(rig, "container"),
        }
        client = containers.Client(rig)
        loads = {
            name: client.load(url + QUERY, CONNECTIONS, EXPECTED) for name, url in urls.items()
        }
        isolated = (function.PROCESS_ISOLATION, function.CONTAINER_ISOLATION)
        context = {name: loads.pop(name) for name in isolated}
        results = schedule.run(loads, context)
    work = "Empty function on a swarm"
    return [
        Comparison.of_turns(
            work,
            "requests/s",
            {name: results[name] for name in isolated},
            reference=function.CONTAINER_ISOLATION,
            target_ratio=MIN_PROCESS_RATIO,
        ),
        function.rates(work, results, MIN_RATE_RATIO),
    ]


def _funker(rig: Rig, isolation: str) -> str:
    name = f"hello-{isolation}"
    rig.deploy(name, function.handler_file(handlers.empty), "--public", "--isolation", isolation)
    return containers.function_url(rig, name)


def _fastapi(rig: Rig) -> str:
    pins = shlex.join(f"{name}=={version}" for name, version in installed.pins().items())
    image = rig.image_with(
        f"RUN printf '%s\\n' {pins} > /tmp/pins",
        f"RUN python3 -m pip install --constraint /tmp/pins --target {RIVAL} {_PACKAGES}",
    )
    rig.start_container(
        "fastapi",
        ["python3", *function.uvicorn_arguments(PORT), "--host=0.0.0.0"],
        image=image,
        env={"PYTHONPATH": RIVAL},
        files={f"{RIVAL}/{name}": (ROOT / name).read_bytes() for name in _APP_FILES},
    )
    return f"{containers.start_traefik(rig, 'fastapi', PORT)}/{handlers.empty.__name__}"
