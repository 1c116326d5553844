"""A web app on a swarm: requests per second through Funker's gateway, and through Traefik.

The client, the proxies and two copies of the app are containers on one overlay network. The
controller's image is built like a released one, because that is what a swarm pulls.
"""

from __future__ import annotations

import json
import shlex
from functools import partial

from benchmarks.rig import Rig
from benchmarks.rig.events import until
from benchmarks.rig.swarm import APP
from benchmarks.rivals import installed, traefik
from benchmarks.rivals.comparison import Comparison, Contender, Schedule, Turn
from funker.spec.policies.scale_policy import ScalePolicy

CONNECTIONS = (16, 64)
#: Target, as a ratio to Traefik.
MIN_RATE_RATIO = 1.0
PORT = 3000
#: The app listens on all interfaces, like the server of any image.
COMMAND = ["python3", f"{APP}/website.py", str(PORT), "0.0.0.0"]
EXPECTED = "Hello, World!"
INSTALL = (
    "RUN apt-get update && apt-get install -y --no-install-recommends"
    " python3-httptools python3-uvicorn python3-uvloop wrk"
)

FUNKER = Contender(
    "Funker",
    "autoscaling, scale to zero",
    "Autoscales, limits the concurrent requests of each replica, and queues the others.",
)
TRAEFIK = Contender(
    "Traefik",
    "fixed replicas",
    "Sends requests straight to the app's container. No autoscaling, and no queue.",
)


def compare(schedule: Schedule) -> list[Comparison]:
    with Rig(controlled=True, compiled=True) as rig:
        image = rig.image_with(INSTALL)
        urls = {FUNKER: _funker(rig), TRAEFIK: _traefik(rig, image)}
        rig.stand("client", ["sleep", "infinity"], image=image)

        def rate(url: str, connections: int, seconds: int) -> Turn:
            load = rig.run_in("client", "wrk.py", url, connections, seconds, EXPECTED)
            return Turn(load["rate"], load["p99_ms"])

        comparisons = []
        for connections in CONNECTIONS:
            loads = {name: partial(rate, url, connections) for name, url in urls.items()}
            rates = schedule.run(loads)
            work = f"Web app on a swarm, {connections} connections"
            comparisons.append(
                Comparison.of_turns(
                    work, "requests/s", rates, reference=TRAEFIK, target_ratio=MIN_RATE_RATIO
                )
            )
    return comparisons


def _funker(rig: Rig) -> str:
    rig.function(
        "website",
        replicas=1,
        router=rig.controller,
        image=rig.image_with(INSTALL, f"ENV FUNKER_COMMAND='{json.dumps(COMMAND)}'"),
        port=PORT,
        isolation="none",
        public=True,
        scale=ScalePolicy(),
    )
    until(lambda: rig.known("website").free > 0, "the web app")
    return f"http://funker-gateway:8080/function/{rig.full_name('website')}/hello"


def _traefik(rig: Rig, image: str) -> str:
    rig.stand("app", COMMAND, image=image)
    program = f"{APP}/traefik"
    routes = f"{APP}/routes.yaml"
    files = {
        program: installed.traefik().read_bytes(),
        routes: traefik.routes(f"{rig.full_name('app')}:{PORT}").encode(),
    }
    # The rig's files aren't executable.
    start = f"chmod +x {program} && exec {program} {shlex.join(traefik.options(':80', routes))}"
    rig.stand("traefik", ["sh", "-c", start], image=image, files=files)
    return f"http://{rig.full_name('traefik')}/hello"
