"""Scaling by CPU and `funker top` on two nodes, with windows of seconds instead of minutes."""

import contextlib
import itertools
import json
import os
import re
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import docker
import pytest
from playwright.sync_api import expect

from funker.reconciler.autoscaling.recommender import STABILIZATION_WINDOW_S
from tests.command_line import Funker
from tests.waiting import until

#: Each request takes 20 ms of CPU time.
SERVER = """
import http.server, time

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        end = time.process_time() + 0.02
        while time.process_time() < end:
            pass
        self.send_response(200)
        self.end_headers()

http.server.HTTPServer(("", 8000), Handler).serve_forever()
"""
SPINS = "import threading\nthreading.Thread(target=sum, args=[(1 for _ in iter(int, 1))]).start()\n"
SCALING_TIMEOUT_S = 240


class Lab:
    def __init__(self, cluster, nodes):
        self.nodes = nodes
        self.address = nodes[0].info()["Swarm"]["NodeAddr"]
        self.environ = {**os.environ, **cluster.env, "FUNKER_BACKEND": "swarm"}
        self.funker = Funker(self.environ)

    def docker(self, *words):
        subprocess.run(["docker", *words], env=self.environ, check=True, capture_output=True)

    def top(self, name):
        items = json.loads(self.funker.ok("top", "--json").stdout)
        return next((item for item in items if item["name"] == name), {})

    def count(self, name):
        return self.nodes[0].api.inspect_service(name)["Spec"]["Mode"]["Replicated"]["Replicas"]

    def wait_for_count(self, name, *counts):
        until(lambda: self.count(name) in counts, f"{counts} replicas", within=SCALING_TIMEOUT_S)

    def containers(self, node, service):
        label = f"com.docker.swarm.service.name={service}"
        return self.nodes[node].containers.list(filters={"label": label}, ignore_removed=True)

    def urls(self, name):
        """Return the published address of each running task."""
        api = self.nodes[0].api
        return [
            f"http://{api.inspect_node(task['NodeID'])['Status']['Addr']}:{port['PublishedPort']}"
            for task in api.tasks(filters={"service": name, "desired-state": "running"})
            for port in task["Status"].get("PortStatus", {}).get("Ports", ())[:1]  # IPv6 follows
        ]

    @contextlib.contextmanager
    def requests(self, name, *, per_second):
        """Spread requests over the tasks, as the routing mesh does on kernels with IPVS."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        done = threading.Event()

        def send():
            for second in itertools.count(time.monotonic()):
                if done.wait(second - time.monotonic()):
                    return
                for url in itertools.islice(itertools.cycle(self.urls(name)), per_second):
                    pool.submit(lambda url: opener.open(url, timeout=5).close(), url)

        with ThreadPoolExecutor(32) as pool:
            sender = pool.submit(send)
            try:
                yield
            finally:
                done.set()
                sender.result()


@pytest.fixture(scope="module")
def lab(shared_lab):
    with shared_lab.swarm(nodes=2) as two_nodes, contextlib.ExitStack() as stack:
        clients = (docker.DockerClient(host) for host in two_nodes.hosts)
        lab = Lab(two_nodes, [stack.enter_context(contextlib.closing(each)) for each in clients])
        placements = {
            "FUNKER_PLACEMENT": "node.hostname==node1",
            "FUNKER_ANCHOR_PLACEMENT": "node.platform.os==linux",
        }
        Funker(lab.environ | placements).ok(
            "up",
            "--registry",
            two_nodes.registry,
            "--http=8080",
            "--dashboard-host",
            lab.address,
            timeout=600,
        )
        windows = "--env-add=FUNKER_TEST_CPU_WINDOWS=5 15 5"
        lab.docker("service", "update", "--no-resolve-image", windows, "funker_reconciler")
        yield lab


def test_a_service_with_a_published_port_follows_its_load_unless_a_node_is_unmeasured(lab):
    (anchor,) = lab.containers(1, "funker_anchor")
    lab.docker(
        *("service", "create", "--name=shop", "--no-resolve-image", "--init", "--limit-cpu=0.2"),
        *("--publish=mode=host,target=8000", "--entrypoint=python3"),
        *(anchor.attrs["Config"]["Image"], "-B", "-c", SERVER),
    )
    (first,) = lab.urls("shop")
    lab.docker("service", "update", "--detach", "--label-add=funker.scale.cpu=25%", "shop")
    with lab.requests("shop", per_second=6):  # 0.12 cores need three replicas
        lab.wait_for_count("shop", 3)
        until(lambda: "target is 0.05" in lab.funker.ok("inspect", "shop").stdout)
        usage = lab.top("shop")
        assert (usage["wanted"] in (3, 4), usage["unmeasured"]) == (True, {})
        assert usage["memory"] > 3 * 2**20
        assert first in lab.urls("shop")
        anchor.pause()
    try:
        until(lambda: "node2 isn't measured" in lab.funker.ok("ls").stderr)
        until(lambda: "CPU use unknown on node2" in lab.funker.ok("ls", "-o", "wide").stdout)
        assert "iB+" in lab.funker.ok("top").stdout
        count = lab.count("shop")
        time.sleep(STABILIZATION_WINDOW_S + 25)
        assert lab.count("shop") == count >= 3
    finally:
        anchor.unpause()
    lab.wait_for_count("shop", 1)
    lab.docker("service", "rm", "shop")


@pytest.mark.parametrize("kind", ["--worker", "--port=8000"])
def test_a_saturated_app_gets_advice_that_scales_it(lab, kind, tmp_path):
    (tmp_path / "main.py").write_text(SPINS + SERVER)
    options = (kind, "--command=python3 main.py", "--limit-cpu=0.1", "--stop-timeout=1s")
    lab.funker.ok("deploy", tmp_path, "app", *options, timeout=600)
    until(
        lambda: "set `--scale-cpu` to 70%" in lab.funker.ok("ls").stderr, within=SCALING_TIMEOUT_S
    )
    done = lab.funker.ok("deploy", tmp_path, "app", "--scale-cpu=50%", "--max=2")
    assert "at 0.05 cores per replica" in done.stderr
    lab.wait_for_count("app", 2)
    until(lambda: "raise `--max`" in lab.funker.ok("ls").stderr, within=SCALING_TIMEOUT_S)
    lab.funker.ok("rm", "-y", "app")


def test_the_memory_that_sleep_saves_outlasts_the_reconciler(lab, tmp_path):
    (tmp_path / "handler.py").write_text("DATA = b'x' * 50 * 2**20\ndef handle(): pass")
    options = ("--isolation=none", "--min=0", "--idle=15s")
    lab.funker.ok("deploy", tmp_path, "model", *options, timeout=600)
    saved = until(lambda: lab.top("model").get("sleep_memory"), within=SCALING_TIMEOUT_S)
    assert 50 * 2**20 < saved < 200 * 2**20
    lab.docker("service", "update", "--force", "--no-resolve-image", "funker_reconciler")
    until(lambda: "found" in lab.containers(0, "funker_reconciler")[0].logs().decode())
    until(lambda: "Sleep saves about" in lab.funker("top").stderr)
    assert (lab.top("model")["sleep_memory"], lab.top("model")["memory"]) == (saved, None)


def test_the_dashboard_shows_what_is_used_and_saved(lab, chromium, tmp_path):
    (tmp_path / "handler.py").write_text("def handle(): pass")
    for name, minimum in (("asleep", 0), ("awake", 1)):
        lab.funker.ok("deploy", tmp_path, name, f"--min={minimum}", "--idle=15s", timeout=600)
    until(lambda: lab.top("asleep").get("sleep_memory"), within=SCALING_TIMEOUT_S)
    token = lab.funker.ok("keys", "create", "viewer", "--call=*", "--json").json["token"]
    with chromium.new_page() as page:
        page.goto(f"http://{lab.address}:8080")
        page.get_by_label("Or enter a token").fill(token)
        page.get_by_role("button", name="Sign in").click()
        page.get_by_text(re.compile(r"Sleep saves about \d+ MB")).wait_for()
        row = page.get_by_role("row").filter(has=page.get_by_title("awake", exact=True))
        expect(row.locator(".cores")).to_have_text(re.compile(r"0\.\d\d"))
        expect(row.locator(".memory")).to_have_text(re.compile(r"\d+ MB"))
        row.get_by_role("link", name="awake").first.click()
        expect(page.locator("dl.settings")).to_contain_text("Memory in use")
