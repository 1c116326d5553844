"""The job store, the selection and a router with its replicas, on a simulated clock."""

import heapq
import itertools
import json
import secrets
from collections import defaultdict

import pytest

from funker.jobs.queue import steps
from funker.jobs.queue.runner import _build_call
from funker.jobs.queue.scheduling import predecessors, rounds
from funker.jobs.queue.scheduling.capacities import MAX_COUNTED_JOBS, REPORT_INTERVAL_S
from funker.jobs.queue.scheduling.selection import Selection
from funker.jobs.queue.store import NewJob, State
from funker.names.canaries import canary_of
from funker.protocol.messages import Ack, Call, Error, Ping, Ready, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from funker.router.core.state.job_load import BACKLOG_TTL_S, JOB_TURN_AFTER_S
from funker.telemetry.job_backlog import Backlog
from tests.job_stores import new_store
from tests.unit.router.core.harness import RouterHarness

SERVICE, CLIENT = b"service", b"client"


#: How long a scheduled run takes.
RUN_S = 7


def _plan(call):
    return [f"run {call.scheduled_at}", RUN_S, 0] if call.scheduled_at else json.loads(call.body)


class World:
    """A body is [label, seconds to run, failing attempts]. The job service takes no time."""

    def __init__(self, store):
        self.store = store
        self.router = RouterHarness()
        #: By function: the label and the start time of each run.
        self.starts = defaultdict(list)
        self.is_reporting = True
        self.report_interval_s = REPORT_INTERVAL_S
        self._capacities = {}
        self._in_flight = {}
        self._replicas = []
        self._policies = {}
        self._results = []
        self._order = itertools.count()
        self._report_at = self.router.now

    def deploy(self, function, *, replicas=1, slots=1, **policy):
        self._policies[function] = CallPolicy(**policy)
        names = {name: (name,) for name in self._policies}
        catalogue = Catalogue(
            names, desired_replicas=dict.fromkeys(names, 0), policies=dict(self._policies)
        )
        self._handle(self.router.feed(catalogue))
        for _ in range(replicas):
            session = secrets.token_hex(16)
            self._replicas.append(session.encode())
            ready = Ready(
                function=function, replica=session, session=session, slots=slots, free=slots
            )
            self._handle(self.router.receive(session.encode(), ready))

    def submit(self, function, label, seconds, count=1, failures=0, **options):
        job = NewJob(function, json.dumps([label, seconds, failures]).encode(), **options)
        return self.store.add([job] * count, self.router.now)

    def call(self, function, seconds):
        """Start a client that makes one call after another."""
        body = json.dumps(["call", seconds, 0]).encode()
        call = Call(id=secrets.token_hex(16), function=function, deadline_ms=600_000, body=body)
        self._handle(self.router.receive(CLIENT, call))

    def labels(self, function):
        return [label for label, _ in self.starts[function]]

    def running(self, function):
        return self.store.count(function=function)[State.RUNNING]

    def run(self, seconds):
        router = self.router
        end = router.now + seconds
        self._start_jobs()
        while (at := min(self._report_at, self._results[0][0] if self._results else end)) < end:
            self._handle(router.advance(max(0.0, at - router.now)))
            if at == self._report_at:
                self._report_at += self.report_interval_s
                self._report()
            else:
                _, _, replica, call = heapq.heappop(self._results)
                outcome = Result(id=call.id)
                if call.failed_runs + call.attempt <= _plan(call)[2]:
                    outcome = Error(id=call.id, code="function_error", message="on purpose")
                self._handle(router.receive(replica, outcome))
                if not call.keep_ms:
                    self.call(call.function, json.loads(call.body)[1])
            if not self._results or self._results[0][0] > at:
                self._start_jobs()
        self._handle(router.advance(max(0.0, end - router.now)))

    def _report(self):
        for peer in (SERVICE, CLIENT):
            self._handle(self.router.attach_caller(peer))
        for replica in self._replicas:
            self.router.receive(replica, Ping(number=0))
        if self.is_reporting:
            backlogs = {
                name: Backlog(self.store.count_due(name, MAX_COUNTED_JOBS))
                for name in {*self._policies, *self.store.heads(self.router.now, lambda _: 0)}
            }
            self._capacities = self.router.core.job_capacities(SERVICE, backlogs, self.router.now)

    def _start_jobs(self):
        selection = Selection(self._capacities, [*self._in_flight.values()])
        with self.store.transaction():
            started = rounds.begin(self.store, selection, {}, self.router.now).started
        for job in started:
            call = _build_call(
                job, self.router.now, resend=False, policy=self._policies.get(job.function)
            )
            self._in_flight[call.id] = job
            self._handle(self.router.receive(SERVICE, call))

    def _handle(self, messages):
        now = self.router.now
        for peer, message in messages:
            if isinstance(message, Call):
                label, seconds, _ = _plan(message)
                self.starts[message.function].append((label, now))
                heapq.heappush(self._results, (now + seconds, next(self._order), peer, message))
            elif isinstance(message, Result | Error):
                if job := self._in_flight.pop(message.id, None):
                    ended = steps.after_call(
                        self.store, job, message, now, self._policies.get(job.function)
                    )
                    self.store.end(job, self.store.unless_superseded(job, ended), now)
                    predecessors.wake_successor(self.store, job, now)
                self._handle(self.router.receive(peer, Ack(id=message.id)))


