"""Measures a web app behind Funker, compared with the same app behind other proxies and none.

requests    per second, with wrk, over 16 and 64 connections; and the proxy's CPU time per request
releases    the CPU time of the whole controller per request, beside that of the newest release
files       a download and an upload of 1 GiB, and the gateway's memory usage during them
WebSocket   the round-trip time of a message to the app

The proxies are HAProxy, Caddy, Traefik (if it or micromamba is on the PATH), and the OpenFaaS
watchdog (if `of-watchdog` is on the PATH, or OF_WATCHDOG names it). They are measured alternately,
and the medians are reported. wrk, the proxies and the app share all cores of this machine.

With --backend swarm, everything runs in containers on one overlay network, and only the requests
are measured. `rivals` compares them with Traefik there.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.gateway import GATEWAY, serving
from benchmarks.report import (
    Report,
    at_least,
    at_least_times,
    at_most,
    at_most_times,
    main,
    percentile,
)
from benchmarks.rig import Rig, bare_client
from benchmarks.rig.events import until
from benchmarks.rig.local import LocalRig
from benchmarks.rig.processes import free_port, responds, running
from benchmarks.rig.swarm import APP, PROGRAMS
from benchmarks.rivals import installed, traefik
from benchmarks.streams import peak, tree
from tests.releases import NEWEST, RELEASES, ROOT, funker, unpacked

CONNECTIONS = (16, 64)
#: Seconds of each load. Short turns, because other work on the machine comes and goes.
SECONDS = 1
#: Seconds of each load when releases are compared.
RELEASE_SECONDS = 2
#: Seconds after such a load in which the router and the job service process its statistics.
SETTLE_S = 1.5
ALONE = "the app alone"
HAPROXY = "HAProxy"
WATCHDOG = "OpenFaaS's watchdog"
OURS = "Funker"
CADDY = "Caddy"
TRAEFIK = "Traefik"
#: Targets with 16 connections: ratios to other proxies' requests per second, by backend.
MIN_RATE_RATIOS = {"local": {TRAEFIK: 0.9, WATCHDOG: 1.3}, "swarm": {WATCHDOG: 1.0}}
#: Target: a multiple of the newest release's CPU time for a request.
OF_NEWEST_RELEASE = 1.05
#: The most of a core that wrk may use. With more, wrk would hold up the servers.
WRK_BUSY = 0.8
#: Targets, as ratios to the app without a proxy: a file's speed, and a message's round trip. The
#: app sends files much faster than it reads them.
MIN_SPEED_RATIOS = {"down": 0.37, "up": 0.75}
MAX_ROUND_TRIP_RATIO = 3.2
#: Target: MiB that files may add to the gateway's memory.
MEMORY = 16
MEBIBYTE = 1 << 20
#: Messages of each turn.
MESSAGES = 1000

HAPROXY_SETTINGS = """
defaults
  mode http
  timeout connect 5s
  timeout client 1m
  timeout server 1m
listen website
  bind {at}
  server app {app}
