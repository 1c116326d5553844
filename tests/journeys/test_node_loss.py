"""The checklist for three nodes survives the loss of each, and `funker nodes` predicts the rest."""

import base64
import contextlib
import itertools
import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from tests.faults import kinds, ledger, symptoms
from tests.faults.judge import excuses, judge
from tests.faults.judge.verdict import LOST, Rules
from tests.faults.ledger import OK, Fault, Job, Ledger, Operation, Outcome
from tests.journeys.day.users.jobs import NOTE
from tests.journeys.day.users.workflows import PURCHASE
from tests.journeys.three_nodes import CLIENT_TIMEOUT_S, NODES, three_nodes
from tests.swarm.conftest import _an_engine_with_a_swarm, engine, shared_lab  # noqa: F401
from tests.waiting import result_of, until

pytestmark = [pytest.mark.swarm, pytest.mark.nodes]

#: Seconds from the loss of a node until everything works again.
RECOVERY_S = excuses.RECOVERY_S[kinds.NODE_LOSS]
SCHEDULE_S = 20
#: Seconds between two requests of the visitor, and two jobs of the submitter.
VISIT_PAUSE_S = 1.0
SUBMIT_PAUSE_S = 4.0
#: The default slots of a replica of a web app, and of a function with a process for each call.
WEB_SLOTS, SLOTS = 100, os.cpu_count() or 1
#: The threads that send requests: two in the background, and four that wait for the recovery.
CLIENTS = 6
#: The job service calls two functions.
CALLERS = CLIENTS + 2 * SLOTS
#: Each client retries about once a second.
RULES = Rules(min_success_share=0.0, max_errors_per_s=CLIENTS)
SHOP = """
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = f"{self.headers['X-Forwarded-Proto']}://{self.headers['Host']}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"""
#: Runs on a schedule without a key, and as a submitted job with one.
REPORT = """
import funker
from notes import begin

def handle(key=""):
    begin(key or funker.job_id())
"""


class Users:
    """Sends all requests through HAProxy, and keeps the ledger for the judge."""

    def __init__(self, swarm):
        self.swarm = swarm
        self.ledger = Ledger()
        self._numbers = itertools.count()

    def attempt(self, user, action, *, runs=1):
        """Call `action` with a new operation, record its outcome, and return whether it worked."""
        key = f"{user}-{next(self._numbers)}"
        operation = Operation(key=key, at=time.time(), user=user, runs=runs)
        self.ledger.operations.append(operation)
        try:
            action(operation)
        except Exception as error:  # noqa: BLE001 - the judge decides whether a fault excuses it
            outcome = symptoms.failed_outcome(operation, error, time.time())
            print(time.strftime("%X"), key, outcome.code, f"{outcome.message!r:.200}")
        else:
            outcome = Outcome(key=key, at=time.time())
        self.ledger.outcomes.append(outcome)
        return outcome.code == OK

    def request(self, path, body=None, **options):
        began = time.time()
        options.setdefault("timeout_s", self._timeout_s(began))
        status, text = self.swarm.request(path, body, **options)
        if status != 200:
            # HAProxy's own 502 or 503 is its report of a broken connection to a gateway.
            is_haproxys = text.startswith(("<html><body><h1>502", "<html><body><h1>503"))
            symptom = symptoms.DISCONNECTED if is_haproxys else symptoms.of_response(status, text)
            raise symptoms.Failure(symptom, f"{path}: {status}: {text[-500:]}", began)
        return text

    def _timeout_s(self, now):
        """Once a loss is detected, a request must succeed, but may wait until the recovery."""
        waits_s = [
            excuses.recovered_at(fault) - now
            for fault in self.ledger.faults
            if now >= fault.began + excuses.NODE_LOSS_DETECTED_S
        ]
        return max([CLIENT_TIMEOUT_S, *waits_s])

    def jobs(self, do, **fields):
        return self.request("/function/funker.jobs", {"do": do, **fields})

    def status(self, job):
        return json.loads(self.jobs("status", id=job))

    def visit_app(self):
        def action(_):
            assert self.request("/", host="shop.example.com") == "https://shop.example.com"

        return self.attempt("visitor", action, runs=0)

    def call(self, function):
        def action(operation):
            # While the swarm has no leader, a call to a sleeping function waits, and must succeed.
            text = self.request(
                f"/function/{function}", {"key": operation.key}, timeout_s=RECOVERY_S
            )
            assert text.strip() == operation.key

        return self.attempt(function, action)

    def submit(self, function):
        def action(operation):
            response = self.jobs("submit", function=function, value={"key": operation.key})
            operation.jobs.append(json.loads(response)["id"])

        return self.attempt(function, action)

    def start_workflow(self):
        """Return the ID of a workflow that has charged, and waits for an approval."""
        assert self.submit("purchase")
        *_, operation = (each for each in self.ledger.operations if each.user == "purchase")
        (job,) = operation.jobs
        until(lambda: self.status(job)["awaits"] == "approved", "a waiting workflow")
        return job

    def approver(self, job):
        """Return a function that approves a workflow and fetches its result. It may be repeated."""
        approval = Operation(key=f"approval-of-{job}", at=time.time(), user="purchase", jobs=[job])
        self.ledger.operations.append(approval)
        self.ledger.outcomes.append(Outcome(key=approval.key, at=approval.at))

        def action(_):
            if self.status(job)["awaits"]:
                self.jobs("answer", id=job, name="approved", value=approval.key)
            until(lambda: self.status(job)["state"] == "done", "the workflow's end")
            result = json.loads(self.jobs("result", id=job))
            assert base64.b64decode(result["body"]).decode() == approval.key

        return lambda: self.attempt("approver", action, runs=0)

    def runs(self):
        return {run.key: run for run in ledger.read(self.swarm.ledger).runs}

    @contextlib.contextmanager
    def background_load(self):
        stopping = threading.Event()

        def repeat(action, pause_s):
            while not stopping.wait(pause_s):
                action()

        with ThreadPoolExecutor() as threads:
            threads.submit(repeat, self.visit_app, VISIT_PAUSE_S)
            threads.submit(repeat, lambda: self.submit("report"), SUBMIT_PAUSE_S)
            try:
                yield
            finally:
                stopping.set()


