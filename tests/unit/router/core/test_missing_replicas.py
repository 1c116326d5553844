"""The status says for how long a function has lacked the replicas that it should have."""

from funker.router.core.functions.catalogue import Catalogue
from tests.unit.router.core.desk import ONE, Desk, bye


def test_the_time_counts_from_the_scale_up_or_from_the_last_replica():
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 0}))
    desk.called()
    desk.waits(1)
    assert desk.state().without_replica_s is None
    for desired in (1, 2):
        desk.sees(Catalogue({"add": ()}, desired_replicas={"add": desired}))
        desk.waits(0.5)
    assert desk.state().without_replica_s == 1
    desk.joins(ONE)
    assert desk.state().without_replica_s is None


def test_the_time_starts_over_when_the_last_replica_leaves():
    desk = Desk()
    desk.sees(Catalogue({"add": ()}, desired_replicas={"add": 1}))
    desk.waits(40)
    desk.joins(ONE)
    desk.hears(ONE, bye(ONE))
    desk.waits(20)
    assert desk.state().without_replica_s == 20
