"""Benchmarks on a swarm measure their own function, through their own router."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

import docker
import pytest

from benchmarks.adopted import wake_up
from benchmarks.adopted.rig import proxied_swarm
from benchmarks.report import Report
from benchmarks.rig.load import offer
from benchmarks.rig.swarm import Rig
from benchmarks.rivals import adopted, installed, swarm_function
from benchmarks.rivals.comparison import Comparison, Schedule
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
        assert len(load.results) == CALLS
        assert rig.exec_program("router", "computing.py")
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
        with closing(docker.DockerClient(cluster.hosts[0])) as manager:
            assert not manager.services.list()
    assert len(report.figures) == 2 * len(wake_up.CASES)
    assert all(figure.value and figure.floor for figure in report.figures)


@pytest.mark.skipif(not installed.has_traefik(), reason="needs micromamba or Traefik")
@pytest.mark.parametrize(
    "compare", [adopted.compare, swarm_function.compare], ids=["adopted", "function"]
)
def test_a_comparison_with_rivals_measures_all_contenders_and_cleans_up(
    compare: Callable[..., list[Comparison]], engine: docker.DockerClient
) -> None:
    services = engine.services.list()
    comparisons = compare(Schedule(turns=1, seconds=3), compiled=False)
    measured = {
        contender
        for row in comparisons
        for contender in row.samples
        if row.median(contender) and row.p99_ms(contender)
    }
    assert len(measured) == 3
    assert engine.services.list() == services
    assert not engine.secrets.list(filters={"name": "funker-router-key"})
