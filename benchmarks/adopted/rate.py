"""Measures the requests per second through Traefik and the gateway, beside Traefik alone.

The app is the one of `rivals`. It runs on the gateway's node, like Traefik and the client.
"""

from __future__ import annotations

from functools import partial

from benchmarks.adopted.rig import ADOPTED, PORT, ProxiedSwarm, Service
from benchmarks.report import Report, percentile
from benchmarks.rig.swarm import APP
from benchmarks.rivals.comparison import Schedule, Turn
from benchmarks.rivals.web_app import EXPECTED, FUNKER, TRAEFIK

CONNECTIONS = 16
TURN_S = 2
COMMAND = ("python3", f"{APP}/website.py", str(PORT), "0.0.0.0")


def measure(report: Report, swarm: ProxiedSwarm, *, turns: int) -> None:
    services = {
        FUNKER: Service("rate-adopted", ADOPTED, COMMAND, node="manager"),
        TRAEFIK: Service("rate-alone", {}, COMMAND, node="manager"),
    }
    swarm.create(*services.values())
    swarm.wait_for_routes(*services.values())
    # wrk takes the host name from the URL. Without this entry, it would resolve to the service.
    names = " ".join(service.name for service in services.values())
    swarm.execute("sh", "-c", f"echo {swarm.traefik_address} {names} >> /etc/hosts")

    def rate(service: Service, seconds: int) -> Turn:
        url = f"http://{service.name}/hello"
        load = swarm.run("wrk.py", url, CONNECTIONS, seconds, EXPECTED)
        return Turn(load["rate"], load["p99_ms"])

    results = Schedule(turns, TURN_S).run(
        {side: partial(rate, service) for side, service in services.items()}
    )
    rates = {side: [turn.value for turn in measured] for side, measured in results.items()}
    report.add(
        f"awake service through Traefik and the gateway, {CONNECTIONS} connections",
        percentile(rates[FUNKER], 50),
        "requests/s",
        floor=percentile(rates[TRAEFIK], 50),
        floor_is="Traefik alone",
    )
