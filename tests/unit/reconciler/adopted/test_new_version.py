"""A new version has to serve before it may sleep, and a service says if it can't wake."""

from dataclasses import replace

import pytest

from funker.backends.models import AdoptedVersion, Crash
from funker.protocol.conditions import causes
from funker.protocol.upstreams import ProbeResult
from funker.reconciler.adopted.new_version import COMPANION_START_S
from tests.conditions import obstacle_of
from tests.unit.reconciler.adopted.test_supervisor import COMPANION, WEB, WORKER, Swarm

NEEDS_DB = replace(WEB, companions=("db",))


def asleep(**adoptions):
    swarm = Swarm(**(adoptions or {"web": WEB}))
    swarm.query_value = 0
    for fields in swarm.fields.values():
        fields["image"] = "wiki:1"
    swarm.run(60).writes.clear()
    assert not any(swarm.counts.values())
    return swarm


def deploy(swarm, *, replicas=1, **version):
    """Give `web` another template, as `docker stack deploy` or `docker service update` does."""
    swarm.fields["web"] |= {"image": "wiki:2", "updated": swarm.now}
    swarm.template = "second"
    swarm.counts["web"] = replicas
    swarm.state["web"] |= {
        "version": AdoptedVersion(previous_template="first", **version),
        "has_slept": True,
    }


def cannot_wake(swarm, name="web"):
    return obstacle_of(swarm.entries[name])


@pytest.mark.parametrize("adoption", [WEB, WORKER])
@pytest.mark.parametrize("replicas", [0, 1])
def test_a_new_version_runs_for_its_monitor_time_and_then_sleeps(adoption, replicas):
    swarm = asleep(web=adoption)
    deploy(swarm, replicas=replicas, monitor_s=40)
    assert swarm.run(40).counts == {"web": 1}
    assert swarm.run(30).counts == {"web": 0}
    assert (swarm.state["web"]["record"].served_image, cannot_wake(swarm)) == ("wiki:2", "")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("load", [{}, {"queued": 500, "waiting_s": 9}])
def test_a_version_that_never_passes_its_probe_gets_no_write_and_the_last_good_image_is_named(
    load, restarts
):
    swarm = asleep()
    deploy(swarm)
    swarm.is_probe_passing = False
    swarm.load["web"] = load
    if restarts:
        swarm.restart_reconciler()
    assert (swarm.run(300).writes, swarm.rollbacks) == ([], [])
    assert "the image wiki:1" in cannot_wake(swarm)


@pytest.mark.parametrize(
    ("version", "state", "is_rolled_back"),
    [
        ({}, {}, True),
        ({"rolls_back": False}, {}, False),
        ({"crash": None}, {}, False),
        ({"previous_template": "another broken one"}, {}, True),
        ({"previous_template": "second"}, {}, False),
        ({}, {"is_paused": True}, False),
    ],
)
def test_funker_does_only_the_rollback_that_swarm_would_have_done(version, state, is_rolled_back):
    swarm = asleep()
    swarm.is_probe_passing = False
    deploy(swarm, rolls_back=True, crash=Crash(swarm.now, "exit 1"))
    swarm.state["web"] |= {"version": replace(swarm.state["web"]["version"], **version), **state}
    assert bool(swarm.run(1).rollbacks) == is_rolled_back
    assert not swarm.run(1).entries["web"]["rolled_back"], "it hasn't been observed yet"
    swarm.template = "first"
    swarm.counts["web"] = 0
    assert swarm.run(30).writes == []
    assert ("exit 1" in swarm.entries["web"]["rolled_back"]) == is_rolled_back
    rollback_id = swarm.entries["web"]["rollback_id"]
    assert (rollback_id != "0") == is_rolled_back
    assert swarm.run(10).entries["web"]["rollback_id"] == rollback_id
    assert cannot_wake(swarm) == ""


def test_a_crash_before_its_database_is_up_causes_no_rollback():
    swarm = asleep(web=NEEDS_DB, db=COMPANION)
    swarm.is_probe_passing = False
    deploy(swarm, rolls_back=True, crash=Crash(swarm.now + 3, "no database"))
    assert swarm.run(60).rollbacks == []
    (db,) = swarm.tasks["db"]
    deploy(swarm, rolls_back=True, crash=Crash(db.state_since + COMPANION_START_S, "exit 1"))
    assert swarm.run(1).rollbacks == ["web"]


def test_a_migration_has_served_once_it_has_exited_successfully():
    swarm = asleep(web=COMPANION)
    deploy(swarm, rolls_back=True, crash=Crash(swarm.now, "exit 0"), has_completed=True)
    swarm.stuck.add("web")
    swarm.run(400).stuck.clear()
    assert (swarm.run(30).counts, swarm.rollbacks) == ({"web": 0}, [])


@pytest.mark.parametrize("name", ["web", "db"])
def test_a_service_cannot_wake_while_it_or_its_companion_has_no_node(name):
    swarm = asleep(web=NEEDS_DB, db=COMPANION)
    swarm.fields[name]["conditions"] = causes("wake", "node2 is down")
    assert "node2 is down" in cannot_wake(swarm.run(2))
    swarm.fields[name]["conditions"] = ()
    assert (cannot_wake(swarm.run(2)), swarm.writes) == ("", [])


def test_a_service_cannot_wake_while_its_companion_is_stopped():
    swarm = asleep(web=NEEDS_DB, db=COMPANION)
    swarm.fields["db"]["pinned"] = True
    assert cannot_wake(swarm.run(2)) == (
        "it needs db, which is stopped. Start it with `funker scale db=1`"
    )


def test_a_failed_start_is_remembered_through_sleep_and_a_restart_until_a_task_is_ready():
    swarm = asleep()
    swarm.stuck.add("web")
    swarm.load["web"] = {"queued": 1}
    swarm.fields["web"]["conditions"] = causes("exiting", "No such image")
    swarm.run(10).load["web"] = {}
    swarm.stuck.clear()
    swarm.is_probe_passing = False
    swarm.fields["web"]["conditions"] = ()
    swarm.state["web"]["has_slept"] = True
    assert swarm.run(60).counts == {"web": 0}
    assert "No such image" in cannot_wake(swarm.restart_reconciler().run(2))
    swarm.is_probe_passing = True
    swarm.load["web"] = {"queued": 1}
    assert cannot_wake(swarm.run(5)) == ""


def test_a_slow_start_is_no_failure_but_a_failing_health_check_is():
    swarm = asleep()
    swarm.load["web"] = {"queued": 1}
    swarm.probes["t1"] = ProbeResult(problem="nothing listens")
    assert cannot_wake(swarm.run(60)) == ""
    swarm.probes["t1"] = ProbeResult(swarm.now, problem="/up returns status 500")
    assert "status 500" in cannot_wake(swarm.run(2))
