"""Benchmarks on a swarm measure their own function, through their own router."""

from __future__ import annotations

from contextlib import closing

import docker
import pytest

from benchmarks.adopted import rate, wake_up
from benchmarks.adopted.rig import proxied_swarm
from benchmarks.report import Report
from benchmarks.rig.load import offer
from benchmarks.rig.swarm import Rig
from benchmarks.rivals import installed
from tests.cluster import another_lab

pytestmark = pytest.mark.release

CALLS = 3


def test_a_benchmark_calls_its_function_through_a_router_of_its_own(
    engine: docker.DockerClient,
) -> None:
    with Rig() as rig:
        router = rig.router("router")
        rig.function("add", replicas=1, router=router, isolation="process")
        load = offer(rig, "add", callers=1, seconds=60, calls=CALLS, router=router)
        assert len(load.answers) == CALLS
        assert rig.look("router", "computing.py")
        mine = {"name": rig.full_name("")}
        assert engine.services.list(filters=mine)
    assert not engine.services.list(filters=mine)


@pytest.mark.skipif(not installed.has_traefik(), reason="needs micromamba or Traefik")
def test_the_benchmark_of_adopted_services_measures_both_sides_and_cleans_up(
    engine: docker.DockerClient,
) -> None:
    report = Report("adopted")
    with another_lab(engine, nodes=2, registry=True) as cluster:
        with proxied_swarm(cluster) as swarm:
            wake_up.measure(report, swarm, turns=1)
            rate.measure(report, swarm, turns=1)
        with closing(docker.DockerClient(cluster.hosts[0])) as manager:
            assert not manager.services.list()
    assert len(report.figures) == 2 * len(wake_up.CASES) + 1
    assert all(figure.value and figure.floor for figure in report.figures)