@pytest.fixture
def world(tmp_path):
    store = new_store(tmp_path / "jobs.db")
    with store.transaction():  # saves a commit for each event
        yield World(store)
    store.close()


def test_twenty_backlogs_delay_neither_an_idle_function_nor_a_higher_priority(world):
    backlogged = [f"import{number}" for number in range(20)]
    for number, function in enumerate(backlogged):
        world.deploy(function, replicas=int(number >= 5))  # five have no replica
        world.submit(function, "bulk", 2, count=100)
    world.deploy("mail")
    world.submit("missing", "bulk", 2, count=100)
    world.run(3)
    assert [world.running(function) for function in backlogged] == [0] * 5 + [1] * 15

    submitted_at = world.router.now
    world.submit("mail", "mail", 1)
    world.submit("import9", "urgent", 1, priority=1)
    world.run(2)
    assert world.starts["mail"] == [("mail", submitted_at)]
    assert world.labels("import9")[:3] == ["bulk", "bulk", "urgent"]


@pytest.mark.parametrize("blocker_s", [0.001, 5])
def test_a_higher_priority_is_next_although_quick_jobs_are_queued_ahead(world, blocker_s):
    world.deploy("add")
    world.submit("add", "quick", 0.001, count=200)
    world.run(0.15)
    world.submit("add", "blocker", blocker_s, priority=1)
    world.run(0.01)
    assert world.running("add") > 10
    started = len(world.starts["add"])
    world.submit("add", "urgent", 5, priority=1)
    world.run(6)
    assert world.labels("add")[started] == "urgent"


@pytest.mark.parametrize(
    ("deployed", "running"),
    [
        ({"replicas": 3, "slots": 200}, 600),
        ({"replicas": 3, "slots": 200, "max_inflight": 70}, 70),
        ({"replicas": 0}, 0),
    ],
)
def test_the_running_jobs_follow_the_capacity_and_the_others_count_as_queued(
    world, deployed, running
):
    world.deploy("add", **deployed)
    world.submit("add", "bulk", 60, count=700)
    world.run(0.5)
    assert world.running("add") == len(world.starts["add"]) == running
    assert world.router.status().queued == 700 - running


def test_a_canary_adds_its_slots(world):
    world.deploy("add", slots=4)
    world.deploy(canary_of("add"), slots=4, share=0.5)
    world.submit("add", "bulk", 60, count=50)
    world.run(0.5)
    assert world.running("add") == 8


def test_a_canary_shares_the_rate_of_its_function(world):
    world.deploy("add", slots=4, job_rate="6/s")
    world.deploy(canary_of("add"), slots=4, share=0.5, job_rate="100/s")
    world.submit("add", "bulk", 0.5, count=50)
    world.run(2.9)
    assert world.starts[canary_of("add")]
    assert len(world.starts["add"] + world.starts[canary_of("add")]) == 18


def test_a_backlog_to_which_the_rate_has_not_been_applied_starts_no_replica(world):
    world.deploy("add", replicas=0, job_rate="1/h")
    world.submit("add", "bulk", 1, count=50)
    world.run(0.5)
    assert not world.router.core.has_demand


def test_a_backlog_wakes_a_function_but_jobs_that_cannot_run_do_not(world):
    world.deploy("add", replicas=0)
    world.submit("add", "later", 1, count=50, due_at=world.router.now + 999)
    world.run(0.5)
    assert not world.router.core.has_demand
    world.submit("add", "keyed", 1, count=50, share="acme", at_once=2)
    world.run(0.5)
    assert world.router.core.take_demand(world.router.now)["add"].queued == 2

    world.is_reporting = False
    world.run(BACKLOG_TTL_S + 1)
    assert world.router.status().queued == 0


@pytest.mark.parametrize("job_s", [0.02, 3])
def test_jobs_and_calls_do_not_starve_each_other(world, job_s):
    world.deploy("add")
    world.run(0.2)
    for _ in range(3):
        world.call("add", 0.05)
    world.submit("add", "job", job_s, count=2000)
    world.run(20)
    labels = world.labels("add")
    assert labels.count("call") * 0.05 >= 0.45 * 20
    assert labels.count("job") >= 20 // (2 * job_s + JOB_TURN_AFTER_S + 0.1)
