"""What Funker concludes from the spec of an adopted service, as the Docker API shows it."""

import pytest

from funker.adoption.settings import read_adoptions
from funker.backends.swarm.adopted.reader import adopted_function, describe
from funker.protocol.conditions import summary
from tests.unit.backends.swarm.adopted.test_leaving import LAYOUT, RUNNING, SLEEPS, service_of, spec
from tests.unit.reconciler.adopted.test_supervisor import Swarm

PORT = {"Protocol": "tcp", "TargetPort": 8000, "PublishedPort": 8000}
BYPASS = "connections to its published port 8000 bypass Funker"


@pytest.mark.parametrize(
    ("ports", "problem", "writes"),
    [
        ([], "", [("web", 0)]),
        ([{**PORT, "PublishMode": "host"}], BYPASS, []),
        ([{**PORT, "PublishMode": "ingress"}], BYPASS, []),
    ],
)
def test_a_published_port_keeps_a_service_awake(ports, problem, writes):
    labels = {**SLEEPS, "funker.scale.idle": "2s"}
    service_spec = {**spec(labels, 1), "EndpointSpec": {"Ports": ports}}
    service = service_of(service_spec)
    adoption = read_adoptions([describe(service, LAYOUT)], {"proxy"})["web"]
    function = adopted_function(service, adoption, [RUNNING], LAYOUT)
    assert summary(function.conditions).partition(".")[0] == problem
    assert Swarm(web=adoption).run(100).writes == writes


def test_a_global_service_is_not_taken_for_a_stopped_one():
    service = service_of({**spec(SLEEPS, 1), "Mode": {"Global": {}}})
    (obstacle,) = read_adoptions([describe(service, LAYOUT)], {"proxy"})["web"].obstacles
    assert "its mode isn't `replicated`" in obstacle.problem
