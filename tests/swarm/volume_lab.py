"""Three nodes, with the controller on the first, and an app that keeps numbers on a volume."""

import contextlib
import json
import os
import secrets
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

import docker

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.volumes import store
from tests.cluster import Cluster
from tests.command_line import Funker
from tests.swarm.shared_lab import retry
from tests.waiting import until

#: Adds a number, and returns all that it has.
APP = """
import os

def handle(number=""):
    with open("/data/numbers", "a+") as file:
        file.write(f"{number} " * bool(number))
        file.flush()
        os.fsync(file.fileno())
        file.seek(0)
        return file.read().strip() or "none"
"""
WORKER = "sh -c 'while :; do cp /data/numbers /data/new && mv /data/new /data/read; sleep 1; done'"
PORT = 8080


class VolumeLab:
    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.environ = {**os.environ, **cluster.env, "FUNKER_BACKEND": "swarm"}
        self.funker = Funker(self.environ)
        self.engine = Engine(Endpoint(cluster.hosts[0]))
        self.api = self.engine.api
        self.address = self.api.info()["Swarm"]["NodeAddr"]
        self.up = ["up", "--registry", cluster.registry, "--http", str(PORT)]
        self.source = directory / "app"
        self.source.mkdir()
        (self.source / "handler.py").write_text(APP)

    def close(self) -> None:
        self.engine.close()

    def docker(self, node, *words, stdin=""):
        command = ["docker", "-H", self.cluster.hosts[int(node[-1]) - 1], *words]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def set_availability(self, node, availability):
        def write():
            found = self.api.inspect_node(node)
            spec = {**found["Spec"], "Availability": availability}
            self.api.update_node(found["ID"], found["Version"]["Index"], spec)

        retry(write, f"{availability} of {node}")

    @contextlib.contextmanager
    def availability(self, node, availability):
        self.set_availability(node, availability)
        try:
            yield
        finally:
            self.set_availability(node, "active")

    def start(self, run: Callable[..., object]) -> None:
        """Start the controller with `run`, and keep its single components off the other nodes."""
        with self.availability("node2", "pause"), self.availability("node3", "pause"):
            run(*self.up)

    @contextlib.contextmanager
    def fault(self, kind, node):
        """A partition, a reboot or a drain, which the swarm has noticed within the block."""
        if kind == "drain":
            with self.availability(node, "drain"):
                yield
            return
        number = node[-1]
        self.cluster.lab(*(("kill", number) if kind == "reboot" else ("link", number, "down")))
        try:
            until(lambda: self.state(node) == "down", f"the loss of {node}")
            yield
        finally:
            self.cluster.lab(*(("restart", number) if kind == "reboot" else ("link", number, "up")))
            until(lambda: self.state(node) == "ready", f"the return of {node}")

    def end_old_connection_late(self, node):
        """Let the node's connection to the manager outlive its successor's start.

        A partition does that by chance. From then on, `docker service logs` skips the node.
        """

        def run(command):
            words = ["nsenter", "--net", f"--target={self.engine_pid(node)}", *command.split()]
            return subprocess.check_output(words, text=True)

        def ports():
            rows = run("ss -Htn state established dport = :2377").splitlines()
            return {row.split()[2].rpartition(":")[2] for row in rows}

        old = ports()
        rule = f"OUTPUT -p tcp -m multiport --sports {','.join(old)} -j DROP"
        run(f"iptables -I {rule}")
        try:
            until(lambda: ports() - old, "the next connection")
            time.sleep(2)  # the node registers
        finally:
            run(f"iptables -D {rule}")
        until(lambda: self.skips_logs(node), "the end of the old connection")

    def skips_logs(self, node):
        log = b"".join(self.api.service_logs("funker_anchor", stdout=True)).decode()
        return f"node {self.api.inspect_node(node)['ID']} is not available" in log

    def engine_pid(self, node):
        engines = json.loads((self.cluster.directory / "lab.json").read_text())["engines"]
        return engines[node[-1]]["pid"]

    def state(self, node):
        return self.api.inspect_node(node)["Status"]["State"]

    def prune(self, node):
        self.docker(node, "container", "prune", "--force")
        self.docker(node, "volume", "prune", "--all", "--force")

    def directory(self, node, volume):
        """Return the volume's files, through the mount namespace of the node's engine."""
        path = self.docker(node, "volume", "inspect", "-f", "{{.Mountpoint}}", volume)
        return Path(f"/proc/{self.engine_pid(node)}/root{path}")

    def words(self, name, volume, *options):
        """Return the command that deploys the app, or with `--worker` its worker."""
        own = ["--public", "--isolation=none"]
        own = ["--command", WORKER] if "--worker" in options else own
        mount = f"--mount=source={volume},target=/data"
        return ["deploy", "--reset", str(self.source), name, mount, *own, *options]

    @contextlib.contextmanager
    def app(self, node, *options):
        """Deploy an app whose volume of the same name is on the node, and has the number 1."""
        name = f"v{secrets.token_hex(3)}"
        self.docker(node, "volume", "create", name)
        try:
            self.funker.ok(*self.words(name, name, *options))
            assert until(lambda: self.numbers(name, 1)) == ["1"]
            yield name
        finally:
            for service in self.api.services(filters={"name": name}):
                with contextlib.suppress(docker.errors.NotFound):
                    self.api.remove_service(service["ID"])

    def request(self, name, number=""):
        url = f"http://{self.address}:{PORT}/function/{name}?number={number}"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(url, timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()
        except OSError as error:
            return 0, str(error)

    def numbers(self, name, number=""):
        status, text = self.request(name, number)
        return text.split() if status == 200 else None

    def nodes_of(self, name):
        """Return the nodes of all recent tasks of the services whose names begin with `name`."""
        names = {node["ID"]: node["Description"]["Hostname"] for node in self.api.nodes()}
        tasks = self.api.tasks(filters={"name": name})
        return {names[task["NodeID"]] for task in tasks if task.get("NodeID") in names}

    def running(self, name):
        tasks = self.api.tasks(filters={"name": name})
        return {task["ID"] for task in tasks if task["Status"]["State"] == "running"}

    def is_asleep(self, name):
        """A waking replica can respond before its task counts as running."""
        replicas = self.api.inspect_service(name)["Spec"]["Mode"]["Replicated"]["Replicas"]
        return not (replicas or self.running(name))

    def volume(self, name):
        listed = self.funker.ok("volume", "ls", "--json").json
        return next(each for each in listed if each["name"] == name)

    def says(self, command, text):
        done = self.funker(*command.split())
        return text in " ".join((done.stdout + done.stderr).split())

    def kill_move(self, name, node, step):
        """Kill a move in a phase, or once a service whose name ends in `step` exists."""

        def has_reached_step():
            helpers = self.api.services(filters={"label": store.MOVE_LABEL})
            steps = [each["Spec"]["Name"].rpartition("-")[2] for each in helpers]
            assert command.poll() is None, command.stderr.read()
            return step in (*steps, *(move.phase for move in store.moves(self.engine)))

        with self.funker.started("volume", "move", name, node) as command:
            try:
                until(has_reached_step, step)
            finally:
                command.kill()
        until(lambda: not store.moves(self.engine), "the controller's cleanup")


class Writer:
    """Keeps adding numbers, and checks that each response has all that were acknowledged."""

    def __init__(self, lab, name):
        self._lab, self._name = lab, name
        self._next = 1
        self.acknowledged = set()
        self.missed = set()

    def write(self):
        number, self._next = str(self._next), self._next + 1
        if numbers := self._lab.numbers(self._name, number):
            self.acknowledged.add(number)
            self.missed |= self.acknowledged - {*numbers}
        return numbers

    @contextlib.contextmanager
    def writing(self):
        """Write during the block, and then until a write succeeds."""
        is_done = threading.Event()

        def run():
            while not is_done.wait(0.2):
                self.write()

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()
        until(self.write, "a write")
        assert not self.missed
