"""A web app on a swarm: requests per second through Funker's gateway, and through Traefik.

The client, the proxies and two copies of the app are containers on one overlay network. The
controller's image is built like a released one, because that is what a swarm pulls.
"""

from __future__ import annotations

import json

from benchmarks.rig import Rig
from benchmarks.rig.events import until
from benchmarks.rig.swarm import APP
from benchmarks.rivals import containers
from benchmarks.rivals.comparison import Comparison, Contender, Schedule
from funker.spec.policies.scale_policy import ScalePolicy

#: Target, as a ratio to Traefik.
MIN_RATE_RATIO = 1.0
PORT = 3000
EXPECTED = "Hello, World!"
INSTALL = f"{containers.INSTALL_WRK} curl && python3 -m pip install httptools uvicorn uvloop"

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
        urls = {FUNKER: _funker(rig), TRAEFIK: _traefik(rig)}
        client = containers.Client(rig)
        comparisons = []
        for connections in (16, 64):
            loads = {
                contender: client.load(f"{url}/hello", connections, EXPECTED)
                for contender, url in urls.items()
            }
            comparisons.append(
                Comparison.of_turns(
                    f"Web app on a swarm, {connections} connections",
                    "requests/s",
                    schedule.run(loads),
                    reference=TRAEFIK,
                    target_ratio=MIN_RATE_RATIO,
                )
            )
    return comparisons


def command(port: int) -> list[str]:
    """Return the app's command. It listens on all interfaces, like the server of any image."""
    return ["python3", f"{APP}/website.py", str(port), "0.0.0.0"]


def _funker(rig: Rig) -> str:
    rig.function(
        "website",
        replicas=1,
        router=rig.controller,
        image=rig.image_with(INSTALL, f"ENV FUNKER_COMMAND='{json.dumps(command(PORT))}'"),
        port=PORT,
        isolation="none",
        public=True,
        scale=ScalePolicy(),
    )
    until(lambda: rig.status("website").free > 0, "the web app")
    return containers.function_url(rig, "website")


def _traefik(rig: Rig) -> str:
    rig.start_container("app", command(PORT), image=rig.image_with(INSTALL))
    return containers.start_traefik(rig, "app", PORT)
