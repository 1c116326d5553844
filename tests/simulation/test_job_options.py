"""Each option of jobs keeps its meaning beside each other one, and while imports fail."""

import itertools
from collections import Counter, defaultdict

import pytest

from funker.jobs.queue import retries
from funker.jobs.queue.retries import MAX_LOAD_WAIT_S
from funker.jobs.triggers import cron
from funker.names.canaries import canary_of
from funker.protocol.retry_policy import backoff_delay
from funker.spec import Triggers
from tests.simulation.test_job_scheduling import RUN_S, world
from tests.unit.router.core.harness import REPLICA_1, load_failed

__all__ = ["world"]

OPTIONS = (
    "rate",
    "retries",
    "backoff",
    "delay",
    "deadline",
    "debounce",
    "priority",
    "concurrency",
    "schedule",
    "canary",
)
JOBS, JOB_S = 6, 1
BACKOFF_S, DELAY_S, DEADLINE_S = 8, 3, 5.5


@pytest.mark.parametrize("pair", [*itertools.combinations(OPTIONS, 2)], ids="+".join)
def test_each_option_keeps_its_meaning_beside_another(world, pair):
    store, began = world.store, world.router.now
    world.report_interval_s = 1.0
    policy = {"job_rate": "2/2s"} if "rate" in pair else {}
    if "backoff" in pair:
        policy |= {"idempotent": True, "retries": 1, "backoff": BACKOFF_S}
    world.deploy("add", slots=3, **policy)
    if "canary" in pair:
        world.deploy(canary_of("add"), slots=3, share=0.5, **policy)
    # Only the last attempt that the options allow succeeds.
    attempts = (1 + ("retries" in pair)) * (1 + ("backoff" in pair))
    ids = [f"{number:032x}" for number in range(JOBS)]
    for number, id in enumerate(ids):
        fields = {
            "retries": {"retries": 1},
            "delay": {"due_at": began + DELAY_S},
            "deadline": {"expires_at": began + DEADLINE_S},
            "debounce": {"debounce": f"key {number // 2}"},
            "priority": {"priority": number},
            "concurrency": {"share": "acme", "at_once": 1},
        }
        options = fields.get(pair[0], {}) | fields.get(pair[1], {})
        world.submit("add", number, JOB_S, failures=attempts - 1, id=id, **options)
    schedule = {"add": Triggers(schedule="@every 2s")} if "schedule" in pair else {}
    for second in range(120):
        cron.add_runs(store, schedule if second < 20 else {}, world.router.now)
        world.run(1)
        if second >= 20 * len(schedule) and all(store.get(id).ended_at for id in ids):
            break

    starts = sorted(
        world.starts["add"] + world.starts[canary_of("add")], key=lambda start: start[1]
    )
    times = defaultdict(list)
    for label, at in starts:
        times["run" if isinstance(label, str) else label].append(at - began)
    runs = times.pop("run", [])
    job_times = sorted(itertools.chain(*times.values()))
    assert job_times
    for number, job in enumerate(map(store.get, ids)):
        own = times.get(number, [])
        if "debounce" in pair and number % 2 == 0:
            assert (job.state, own) == ("cancelled", [])
        elif "deadline" in pair and job.state == "dead":
            assert len(own) < attempts or own[-1] + JOB_S > DEADLINE_S
            assert job.ended_at <= began + DEADLINE_S + JOB_S
        else:
            assert (job.state, len(own)) == ("done", attempts)
        if "backoff" in pair and len(own) > 1:
            seed = job.id if "rate" in pair else retries.call_id(job._replace(attempt=1))
            assert own[1] - own[0] >= JOB_S + backoff_delay(seed, 1, BACKOFF_S) - 0.001
    first_starts = [times[number][0] for number in sorted(times, reverse=True)]
    holds = {
        "rate": are_apart([at for _, at in starts], 2, step=2),
        "delay": job_times[0] >= DELAY_S,
        "deadline": job_times[-1] < DEADLINE_S,
        "priority": first_starts == sorted(first_starts),
        "concurrency": are_apart(job_times, JOB_S),
        "schedule": len(runs) >= 2 and are_apart(runs, RUN_S),
        "canary": world.starts["add"] and world.starts[canary_of("add")],
    }
    assert [option for option in pair if not holds.get(option, True)] == [], starts


def are_apart(times, seconds, step=1):
    return all(
        later - at >= seconds - 0.001 for at, later in zip(times, times[step:], strict=False)
    )


def fail_imports(world, seconds):
    """Start a failing replica whenever the router's backoff allows it, and return how many."""
    end, starts = world.router.now + seconds, 0
    while world.router.now < end:
        ((_, ack),) = world.router.receive(REPLICA_1, load_failed())
        starts += 1
        world.run(min(ack.wait_ms / 1000 + 1, end - world.router.now))
    return starts


def test_ten_thousand_jobs_wait_through_five_minutes_of_failing_imports_and_run_once(world):
    world.report_interval_s = 1.0
    world.deploy("add", replicas=0)
    for number in range(10_000):
        world.submit("add", number, 0.5)
    assert fail_imports(world, 300) == 8
    assert world.store.count()["waiting"] == 10_000
    assert world.router.status().queued  # so the autoscaler keeps starting a replica
    world.deploy("add", slots=250)
    world.run(30)
    assert Counter(world.labels("add")) == Counter(range(10_000))
    jobs = world.store.ls(limit=10_000)
    assert Counter((job.state, job.attempt, job.failures) for job in jobs) == {
        ("done", 1, 0): 10_000
    }


def test_a_job_waits_for_its_handler_for_an_hour_or_until_its_deadline(world):
    world.report_interval_s = 5.0
    world.deploy("add", replicas=0)
    now = world.router.now
    ids = world.submit("add", "plain", 1) + world.submit("add", "held", 1, 3, share="a", at_once=1)
    (urgent,) = world.submit("add", "urgent", 1, expires_at=now + 60)
    (later,) = world.submit("add", "later", 1, due_at=now + 600)
    fail_imports(world, MAX_LOAD_WAIT_S + 30)
    assert world.store.get(urgent).ended_at == pytest.approx(now + 60, abs=5)
    for job in map(world.store.get, ids):
        assert (job.state, "no numpy" in job.error) == ("dead", True)
        assert job.ended_at >= now + MAX_LOAD_WAIT_S
    assert world.store.get(later).state == "waiting"
