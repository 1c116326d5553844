"""The status says for how long a function has lacked the replicas that it should have."""

from funker.router.core.functions.catalogue import Catalogue
from tests.unit.router.core.harness import REPLICA_1, RouterHarness, bye


def test_the_time_counts_from_the_first_scale_up():
    router = RouterHarness()
    router.feed(Catalogue({"add": ()}, desired_replicas={"add": 0}))
    router.submit_call()
    router.advance(1)
    assert router.status().without_replica_s is None
    for desired in (1, 2):
        router.feed(Catalogue({"add": ()}, desired_replicas={"add": desired}))
        router.advance(0.5)
    assert router.status().without_replica_s == 1
    router.join_replica(REPLICA_1)
    assert router.status().without_replica_s is None


def test_the_time_starts_over_when_the_last_replica_leaves():
    router = RouterHarness()
    router.feed(Catalogue({"add": ()}, desired_replicas={"add": 1}))
    router.advance(40)
    router.join_replica(REPLICA_1)
    router.receive(REPLICA_1, bye(REPLICA_1))
    router.advance(20)
    assert router.status().without_replica_s == 20
