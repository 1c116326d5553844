"""When an unhealthy replica leaves the rotation, and when it is replaced."""

from __future__ import annotations

from funker.protocol.messages import Cancel, Evict, Health, Result
from funker.util.backoff import INITIAL_DELAY_S
from tests.unit.router.core.desk import (
    ANN,
    ID,
    ONE,
    OTHER_ID,
    SESSIONS,
    THREE,
    TWO,
    Desk,
    bye,
    handed,
)

PROBLEM = "/healthz returns status 500"


def with_replicas(*replicas, **fields):
    desk = Desk()
    desk.attach()
    for replica in replicas:
        desk.joins(replica, **{"once": False, "slots": 5, "free": 5, **fields})
    return desk


def report(desk, replica, *failures):
    """Report checks with these counts of failures, and return the replicas that are evicted."""
    evicted = []
    for count in failures:
        desk.waits(0.01)
        said = desk.hears(replica, Health(failures=count, problem=PROBLEM if count else ""))
        evicted += [peer for peer, message in said if isinstance(message, Evict)]
    return evicted


def rotation(desk):
    """Return the replicas that get calls."""
    replicas = set()
    for _ in range(4):
        desk.waits(0.001)
        id = f"{round(desk.now * 1000):032x}"
        ((replica, _),) = handed(desk.called(id=id))
        desk.hears(replica, Result(id=id))
        replicas.add(replica)
    return replicas


def test_the_third_failure_ejects_and_evicts_a_replica_while_another_one_passes():
    desk = with_replicas(ONE, TWO)
    assert report(desk, ONE, 1, 2) == []
    assert (rotation(desk), desk.state().unhealthy) == ({ONE, TWO}, 0)
    said = desk.hears(ONE, Health(failures=3, problem=PROBLEM))
    assert said == [(ONE, Evict(session=SESSIONS[ONE]))]
    assert rotation(desk) == {TWO}
    state = desk.state()
    assert (state.unhealthy, state.health_problem, state.is_unhealthy) == (1, PROBLEM, False)
    assert [replica.health_problem for replica in state.replicas] == [PROBLEM, ""]


def test_replicas_that_fail_and_recover_together_all_stay():
    desk = with_replicas(ONE, TWO)
    assert report(desk, TWO, 1) + report(desk, ONE, 1, 2, 3, 4) + report(desk, TWO, 2, 3) == []
    assert (rotation(desk), desk.state().is_unhealthy) == ({ONE, TWO}, True)
    # The last failed check may have begun before the database was back.
    assert report(desk, TWO, 0) + report(desk, ONE, 5) == []
    assert rotation(desk) == {TWO}
    assert report(desk, ONE, 0) == []
    assert (rotation(desk), desk.state().unhealthy) == ({ONE, TWO}, 0)


def test_the_only_replica_stays():
    desk = with_replicas(ONE)
    assert report(desk, ONE, 1, 2, 3, 4) == []
    assert (rotation(desk), desk.state().is_unhealthy) == ({ONE}, True)


def test_an_ejected_replica_gets_the_queued_calls_once_no_other_one_passes():
    desk = with_replicas(ONE, TWO, slots=1, free=1)
    report(desk, ONE, 1, 2, 3)
    assert handed(desk.called()) == [(TWO, ID)]
    assert handed(desk.called(id=OTHER_ID)) == []
    desk.hears(TWO, bye(TWO, ID))
    assert handed(desk.lives(1, ANN, pings=[ONE, TWO])) == [(ONE, OTHER_ID)]


def test_an_ejection_recalls_leases_and_a_finished_call_does_not_end_it():
    desk = with_replicas(ONE, TWO, visits=True, parts=True)
    assert handed(desk.called(visit=True)) == [(ONE, ID)]
    report(desk, ONE, 1, 2)
    assert (ANN, Cancel(id=ID)) in desk.hears(ONE, Health(failures=3))
    desk.hears(ONE, Result(id=ID))
    assert rotation(desk) == {TWO}


def test_the_next_eviction_waits_for_the_successor_and_the_backoff():
    desk = with_replicas(ONE, TWO, THREE)
    assert report(desk, ONE, 1, 2, 3) + report(desk, TWO, 1, 2, 3) == [ONE]
    desk.hears(ONE, bye(ONE))
    desk.lives(INITIAL_DELAY_S + 1, pings=[TWO, THREE])
    assert report(desk, TWO, 4) == []
    desk.joins(ONE, once=False)
    assert report(desk, TWO, 5) == [TWO]

    desk.hears(TWO, bye(TWO))
    desk.joins(TWO, once=False)
    desk.lives(INITIAL_DELAY_S + 1, pings=[ONE, TWO, THREE])
    assert report(desk, ONE, 1, 2, 3) == []
    desk.lives(INITIAL_DELAY_S, pings=[ONE, TWO, THREE])
    assert report(desk, ONE, 4) == [ONE]


def test_only_a_replica_reports_its_health():
    desk = with_replicas(ONE)
    assert report(desk, ANN, 3) == []
    assert desk.state().unhealthy == 0