@pytest.fixture
def swarm(shared_lab, tmp_path):  # noqa: F811
    with three_nodes(shared_lab, tmp_path) as swarm:
        yield swarm


def test_each_node_can_be_lost_one_after_the_other(swarm):
    deploy_everything(swarm)
    users = Users(swarm)
    until(users.visit_app, "the app behind HAProxy")
    users.ledger = Ledger()
    first_due = (time.time() // SCHEDULE_S + 1) * SCHEDULE_S

    with users.background_load():
        for node in NODES:
            lose_node(swarm, users, node)

    last_due = time.time() // SCHEDULE_S * SCHEDULE_S
    times = range(int(first_due), int(last_due) + 1, SCHEDULE_S)
    until(lambda: is_settled(swarm), "the last node's return", within=180)
    with contextlib.suppress(AssertionError):  # the assertion below shows what is missing
        until(lambda: all(each.kind != LOST for each in violations(swarm, users, times)))
    assert [violation.message for violation in violations(swarm, users, times)] == []


def deploy_everything(swarm):
    functions = {
        "sleeper": (NOTE, "--min", "0", "--max", "1", "--idle", "5s"),
        "purchase": (PURCHASE, "--max", "1"),
        "report": (
            *(REPORT, "--max", "1"),
            *("--schedule", f"@every {SCHEDULE_S}s", "--schedule-missed", "all"),
        ),
        "archive": (
            *(NOTE, "--max", "1", "--mount", "source=papers,target=/papers"),
            *("--constraint", "node.hostname==node2"),
        ),
    }
    for name, arguments in functions.items():
        deployed = swarm.deploy(name, *arguments)
        assert deployed.code == 0, deployed
    shop = swarm.directory / "shop"
    shop.mkdir()
    (shop / "server.py").write_text(SHOP)
    web = ("--command", "python3 server.py", "--port", "8000", "--http-host", "shop.example.com")
    swarm.funker.ok("deploy", shop, *web, "--public", "--replicas", "1")
    for name in ("sleeper", "purchase", "report", "shop"):
        assert swarm.nodes_with_image(name) == {*NODES}, name
    words = ("--call", "*,funker.jobs", "--token", "--key-file", "/dev/null")
    swarm.token = swarm.funker.ok("keys", "create", "users", *words).stdout.strip()


def lose_node(swarm, users, node):
    until(lambda: is_settled(swarm), "two gateways, and a sleeping function", within=180)
    # A node that has returned pulls its images again if it couldn't be checked at once.
    until(lambda: not any(report["lacks"] for report in swarm.nodes().values()), "all images")
    approve = users.approver(users.start_workflow())
    assert users.call("archive")
    reports = swarm.nodes()
    losses = {name: report["takes_down"] for name, report in reports.items()}
    data = [f"the path {swarm.ledger} of archive", "the volume papers of archive"]
    assert losses == {
        "node1": ["the registry"],
        "node2": ["the only node for archive", *data],
        "node3": [],
    }
    assert [report["lacks"] for report in reports.values()] == [[], [], []]
    predicted = reports[node]["takes_down"]

    fault = node_loss(node, reports[node])
    users.ledger.faults.append(fault)
    with swarm.without(node):
        conditions = {
            "the app": users.visit_app,
            "the sleeping function": lambda: users.call("sleeper"),
            "the workflow": approve,
        }
        if "the only node for archive" not in predicted:
            conditions["the function with a volume"] = lambda: users.call("archive")
        due = fault.began + SCHEDULE_S
        conditions["the schedule"] = lambda: has_scheduled_run(users, due)

        def recover(name):
            remaining_s = fault.began + RECOVERY_S - time.time()
            result_of(lambda: until(conditions[name], name, within=remaining_s), within=remaining_s)
            print(f"without {node}, {name} works after {time.time() - fault.began:.0f} s")

        print(time.strftime("%X"), "lost", reports[node])
        with ThreadPoolExecutor() as threads:
            list(threads.map(recover, conditions))

        listing = until(lambda: listing_with(swarm, f"the node {node} is down"), "the lost node")
        if "the registry" in predicted:
            reason = f"can't be pushed or pulled: its node {node} is down"
            until(lambda: listing_with(swarm, reason), "the lost registry")
        else:
            assert "the registry is down" not in listing.stderr
        is_running = any("archive" in report["functions"] for report in swarm.nodes().values())
        assert is_running == ("the only node for archive" not in predicted)
    fault.ended = time.time()


def node_loss(node, report):
    """Return the record of a fault that begins now, given the node's entry in `funker nodes`."""
    slots = sum(WEB_SLOTS if name == "shop" else SLOTS for name in report["functions"])
    return Fault(
        kind=kinds.NODE_LOSS,
        began=time.time(),
        node=node,
        roles=[kinds.HAD_ROUTER] if "router" in report["controller"] else [],
        # The job service has a slot for each client.
        slots=slots + (CLIENTS if "jobs" in report["controller"] else 0),
        callers=CALLERS,
    )


def is_settled(swarm):
    listed = swarm.funker("nodes", "--json")
    if listed.code:  # a manager that returns may force an election
        return False
    components = [name for report in listed.json for name in report["controller"]]
    functions = {name for report in listed.json for name in report["functions"]}
    counts = [components.count(name) for name in ("gateway", "router", "anchor", "registry")]
    return counts == [2, 2, 3, 1] and functions == {"archive", "purchase", "report", "shop"}


def has_scheduled_run(users, since):
    return any("-" not in key and run.at > since for key, run in users.runs().items())


def listing_with(swarm, warning):
    listing = swarm.funker("ls")
    return listing if warning in listing.stderr else None


def violations(swarm, users, times):
    """Return the judge's violations. Each of the schedule's `times` needs one job and one run."""
    runs = ledger.read(swarm.ledger).runs
    jobs = [
        Job.from_json(job)
        for state in ("waiting", "running", "done", "lost", "dead")
        for job in swarm.funker.ok("jobs", "ls", "--state", state, "-n", "1000", "--json").json
    ]
    due_times = {
        job.id: int(job.source.rpartition("@")[2])
        for job in jobs
        if job.source.startswith("schedule:")
    }
    scheduled = [Operation(key=f"schedule-{due}", at=due, due=due) for due in times]
    judged_runs = [
        replace(run, key=f"schedule-{due_times[run.key]}") if run.key in due_times else run
        for run in runs
        if run.key not in due_times or due_times[run.key] in times
    ]
    whole_ledger = replace(
        users.ledger,
        operations=[*users.ledger.operations, *scheduled],
        outcomes=[*users.ledger.outcomes, *(Outcome(key=one.key, at=one.at) for one in scheduled)],
        runs=judged_runs,
        jobs=jobs,
    )
    return judge(whole_ledger, RULES).violations
