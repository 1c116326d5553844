"""`funker up` with a new image under HTTP load, on a private swarm of three nodes. Needs root.

The swarm starts with the newest release, a web app and a function. Then three upgrades follow:

1. the newest release's own `up`, to another image of that release, for comparison;
2. this clone's `up`, from the newest release. The web app still has the old runtime;
3. this clone's `up` to another image of this clone, after `funker rebuild`.

The web app and the function get 10 requests per second each, and `/healthz` gets 20, which show
whether a port is open. A request tries the addresses of all nodes, so a gateway that has moved
counts as open, and is reported separately. The new images differ in small layers only.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import docker

from benchmarks.report import Report, Target, at_most, main
from tests.cluster import new_lab
from tests.http_load import under_load
from tests.releases import NEWEST, RELEASES, ROOT, funker, unpacked
from tests.running_controller import node_addresses, nodes_of, other_image, write_apps

PORT = 8080
#: Path and requests per second.
PORT_CHECK = ("/healthz", 20)
LOADS = {"web app": ("/function/web/", 10), "function": ("/function/add", 10)}
#: Seconds of load before and after `up`.
LEAD_S, TRAIL_S = 2.0, 5.0
#: Seconds between two successful responses that count as an interruption.
MIN_GAP_S = 0.5
CLOSED_TARGETS = {"1": at_most(5, "one gateway"), "2": at_most(0, "one gateway always responds")}


def measure(report: Report, *, gateways: str) -> None:
    with (
        tempfile.TemporaryDirectory() as directory,
        new_lab(nodes=3, registry=True) as cluster,
        contextlib.closing(docker.DockerClient(base_url=cluster.hosts[0])) as manager,
    ):
        inherited = {
            k: v for k, v in os.environ.items() if not k.startswith(("FUNKER_", "DOCKER_"))
        }
        environ = {**inherited, **cluster.env, "FUNKER_BACKEND": "swarm"}
        release = Path(directory) / "release"
        release.mkdir()
        old = functools.partial(funker, unpacked(RELEASES[NEWEST], release), environ)
        new = functools.partial(funker, ROOT, environ)
        old("up", "--registry", cluster.registry, "--http", str(PORT), "--gateways", gateways)
        for command in write_apps(Path(directory)):
            old(*command)
        target = CLOSED_TARGETS[gateways]

        image = other_image(manager, cluster.registry)
        upgrade(report, f"`up` of {NEWEST}", manager, lambda: old("up", "--image", image), None)
        upgrade(report, f"from {NEWEST}", manager, lambda: new("up"), target)
        new("rebuild", "--all")
        image = other_image(manager, cluster.registry)
        upgrade(report, "from this release", manager, lambda: new("up", "--image", image), target)


def upgrade(
    report: Report,
    name: str,
    manager: docker.DockerClient,
    up: Callable[[], object],
    closed_target: Target | None,
) -> None:
    hosts = node_addresses(manager)
    before = {component: nodes_of(manager, component) for component in ("router", "gateway")}
    with contextlib.ExitStack() as stack:
        port_check, *loads = (
            stack.enter_context(under_load(hosts, PORT, path, rate=rate))
            for path, rate in (PORT_CHECK, *LOADS.values())
        )
        time.sleep(LEAD_S)
        started_at = time.monotonic()
        up()
        duration = time.monotonic() - started_at
        time.sleep(TRAIL_S)
    moved = sum(nodes_of(manager, component) != nodes for component, nodes in before.items())
    report.add(f"{name}: load average", os.getloadavg()[0], "in the last minute")
    report.add(f"{name}: duration of `up`", duration, "s")
    stay_target = closed_target and at_most(0, "addresses stay valid")
    report.add(f"{name}: router and gateway moved", moved, "of 2", target=stay_target)
    report.add(f"{name}: port closed", port_check.refused_s, "s", target=closed_target)
    for kind, load in zip(LOADS, loads, strict=True):
        gaps = [gap for gap in load.gaps_s if gap > MIN_GAP_S]
        longest = f"s (longest {max(gaps, default=0):.1f} s)"
        report.add(f"{name}: {kind} without a successful response", sum(gaps), longest)
        causes = dict(collections.Counter(load.errors))
        total = f"of {len(load.requests)} {causes or ''}".strip()
        report.add(f"{name}: {kind}, failed requests", len(load.errors), total)


if __name__ == "__main__":
    main("upgrade", measure, gateways=("1", "2"))
