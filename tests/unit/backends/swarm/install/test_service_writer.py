"""Which changes of `--gateways` restart the routers and gateways that remain."""

import pytest

from funker.backends.swarm.install.service_writer import plan_change
from tests.unit.backends.swarm.install.test_address import service


@pytest.mark.parametrize("component", ["router", "gateway"])
@pytest.mark.parametrize(
    ("old", "new", "log", "restarts"),
    [
        ("3", "", "", False),
        ("3", "2", "", False),
        ("2", "3", "", False),
        ("", "2", "", True),
        ("3", "", "json", True),
    ],
)
def test_one_of_several_replicas_keeps_running_with_a_new_count(component, old, new, log, restarts):
    current = service(component, FUNKER_GATEWAYS=old)
    desired = service(component, FUNKER_GATEWAYS=new, FUNKER_LOG=log)["Spec"]
    spec, _ = plan_change(current, desired)
    assert spec["TaskTemplate"] == (desired if restarts else current["Spec"])["TaskTemplate"]
    assert spec["Mode"] == desired["Mode"]
    assert plan_change({"Spec": spec}, desired) == (spec, "")
