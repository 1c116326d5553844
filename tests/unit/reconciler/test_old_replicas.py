"""A function has the access of an old replica for as long as that one can get a call."""

from __future__ import annotations

import pytest

from funker.backends.models import DeployedFunction, OldReplica
from funker.protocol.status import RouterStatus
from funker.reconciler.old_replicas import OldReplicas
from funker.spec import FunctionSpec
from funker.spec.access import Access, with_access

ALIVE = OldReplica("add.1", Access())
UNREACHABLE = OldReplica("add.1", Access(), is_unreachable=True)
SERVING = [{"replica": "add.1"}]
DRAINING = [{"replica": "add.1", "leaving": True}]


def is_public(old, *listings):
    """Whether a public function with these old replicas is open after the router's listings."""
    function = DeployedFunction(
        spec=FunctionSpec(name="add", image="sha256:1", public=True),
        labels=with_access({}, Access(public=True)),
        wanted=1,
        running=1,
        old_replicas=old,
    )
    old_replicas = OldReplicas()
    for listed in listings:
        old_replicas.limit([function])
        status = RouterStatus.from_json({"functions": {"add": {"replicas": listed}}})
        old_replicas.on_status(status.functions)
    (limited,) = old_replicas.limit([function])
    assert old_replicas.withhold_access != limited.http.public
    return limited.http.public


@pytest.mark.parametrize(
    ("old", "listings", "is_open"),
    [
        pytest.param((), [SERVING], True, id="none"),
        pytest.param((ALIVE,), [SERVING], False, id="serving"),
        pytest.param((ALIVE,), [[]], False, id="about to join"),
        pytest.param((ALIVE,), [DRAINING], True, id="draining"),
        pytest.param((ALIVE,), [DRAINING, []], True, id="drained, and exiting"),
        pytest.param(
            (ALIVE, OldReplica("add.2", Access())), [DRAINING], False, id="one of two drains"
        ),
        pytest.param((UNREACHABLE,), [SERVING], False, id="serving from a lost node"),
        pytest.param((UNREACHABLE,), [DRAINING], True, id="draining on a lost node"),
        pytest.param((UNREACHABLE,), [[{"replica": "add.new"}]], True, id="lost with its node"),
        pytest.param((UNREACHABLE,), [[], SERVING], False, id="back from a lost node"),
        pytest.param((ALIVE,), [], False, id="alive, without a router"),
        pytest.param((UNREACHABLE,), [], False, id="on a lost node, without a router"),
    ],
)
def test_access_widens_only_if_no_old_replica_can_get_a_call(old, listings, is_open):
    assert is_public(old, *listings) == is_open
