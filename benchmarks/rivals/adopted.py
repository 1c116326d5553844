"""An adopted web app on a swarm: requests per second on three paths to the app of `web_app`.

    Traefik → gateway → app   the path of users' requests after the adoption
    gateway → app             the gateway alone, as a proxy beside Traefik
    Traefik → app             the path before the adoption, and the reference for both

Traefik has its swarm provider, and the gateway's routes from its HTTP provider.
"""

from __future__ import annotations

import contextlib
import os
from functools import partial

import docker

from benchmarks.adopted.rig import (
    ADOPTED,
    PORT,
    ProxiedSwarm,
    Service,
    behind_traefik,
    proxy_network,
)
from benchmarks.rig import Rig
from benchmarks.rivals import web_app
from benchmarks.rivals.comparison import Comparison, Contender, Load, Schedule, Turn
from benchmarks.rivals.function import CONNECTIONS
from funker.backends.proxy_setup import UPSTREAM
from funker.protocol import key_permissions

#: Target, as a ratio to Traefik alone.
MIN_RATE_RATIO = 0.9
#: A guard against regression. Behind Traefik, each request passes two proxies on the same cores.
MIN_BOTH_PROXIES_RATIO = 0.45
#: The host name with which the client reaches the adopted app at the gateway.
GATEWAY_HOST = "through-gateway.test"
#: Only the gateway adds it. If the gateway misses a health check, Traefik bypasses it.
GATEWAY_HEADER = "x-call-id"

BOTH_PROXIES = Contender(
    "Funker, Traefik → gateway → app",
    "users' path: two proxies",
    "Traefik keeps its routes and middlewares. The gateway behind it wakes and scales the app, and"
    " drains its tasks before they stop.",
)
GATEWAY = Contender(
    "Funker, gateway → app",
    "the gateway alone",
    "The same without Traefik. Users can't take this path, because its port isn't published.",
)
TRAEFIK = Contender("Traefik → app", web_app.TRAEFIK.caption, web_app.TRAEFIK.guarantees)


def compare(schedule: Schedule, *, compiled: bool = True) -> list[Comparison]:
    with (
        contextlib.closing(docker.from_env()) as engine,
        proxy_network(engine) as network,
        Rig(controlled=True, compiled=compiled, proxy_network=network) as rig,
        behind_traefik(
            [engine],
            rig.image_with(web_app.INSTALL),
            token=rig.token(key_permissions.TRAEFIK),
            socket=os.environ.get("FUNKER_DOCKER_SOCKET", "/var/run/docker.sock"),
        ) as swarm,
    ):
        results = schedule.run(_loads(swarm))
    return [
        Comparison.of_turns(
            "Adopted web app on a swarm",
            "requests/s",
            {contender: results[contender] for contender in (path, TRAEFIK)},
            reference=TRAEFIK,
            target_ratio=ratio,
        )
        for path, ratio in ((BOTH_PROXIES, MIN_BOTH_PROXIES_RATIO), (GATEWAY, MIN_RATE_RATIO))
    ]


def _loads(swarm: ProxiedSwarm) -> dict[Contender, Load]:
    labels = {**ADOPTED, "funker.http.host": GATEWAY_HOST}
    adopted = Service("bench-adopted", labels, web_app.command(PORT))
    alone = Service("bench-alone", {}, web_app.command(PORT))
    swarm.create(adopted, alone)
    swarm.wait_for_routes(adopted, alone)

    # wrk takes `Host` from the URL. Without an entry, a service's name would resolve to its task.
    gateway_name, _, gateway_port = UPSTREAM.partition(":")
    gateway_address = swarm.execute("getent", "hosts", gateway_name).split()[0]
    for entry in (
        f"{swarm.traefik_address} {adopted.name} {alone.name}",
        f"{gateway_address} {GATEWAY_HOST}",
    ):
        swarm.execute("sh", "-c", f"echo {entry} >> /etc/hosts")

    def turn(host: str, required_headers: list[str], seconds: int) -> Turn:
        url = f"http://{host}/hello"
        load = swarm.run("wrk.py", url, CONNECTIONS, seconds, web_app.EXPECTED, *required_headers)
        return Turn(load["rate"], load["p99_ms"])

    return {
        BOTH_PROXIES: partial(turn, adopted.name, [GATEWAY_HEADER.title()]),  # Traefik's spelling
        GATEWAY: partial(turn, f"{GATEWAY_HOST}:{gateway_port}", [GATEWAY_HEADER]),
        TRAEFIK: partial(turn, alone.name, []),
    }
