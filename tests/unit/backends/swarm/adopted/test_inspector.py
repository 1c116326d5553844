"""The inspector and its job's program, against a stand-in for the engine on a Unix socket."""

import base64
import json
import os
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qs, urlsplit

import pytest

from funker.backends.models import InspectedContainer, InspectionRequest
from funker.backends.swarm.adopted import container_check, inspector
from funker.backends.swarm.adopted.container_check import Check, Findings
from funker.backends.swarm.adopted.inspector import Inspector, read_findings
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import endpoint
from tests.waiting import until

READY_AT = 1_700_000_000.0
BEFORE, AFTER = "2023-11-14T22:13:19.999999999Z", "2023-11-15T00:13:20.000001234+02:00"
CREATED = "2023-11-14T22:13:00Z"
RECONCILER = {"Spec": {"TaskTemplate": {"ContainerSpec": {"Mounts": []}}}}


class FakeEngine(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, path):
        super().__init__(path, Handler)
        self.host = f"unix://{path}"
        #: The modification times of each container's added files.
        self.files = {}
        self.mounts = []
        self.stopped = set()
        #: Functions that run before a request for a container's `changes` or `archive`.
        self.before = {}
        self.services = []
        self.removed_services = []

    def handle_error(self, request, client_address):
        """Clients hang up at their time limit."""


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        engine = self.server
        url = urlsplit(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        parts = url.path.removeprefix("/v1.45").split("/")[1:]
        engine.before.get(parts[-1], lambda: None)()
        match parts:
            case ["version"] | ["info"]:
                self.send({"ApiVersion": "1.45", "Swarm": {"NodeID": "here"}})
            case ["services"]:
                (label,) = json.loads(query["filters"])["label"]
                self.send([{"ID": id} for id, labels in engine.services if label in labels])
            case ["services", id]:
                engine.removed_services.append(id)
                self.send({})
            case ["nodes", id]:
                status = {"State": "down" if id == "dead" else "ready"}
                self.send({"ID": id, "Spec": {}, "Description": {"Hostname": id}, "Status": status})
            case ["containers", id, _] if id not in engine.files:
                self.send({"message": f"No such container: {id}"}, 404)
            case ["containers", id, "json"]:
                state = {"Running": id not in engine.stopped}
                details = {"State": state, "Created": CREATED, "Mounts": engine.mounts}
                self.send({**details, "HostConfig": {}, "Config": {}})
            case ["containers", id, "exec"]:
                self.rfile.read(int(self.headers["Content-Length"]))
                self.send({"message": "executable file not found"}, 400)
            case ["containers", id, "changes"]:
                self.send([{"Path": path, "Kind": 1} for path in engine.files[id]] or None)
            case ["containers", id, "archive"]:
                status = {"mode": 0o644, "mtime": engine.files[id].get(query["path"], BEFORE)}
                self.send_response(200)
                encoded = base64.b64encode(json.dumps(status).encode()).decode()
                self.send_header("X-Docker-Container-Path-Stat", encoded)
                self.end_headers()

    do_GET = do_POST = do_HEAD = do_DELETE = respond  # noqa: N815

    def send(self, body, status=200):
        self.send_response(status)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def fake():
    with tempfile.TemporaryDirectory() as directory, FakeEngine(f"{directory}/socket") as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def engine(fake):
    with closing(Engine(endpoint(None, {"DOCKER_HOST": fake.host}))) as engine:
        yield engine


@pytest.fixture
def release():
    """An event that blocked stand-ins wait for."""
    event = threading.Event()
    yield event
    event.set()


@pytest.fixture
def jobs(monkeypatch):
    """The jobs of other nodes: by node ID, a function from the checks to the job's output."""
    by_node = {}

    def run_for_lines(engine, reconciler, node, arguments, mounts, **_):
        return by_node[node["ID"]]([Check(*json.loads(check)) for check in arguments[1:]])

    monkeypatch.setattr(inspector.node_jobs, "run_for_lines", run_for_lines)
    controller = {"reconciler": RECONCILER}
    monkeypatch.setattr(inspector.components, "services_by_component", lambda _: controller)
    return by_node


def line(index, **findings):
    return json.dumps({"index": index, **Findings(**findings)._asdict()})


def request_for(*containers, requested_at=0.0):
    """Each container is `ID@NODE`."""
    return InspectionRequest(
        containers=tuple(InspectedContainer(*text.split("@"), READY_AT) for text in containers),
        requested_at=requested_at,
    )


def result_of(inspections, name):
    return until(lambda: inspections.result(name))


def check(engine, timeout_s=10):
    return container_check.run(engine.api, Check("app", READY_AT), timeout_s=timeout_s)


def test_only_files_that_were_written_after_readiness_are_found(fake, engine):
    fake.files["app"] = {"/a config": BEFORE, "/new": AFTER, "/new/a&b": AFTER, "/tmp/x": AFTER}
    assert check(engine) == Findings(files=("/new/a&b",))


@pytest.mark.parametrize(
    ("resource", "event", "timeout_s", "error"),
    [
        ("json", lambda fake: fake.files.clear(), 30, "No such container: app"),
        ("archive", lambda fake: fake.files.clear(), 30, "No such container: app"),
        ("changes", lambda fake: fake.stopped.add("app"), 30, "the container has stopped"),
        ("changes", lambda _: time.sleep(2), 1, "the engine took more than 1 s"),
        ("archive", lambda _: time.sleep(0.01), 1, "100 changed paths, too many to check in time"),
        ("archive", lambda _: 1 / 0, 30, "Connection aborted"),
    ],
)
def test_an_incomplete_check_is_an_error(fake, engine, resource, event, timeout_s, error):
    fake.files["app"] = {f"/file{number}": BEFORE for number in range(100)}
    fake.before[resource] = lambda: event(fake)
    findings = check(engine, timeout_s=timeout_s)
    assert error in findings.error
    assert not findings.files


@pytest.mark.parametrize("written", ["/first", "/last/of/all"])
def test_a_check_continues_until_it_has_found_data_and_not_much_longer(fake, engine, written):
    fake.files["app"] = {f"/old/{number}": BEFORE for number in range(250)}
    fake.files["app"] |= {written: AFTER, "/very/last/of/all": AFTER}
    assert check(engine, timeout_s=60) == Findings(files=(written,))


def test_an_oversized_list_of_changes_is_an_error_that_keeps_the_volumes(fake, engine):
    fake.mounts = [{"Type": "volume", "Name": "0" * 64, "Destination": "/data", "RW": True}]
    fake.files["app"] = {f"/{number:04000}": BEFORE for number in range(2200)}
    assert check(engine) == Findings(
        ("/data",), error="the container has too many changed paths to list them"
    )


def test_the_program_prints_a_line_below_the_log_limit_for_each_container(fake):
    paths = [f"/{number}{'😀' * 1000}" for number in range(20)]
    fake.mounts = [{"Type": "volume", "Name": "x", "Destination": p, "RW": True} for p in paths]
    fake.files["app"] = {f"/file{path[1:]}": AFTER for path in paths}
    checks = [json.dumps(Check(id, READY_AT)) for id in ("gone", "app")]
    lines = subprocess.check_output(
        [sys.executable, "-m", container_check.__name__, *checks],
        env={**os.environ, "DOCKER_HOST": fake.host},
    ).splitlines()
    assert max(map(len, lines)) < 16 * 1024
    findings = read_findings(lines)
    assert findings[0].error == "No such container: gone"
    assert (len(findings[1].volumes), len(findings[1].files), findings[1].error) == (5, 5, "")


def test_a_result_combines_the_containers_of_all_nodes(fake, engine, jobs):
    fake.files["app"] = {"/db": AFTER}
    jobs["worker"] = lambda _: ["a warning", line(0, volumes=["/data"], files=["/db", "/x"])]
    inspections = Inspector(engine)
    request = request_for("app@here", "other@worker")
    inspections.request("web", request)
    result = result_of(inspections, "web")
    assert (result.request, result.error) == (request, "")
    assert (result.volumes, result.files) == (("/data",), ("/db", "/x"))
    inspections.forget("web")
    assert inspections.result("web") is None


@pytest.mark.parametrize(
    ("node", "job", "error"),
    [
        ("here", None, "No such container: a"),
        ("dead", None, "the node dead accepts no inspection job (down)"),
        ("worker", lambda _: [], "failed on worker: it didn't start"),
        ("worker", lambda _: [line(0)], "didn't finish in time"),
        ("worker", lambda _: [line(0), "MemoryError"], "failed on worker: MemoryError"),
        ("worker", lambda _: [line(0), '{"index": 1}'], "failed on worker"),
        ("worker", lambda _: 1 / 0, "ZeroDivisionError"),
    ],
)
def test_each_failure_is_an_error_and_the_node_serves_the_next_request(
    engine, jobs, node, job, error
):
    jobs[node] = job
    inspections = Inspector(engine)
    for _ in range(2):
        inspections.request("web", request_for(f"a@{node}", f"b@{node}"))
        assert error in result_of(inspections, "web").error


def test_fifty_services_share_a_few_jobs_and_delay_no_other_node(fake, engine, jobs, release):
    batch_sizes = []

    def slow_job(checks):
        release.wait()
        batch_sizes.append(len(checks))
        return [line(index, files=[check.container_id]) for index, check in enumerate(checks)]

    fake.files["app"] = {}
    jobs.update(slow=slow_job, quick=lambda _: [line(0)])
    inspections = Inspector(engine)
    for number in range(50):
        inspections.request(f"s{number}", request_for(f"c{number}@slow"))
    inspections.request("web", request_for("app@here", "app@quick"))
    assert result_of(inspections, "web").error == ""
    assert inspections.result("s0") is None
    release.set()
    for number in range(50):
        assert result_of(inspections, f"s{number}").files == (f"c{number}",)
    assert len(batch_sizes) <= 6


def test_a_new_request_discards_what_an_earlier_one_finds(engine, jobs, release):
    started = threading.Event()

    def job(checks):
        started.set()
        release.wait()
        return [line(0, files=[checks[0].container_id])]

    jobs["worker"] = job
    inspections = Inspector(engine)
    inspections.request("web", request_for("old@worker"))
    assert started.wait(10)
    inspections.request("web", request_for("new@worker", requested_at=1))
    release.set()
    result = result_of(inspections, "web")
    assert (result.files, result.request.requested_at) == (("new",), 1)


def test_a_request_times_out_even_if_its_job_never_returns(engine, jobs, release):
    jobs["worker"] = lambda _: release.wait() and [line(0)]
    inspections = Inspector(engine, timeout_s=0.2)
    inspections.request("web", request_for("app@worker"))
    assert result_of(inspections, "web").error == "the inspection took more than 0.2 s"


def test_a_new_inspector_removes_only_leftover_inspection_jobs(fake, engine):
    fake.services = [
        ("pull", ["funker.storage-job", "funker.storage-job=true"]),
        ("inspection", ["funker.storage-job", "funker.storage-job=inspection"]),
    ]
    Inspector(engine)
    until(lambda: fake.removed_services)
    assert fake.removed_services == ["inspection"]
