"""Benchmarks on a swarm measure their own function, through their own router."""

from __future__ import annotations

import docker

from benchmarks.rig.load import offer
from benchmarks.rig.swarm import Rig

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
