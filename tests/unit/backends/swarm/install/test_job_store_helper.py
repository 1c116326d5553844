"""The temporary service that moves jobs."""

from contextlib import closing

from funker.backends.swarm.install.job_store import helper
from tests.unit.backends.swarm.fake_swarm import NODES, FakeSwarm
from tests.unit.backends.swarm.services.test_temporary_service import component_service


def test_the_output_is_passed_on_while_the_command_runs(monkeypatch):
    def on_line(line):
        seen.append(line)
        swarm.output = "the result"
        swarm.task_overrides[node] = ("complete", "")

    monkeypatch.setattr(helper, "_OUTPUT_INTERVAL_S", 0)
    jobs, node, seen = component_service("jobs"), NODES[0]["ID"], []
    jobs["TaskTemplate"]["Resources"] = {}
    with closing(FakeSwarm()) as swarm:
        swarm.output = "halfway"
        output = helper.run(
            swarm.engine, jobs, ["move"], node_id=node, network_id="n0", secrets=[], on_line=on_line
        )
    assert (seen, output) == (["halfway"], ["the result"])