"""
CADDY_SETTINGS = "{{\n admin off\n}}\nhttp://{at} {{\n bind 127.0.0.1\n reverse_proxy {app}\n}}"
#: By proxy, its settings and its command.
OTHERS = {
    HAPROXY: (HAPROXY_SETTINGS, "haproxy -db -f {file}"),
    CADDY: (CADDY_SETTINGS, "caddy run --adapter caddyfile --config {file}"),
}
#: Steps of a Dockerfile for the programs on a swarm.
PROXIES = (
    "RUN apt-get update && apt-get install -y --no-install-recommends"
    " haproxy wrk && python3 -m pip install httptools uvicorn uvloop websockets"
)
PORT = 3000


class Route(NamedTuple):
    """A route to the app: direct, or through a proxy."""

    url: str
    #: Processes between the client and the app, and their children.
    proxies: Sequence[int] = ()


#: Runs `wrk.py` with a URL and a number of connections.
Load = Callable[[str, int], dict[str, float]]


def measure(report: Report, *, backend: str, turns: int, mebibytes: int) -> None:
    if backend == "swarm":
        on_swarm(report, turns)
    else:
        beside_newest_release(report, turns)
        locally(report, turns, mebibytes)


def watchdog_program() -> str | None:
    return os.environ.get("OF_WATCHDOG") or shutil.which("of-watchdog")


def on_swarm(report: Report, turns: int) -> None:
    with Rig(controlled=True) as rig:
        image = rig.image_with(PROXIES)
        command = ["python3", f"{APP}/website.py", str(PORT)]

        def load(url: str, connections: int) -> dict[str, float]:
            summary: dict[str, float] = rig.run_with(
                "wrk.py", url, connections, SECONDS, image=image
            )
            return summary

        rig.start_container("alone", [*command, "0.0.0.0"], image=image)
        settings = HAPROXY_SETTINGS.format(at=f":{PORT}", app=f"{rig.full_name('alone')}:{PORT}")
        file = f"{APP}/haproxy.cfg"
        files = {file: settings.encode()}
        rig.start_container("haproxy", ["haproxy", "-db", "-f", file], image=image, files=files)
        routes = {ALONE: Route(f"http://{rig.full_name('alone')}:{PORT}/")}
        routes[HAPROXY] = Route(f"http://{rig.full_name('haproxy')}:{PORT}/")
        if program := watchdog_program():
            file = f"{APP}/of-watchdog"
            # Files in a container of the rig can't be executed.
            start = f"cp {file} /tmp/watchdog && chmod +x /tmp/watchdog && exec /tmp/watchdog"
            rig.start_container(
                "watchdog",
                ["sh", "-c", start],
                image=image,
                env=watchdog_settings(8080, " ".join(command), PORT),
                files={file: Path(program).read_bytes()},
            )
            routes[WATCHDOG] = Route(f"http://{rig.full_name('watchdog')}:8080/")
        served = rig.image_with(PROXIES, f"ENV FUNKER_COMMAND='{json.dumps(command)}'")
        server = {"port": PORT, "isolation": "none", "public": True}
        rig.function("website", replicas=1, router=rig.controller, image=served, **server)
        until(lambda: rig.status("website").free == 1, "the website")
        routes[OURS] = Route(f"http://funker-gateway:8080/function/{rig.full_name('website')}/")
        requests(report, load, routes, turns, MIN_RATE_RATIOS["swarm"])


def locally(report: Report, turns: int, mebibytes: int) -> None:
    with contextlib.ExitStack() as stack:
        rig = stack.enter_context(LocalRig())
        port = free_port()
        app = stack.enter_context(website(port))
        routes = {ALONE: app}
        for name, (settings, command) in OTHERS.items():
            if shutil.which(command.split()[0]):
                routes[name] = stack.enter_context(other_proxy(settings, command, port))
        if installed.has_traefik():
            address = f"127.0.0.1:{free_port()}"
            pid = stack.enter_context(traefik.proxy(address, f"127.0.0.1:{port}"))
            routes[TRAEFIK] = Route(f"http://{address}/", [pid])
        if program := watchdog_program():
            routes[WATCHDOG] = stack.enter_context(watchdog(program))
        gateway = stack.enter_context(serving(GATEWAY, rig.environment))
        routes[OURS] = function(rig, gateway.address, gateway.process.pid)

        def load(url: str, connections: int) -> dict[str, float]:
            summary: dict[str, float] = rig.run("wrk.py", url, connections, SECONDS)
            return summary

        requests(report, load, routes, turns, MIN_RATE_RATIOS["local"])
        files(report, routes, gateway.process.pid, turns, mebibytes)
        messages(report, routes, turns)


def beside_newest_release(report: Report, turns: int) -> None:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fk-")))
        (directory / "release").mkdir()
        sources = {NEWEST: unpacked(RELEASES[NEWEST], directory / "release"), OURS: ROOT}
        routes = {
            name: stack.enter_context(controller(source, directory / name))
            for name, source in sources.items()
        }
        costs: dict[str, list[float]] = {name: [] for name in routes}
        for _ in range(turns + 1):
            for name, route in routes.items():
                before = cpu_us(route)
                load = [sys.executable, f"{PROGRAMS}/wrk.py", route.url, "16", str(RELEASE_SECONDS)]
                rate = json.loads(subprocess.check_output(load))["rate"]
                time.sleep(SETTLE_S)
                costs[name].append((cpu_us(route) - before) / (rate * RELEASE_SECONDS))
    floor = percentile(costs[NEWEST][1:], 50)  # the first turn fills caches
    report.add(
        "16 connections: CPU time of the whole controller for a request",
        percentile(costs[OURS][1:], 50),
        "µs",
        floor=floor,
        floor_is=f"release {NEWEST}",
        target=at_most(OF_NEWEST_RELEASE * floor, f"{OF_NEWEST_RELEASE:g} of it"),
    )


@contextlib.contextmanager
def controller(source: Path, state: Path) -> Iterator[Route]:
    """Run the app with the local controller of the release in the directory `source`."""
    environ = {name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")}
    environ |= {"FUNKER_BACKEND": "local", "FUNKER_STATE_DIR": str(state)}
    port = free_port()
    funker(source, environ, "up", "--http", str(port))
    try:
        command = f'sh -c "exec {sys.executable} website.py $PORT"'
        options = ("--public", "--replicas", "1", "--port", str(free_port()), "--command", command)
        funker(source, environ, "deploy", str(PROGRAMS), "website", *options)
        agent = json.loads((state / "controller.json").read_text())["pid"]
        yield Route(f"http://127.0.0.1:{port}/function/website/", [agent])
    finally:
        funker(source, environ, "down", "-y")


def started(
    url: str, *command: str, env: Mapping[str, str] | None = None
) -> contextlib.AbstractContextManager[int]:
    """Run a server that responds at `url` until the end of the block. Yields its process ID."""
    return running(command, env={**os.environ, **(env or {})}, is_ready=lambda: responds(url))


@contextlib.contextmanager
def website(port: int) -> Iterator[Route]:
    url = f"http://127.0.0.1:{port}/"
    with started(url, sys.executable, str(PROGRAMS / "website.py"), str(port)):
        yield Route(url)


@contextlib.contextmanager
def other_proxy(settings: str, command: str, app: int) -> Iterator[Route]:
    with tempfile.TemporaryDirectory() as home:
        file = Path(home, "settings.yaml")
        at = f"127.0.0.1:{free_port()}"
        file.write_text(settings.format(at=at, app=f"127.0.0.1:{app}"))
        words = command.format(at=at, file=file).split()
        with started(f"http://{at}/", *words, env={"HOME": home}) as pid:
            yield Route(f"http://{at}/", [pid])


@contextlib.contextmanager
def watchdog(program: str) -> Iterator[Route]:
    """Run the watchdog with an app of its own, as in an image for OpenFaaS."""
    port = free_port()
    app = free_port()
    settings = watchdog_settings(port, f"{sys.executable} {PROGRAMS / 'website.py'} {app}", app)
    url = f"http://127.0.0.1:{port}/"
    with started(url, program, env=settings) as pid:
        yield Route(url, [pid])


def watchdog_settings(port: int, command: str, app: int) -> dict[str, str]:
    upstream = f"http://127.0.0.1:{app}"
    return {"port": str(port), "mode": "http", "upstream_url": upstream, "fprocess": command}


def function(rig: LocalRig, gateway: str, gateway_pid: int) -> Route:
    name = "website"
    rig.function(
        name,
        replicas=1,
        command=f'sh -c "exec {sys.executable} website.py $PORT"',
        env={"FUNKER_SERVER_PORT": str(free_port())},
        isolation="none",
        public=True,
    )
    pids = [gateway_pid, rig.router_pid, rig.idle(name).pid]
    return Route(f"http://{gateway}/function/{name}/", pids)


def requests(
    report: Report,
    load: Load,
    routes: Mapping[str, Route],
    turns: int,
    min_ratios: Mapping[str, float],
) -> None:
    for connections in CONNECTIONS:
        rates: dict[str, list[float]] = {name: [] for name in routes}
        costs: dict[str, list[float]] = {name: [] for name in routes}
        busy = []
        for turn in range(turns + 1):
            for name, route in routes.items():
                before = cpu_us(route)
                summary = load(route.url, connections)
                if turn:  # the first turn fills caches
                    rates[name].append(summary["rate"])
                    costs[name].append((cpu_us(route) - before) / (summary["rate"] * SECONDS))
                    busy.append(summary["busy"])
        label = f"{connections} connections"
        rate = {name: percentile(each, 50) for name, each in rates.items()}
        for proxy in [*routes][:-1]:
            min_ratio = min_ratios.get(proxy) if connections == CONNECTIONS[0] else None
            report.add(
                f"{label}: requests through Funker",
                rate[OURS],
                "per second",
                floor=rate[proxy],
                floor_is=proxy,
                target=at_least(min_ratio * rate[proxy], f"{min_ratio:g} of it")
                if min_ratio
                else None,
            )
        cost = {
            name: percentile(costs[name], 50) for name, route in routes.items() if route.proxies
        }
        for name, us in cost.items():
            report.add(f"{label}: CPU time of {name} for a request", us, "µs")
        report.add(
            f"{label}: the share of a core that wrk used, at most",
            max(busy),
            "",
            target=at_most(WRK_BUSY, "the servers are the limit, not wrk"),
        )


def files(
    report: Report, routes: Mapping[str, Route], gateway: int, turns: int, mebibytes: int
) -> None:
    length = mebibytes * MEBIBYTE
    before = peak(gateway)
    for what, send in (("down", bare_client.download), ("up", bare_client.upload)):
        speeds: dict[str, list[float]] = {ALONE: [], OURS: []}
        for _ in range(turns):
            for name, measured in speeds.items():
                url = routes[name].url + (f"?bytes={length}" if what == "down" else "")
                measured.append(mebibytes / send(url, length))
        floor = percentile(speeds[ALONE], 50)
        report.add(
            f"a file of {mebibytes} MiB {what}",
            percentile(speeds[OURS], 50),
            "MiB per second",
            floor=floor,
            floor_is=ALONE,
            target=at_least_times(MIN_SPEED_RATIOS[what], floor),
        )
    report.add(
        "more memory of the gateway after these files",
        (peak(gateway) - before) / MEBIBYTE,
        "MiB",
        target=at_most(MEMORY, "files of any size"),
    )


def messages(report: Report, routes: Mapping[str, Route], turns: int) -> None:
    times: dict[str, list[float]] = {ALONE: [], OURS: []}
    for turn in range(turns + 1):
        for name, measured in times.items():
            took = bare_client.echoes(routes[name].url, MESSAGES)
            if turn:
                measured += took
    floor = percentile(times[ALONE], 50)
    report.add(
        "a WebSocket message to the app and back, median",
        percentile(times[OURS], 50),
        "ms",
        floor=floor,
        floor_is=ALONE,
        target=at_most_times(MAX_ROUND_TRIP_RATIO, floor),
    )


def fetch(url: str) -> bytes:
    with urllib.request.urlopen(url) as response:
        body: bytes = response.read()
    return body


def cpu_us(route: Route) -> float:
    """Return the CPU time of the proxies so far, without the app's."""
    if not route.proxies:
        return 0.0
    app = int(fetch(route.url))
    pids = [pid for proxy in route.proxies for pid in tree(proxy) if pid != app]
    return sum(map(cpu_ticks, pids)) / os.sysconf("SC_CLK_TCK") * 1e6


def cpu_ticks(pid: int) -> int:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])


if __name__ == "__main__":
    main("web", measure, backend=("local", "swarm"), turns=15, mebibytes=1024)
