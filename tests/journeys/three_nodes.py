"""A swarm that was set up by the checklist for three nodes, behind HAProxy and with PostgreSQL."""

import contextlib
import json
import os
import shutil
import socket
import ssl
import subprocess
from http.client import HTTPSConnection

import docker
import pytest

from tests import postgres
from tests.certificates import make_certificate
from tests.command_line import Funker
from tests.faults.harness import PROGRAM
from tests.faults.ledger import RUNS
from tests.journeys import checklist
from tests.notification_servers import address_for_containers
from tests.ports import free_port
from tests.swarm.test_nodes import registry_image
from tests.waiting import until

NODES = ("node1", "node2", "node3")
PASSWORD = "correct-horse"
#: Seconds for which a client waits for a response.
CLIENT_TIMEOUT_S = 30.0


class ThreeNodes:
    """Commands go to the first node that is up, unless they name another one."""

    def __init__(self, cluster, directory, stack):
        self.cluster = cluster
        self.directory = directory
        self.hosts = dict(zip(NODES, cluster.hosts, strict=True))
        self.engines = {
            name: stack.enter_context(contextlib.closing(docker.DockerClient(host, timeout=300)))
            for name, host in self.hosts.items()
        }
        self.lost = ""
        self.token = ""
        #: For `funker up`, because tests can't pull the registry's public image.
        self.registry_variables = {}
        #: The directory in which functions record their runs.
        self.ledger = directory / "ledger"
        self.ledger.mkdir()
        (self.ledger / RUNS).touch()
        (self.ledger / RUNS).chmod(0o666)
        self._port = free_port()
        self._certificate, self._key = make_certificate(directory / "tls", "*.example.com")

    @property
    def manager(self):
        return next(name for name in NODES if name != self.lost)

    @property
    def api(self):
        return self.engines[self.manager].api

    def on(self, node):
        variables = {"DOCKER_HOST": self.hosts[node], "FUNKER_BACKEND": "swarm"}
        return Funker({**os.environ, **self.cluster.env, **variables})

    @property
    def funker(self):
        return self.on(self.manager)

    def nodes(self):
        """Return the reports of `funker nodes`, by name."""
        return {node["name"]: node for node in self.funker.ok("nodes", "--json").json}

    def set_up(self, stack):
        """Follow the checklist."""
        first = self.engines["node1"]
        for node in NODES[1:]:
            self.change_node(node, Role="manager")
        until(self.all_managers_ready, "three managers")
        machine = address_for_containers(first)
        database = stack.enter_context(postgres.server(postgres.programs()))
        address = database.listen(machine, PASSWORD)
        values = {
            "secret@db.example.com/jobs": f"{PASSWORD}@{address}/postgres",
            "192.0.2.7": machine,
            ":443": f"127.0.0.1:{self._port}",
            "/etc/haproxy/site.pem": str(self.directory / "site.pem"),
            **{
                f"192.0.2.1{name[-1]}": engine.info()["Swarm"]["NodeAddr"]
                for name, engine in self.engines.items()
            },
        }
        text = checklist.section("Three nodes behind a load balancer", values)
        variables, arguments = checklist.command(text)
        self.registry_variables["FUNKER_REGISTRY_IMAGE"] = registry_image(first, self.cluster)
        self.funker.ok(*arguments, env=variables | self.registry_variables, timeout=900)
        stack.enter_context(self._haproxy(checklist.file(text, "haproxy.cfg")))

    @contextlib.contextmanager
    def _haproxy(self, configuration):
        pem = self._certificate.read_text() + self._key.read_text()
        (self.directory / "site.pem").write_text(pem)
        (self.directory / "haproxy.cfg").write_text(configuration)
        with subprocess.Popen(["haproxy", "-db", "-f", self.directory / "haproxy.cfg"]) as process:
            try:
                yield
            finally:
                process.terminate()

    def remove_secrets_and_configs(self):
        """Remove what `funker down` keeps, such as the database's URL."""
        engine = self.engines[self.manager]
        for stored in (*engine.secrets.list(), *engine.configs.list()):
            stored.remove()

    def source(self, name, code):
        """Write a function that can record its runs with `notes.begin(key)`."""
        source = self.directory / name
        source.mkdir(exist_ok=True)
        (source / "handler.py").write_text(code)
        shutil.copy(PROGRAM / "handler.py", source / "notes.py")
        return source

    def deploy(self, name, code, *options):
        mount = f"type=bind,source={self.ledger},target=/ledger"
        recorded = ("-e", "LEDGER=/ledger", "--mount", mount, "--isolation", "process")
        if "--mount" not in options:  # all nodes share the ledger, unlike a volume
            recorded += ("--label", "funker.shared-volumes=true")
        return self.funker("deploy", "--reset", self.source(name, code), *recorded, *options)

    def request(self, path, body=None, *, host="funker.example.com", timeout_s=CLIENT_TIMEOUT_S):
        """Send a request through HAProxy, and return the response's status and text."""
        context = ssl.create_default_context(cafile=self._certificate)
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {self.token}"}
        with contextlib.closing(HTTPSConnection(host)) as connection:
            plain = socket.create_connection(("127.0.0.1", self._port), timeout_s)
            connection.sock = context.wrap_socket(plain, server_hostname=host)
            if body is None:
                connection.request("GET", path)
            else:
                connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def image_of(self, function):
        return self.api.inspect_service(function)["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]

    def nodes_with_image(self, function):
        """Ask each engine whether it has the function's image."""
        image = self.image_of(function)
        names = set()
        for name, engine in self.engines.items():
            with contextlib.suppress(docker.errors.ImageNotFound):
                engine.api.inspect_image(image)
                names.add(name)
        return names

    def change_node(self, name, **fields):
        def is_written():
            with contextlib.suppress(docker.errors.APIError):  # a conflict, or an election
                node = self.api.inspect_node(name)
                spec = {**node["Spec"], **fields}
                return self.api.update_node(node["ID"], node["Version"]["Index"], spec)

        until(is_written, f"{name} with {fields}")

    def all_managers_ready(self):
        """Whether all nodes are ready, and reachable as managers."""
        with contextlib.suppress(docker.errors.APIError):  # an election
            states = [
                (node["Status"]["State"], node.get("ManagerStatus", {}).get("Reachability"))
                for node in self.api.nodes()
            ]
            return states == [("ready", "reachable")] * len(NODES)
        return False

    @contextlib.contextmanager
    def without(self, node):
        """Cut a node off and kill its processes, as in a power failure. Restarts it afterwards."""
        number = node.removeprefix("node")
        self.cluster.lab("link", number, "down")
        self.cluster.lab("kill", number)
        self.lost = node
        try:
            yield
        finally:
            self.cluster.lab("link", number, "up")
            self.cluster.lab("restart", number)
            until(self.all_managers_ready, f"the return of {node}")
            self.lost = ""


@contextlib.contextmanager
def three_nodes(shared_lab, directory):
    """Form a swarm of three nodes, and follow the checklist."""
    if not (shutil.which("haproxy") and postgres.programs()):
        pytest.skip("needs HAProxy and PostgreSQL")
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(shared_lab.swarm(nodes=len(NODES)))
        swarm = ThreeNodes(cluster, directory, stack)
        swarm.set_up(stack)
        yield swarm
