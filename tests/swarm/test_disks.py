"""Log rotation, missing images, and the built-in registry's cleanup and disk."""

from __future__ import annotations

import io
import json
import os
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import docker
import pytest

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.images.monitor import StorageMonitor
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backends.swarm.snapshot import read_snapshot
from funker.backends.swarm.temporary_service import MANUAL_BACKUP, SCHEDULED_BACKUP
from funker.images.builder import Image
from funker.images.registry import push
from funker.protocol.conditions import Condition
from funker.telemetry.disk_space import REGISTRY_FULL
from tests.cluster import Cluster
from tests.command_line import FUNKER, Finished, Funker
from tests.swarm.shared_lab import remove_image_names, retry
from tests.swarm.test_registry import tiny_image
from tests.waiting import until

SLEEPS = ("--isolation", "none", "--min", "0", "--idle", "1s")
#: Prints numbered lines of 8 kB, slowly enough for a reader to follow.
NOISY = """
import time
def handle(first, count):
    for number in range(first, first + count):
        print(number, "x" * 8000, flush=True)
        time.sleep(0.002)
"""
#: Makes all files of the registry a month older.
AGE_FILES = """
import os, pathlib
for path in pathlib.Path("/var/lib/registry").rglob("*"):
    os.utime(path, (old := max(0, path.stat().st_mtime - 30 * 86400), old))
"""
#: Fills the registry's disk, except for a share of it.
FILL_DISK = """
import os, sys
file = open("/var/lib/registry/filler", "wb")
disk = os.statvfs(file.name)
blocks = int(disk.f_bavail - float(sys.argv[1]) * disk.f_blocks)
os.posix_fallocate(file.fileno(), 0, blocks * disk.f_bsize)
"""
#: The registry of Docker's image has a blob cache.
REGISTRY_SETTINGS = (
    "{version: 0.1, storage: {filesystem: {}, cache: {blobdescriptor: inmemory}}, "
    'http: {addr: ":5000"}}'
)


class Installation:
    """A lab's swarm, with its manager's API."""

    def __init__(self, cluster: Cluster, sources: Path) -> None:
        self.cluster = cluster
        self.sources = sources
        self.engine = Engine(Endpoint(cluster.hosts[0]))
        self.api = self.engine.api
        self._environ = {**os.environ, **cluster.env}
        self.funker = Funker(self._environ)

    def write(self, name: str, code: str, data: bytes = b"") -> Path:
        (source := self.sources / name).mkdir(exist_ok=True)
        (source / "handler.py").write_text(code)
        (source / "data").write_bytes(data)
        return source

    def template(self, service: str):
        return self.api.inspect_service(service)["Spec"]["TaskTemplate"]

    def container(self, service: str) -> str:
        filters = {"label": f"com.docker.swarm.service.name={service}"}
        return str(until(lambda: self.api.containers(filters=filters))[0]["Id"])

    def log_config(self, service: str):
        return self.api.inspect_container(self.container(service))["HostConfig"]["LogConfig"]

    def run_in(self, service: str, *command: str) -> str:
        container = self.engine.client.containers.get(self.container(service))
        code, output = container.exec_run(list(command))
        assert code == 0, output
        return str(output.decode())

    def ls(self) -> str:
        listed = self.funker.ok("ls", "-o", "wide")
        return listed.stdout + listed.stderr

    def monitor(self) -> StorageMonitor:
        """Return a monitor like the reconciler's, whose checks run without their delays."""
        monitor = StorageMonitor(self.engine)
        monitor.reconcile(read_snapshot(self.engine))
        return monitor

    def up_with_registry(self) -> Finished:
        dockerfile = (
            f"FROM {self.cluster.env['FUNKER_BASE']}\n"
            "RUN apt-get update && apt-get install -y docker-registry\n"
            f"RUN echo '{REGISTRY_SETTINGS}' > /settings.yml\n"
            'ENTRYPOINT ["docker-registry", "serve", "/settings.yml"]\n'
        )
        image, _ = self.engine.client.images.build(fileobj=io.BytesIO(dockerfile.encode()), rm=True)
        self._environ["FUNKER_REGISTRY_IMAGE"] = str(image.id)
        return self.funker.ok("up", "--with-registry")

    def remove_images(self, name: str) -> None:
        """Remove a sleeping function's containers and images, as `docker system prune -a` does."""
        until(lambda: not self.api.containers(filters={"name": f"{name}."}), "no replica")
        self.api.prune_containers()
        for image in self.api.images():
            names = [*(image["RepoTags"] or ()), *(image["RepoDigests"] or ())]
            if any(f"/{name}:" in tag or f"/{name}@" in tag for tag in names):
                self.api.remove_image(image["Id"], force=True)

    def clear(self) -> None:
        """Remove functions and controller, and the settings and the registry that outlive them."""
        if functions := self.funker.ok("ls", "-q").stdout.split():
            self.funker.ok("rm", "-y", *functions)
        self.funker.ok("down", "-y")
        client = self.engine.client
        for config in client.configs.list(filters={"label": saved_settings.LABEL}):
            config.remove()
        for volume in client.volumes.list(filters={"name": "funker_registry"}):
            retry(volume.remove, "the removal of the registry's volume")
        remove_image_names(client, lambda name: name.startswith("127.0.0.1:5000/"))


@pytest.fixture
def installation(own_lab: Cluster, tmp_path: Path) -> Iterator[Installation]:
    """The engine under test, without functions, a controller or saved settings."""
    installation = Installation(own_lab, tmp_path)
    with closing(installation.engine):
        installation.clear()
        yield installation
        installation.clear()


def test_logs_are_rotated_unless_rotation_is_off(installation: Installation) -> None:
    funker = installation.funker
    limited = {"Type": "json-file", "Config": LOG_DRIVER["Options"]}
    source = installation.write("noisy", NOISY)
    deploy = ("deploy", source, "--isolation", "none", "-e", "FUNKER_LOG_LIMIT=100000000")
    deploy += ("--replicas", "1", "--timeout", "5m")
    funker.ok("up", "--no-log-rotation")
    funker.ok(*deploy)
    assert (
        installation.log_config("noisy")["Config"]
        == installation.log_config("funker_router")["Config"]
        == {}
    )

    replica = installation.container("noisy")
    funker.ok("up", "--log-rotation")
    assert installation.log_config("funker_router") == limited
    assert "unchanged" in funker.ok(*deploy).stderr
    assert installation.container("noisy") == replica

    funker.ok(*deploy, "-e", "VERSION=2")
    until(lambda: installation.log_config("noisy") == limited)
    assert "unchanged" in funker.ok(*deploy, "-e", "VERSION=2").stderr
    assert len(funker.ok("versions", "noisy", "--json").json) == 2

    followed = installation.sources / "followed"
    with followed.open("wb") as file:
        command = [str(FUNKER), "logs", "noisy", "--follow"]
        follower = subprocess.Popen(
            command, env={**os.environ, **installation.cluster.env}, stdout=file
        )
    try:
        funker.ok("call", "noisy", "first=0", "count=1")
        until(lambda: b"0 x" in followed.read_bytes(), "the first line")
        funker.ok("call", "noisy", "first=1", "count=4999")
        until(lambda: b"4999 x" in followed.read_bytes()[-20_000:], "the last line")
    finally:
        follower.kill()
        follower.wait()
    assert followed.read_bytes().count(b"x" * 8000) == 5000
    kept = funker.ok("logs", "noisy", "--tail", "5000").stdout
    assert "4999 x" in kept
    assert 20e6 * 0.9 < len(kept) < 30e6


def test_services_get_no_log_driver_if_the_engine_has_its_own_log_settings(
    single_node: Cluster, tmp_path: Path
) -> None:
    settings_file = single_node.directory / "node1/etc/daemon.json"
    settings = json.loads(settings_file.read_text())

    def restart_engine(log_settings: dict[str, object]) -> None:
        settings_file.write_text(json.dumps(settings | log_settings))
        single_node.lab("restart", "1")

    installation = Installation(single_node, tmp_path)
    funker = installation.funker
    source = installation.write("quiet", "def handle(): pass")
    deploy = ("deploy", source, "--isolation", "none", "--replicas", "1")
    with closing(installation.engine), ExitStack() as stack:
        funker.ok("up")
        funker.ok(*deploy)
        assert "LogDriver" in installation.template("quiet")

        stack.callback(restart_engine, {})  # later tests use the same engine
        for number, logging in enumerate(
            ({"log-opts": {"max-size": "1g"}}, {"log-driver": "local"})
        ):
            restart_engine(logging)
            until(lambda: funker("ls", "-q").code == 0, "the swarm")
            until(lambda: funker("call", "quiet").code == 0, "the controller")
            funker.ok(*deploy, "-e", f"VERSION={number}")
            assert "LogDriver" not in installation.template("quiet")
        funker.ok("up")
        assert installation.log_config("funker_router")["Type"] == "local"


def test_ls_names_a_sleeping_function_whose_image_was_pruned(installation: Installation) -> None:
    funker = installation.funker
    funker.ok("up")
    for name in ("lost", "fine"):
        funker.ok("deploy", installation.write(name, f"def handle(): return {name!r}"), *SLEEPS)
    installation.remove_images("lost")

    message = "Can't start: its image is gone from node1. Deploy it again"
    until(lambda: message in installation.ls(), "the problem")
    assert [line.split()[0] for line in installation.ls().splitlines() if message in line] == [
        "lost"
    ]
    funker.ok("deploy", installation.sources / "lost", *SLEEPS)
    installation.funker.ok("call", "lost")
    assert message not in installation.ls()


def test_the_registry_frees_unused_images_and_keeps_all_versions(
    installation: Installation,
) -> None:
    funker = installation.funker
    installation.up_with_registry()
    for version in (1, 2):
        funker.ok("deploy", installation.write("kept", f"def handle(): return {version}"), *SLEEPS)
    large = installation.write("large", "def handle(): return 'large'", os.urandom(5_000_000))
    funker.ok("deploy", large, *SLEEPS)
    installation.remove_images("large")
    funker.ok("rm", "--yes", "large")

    def used_bytes() -> int:
        return int(
            installation.run_in("funker_registry", "du", "-sb", "/var/lib/registry").split()[0]
        )

    def collect_thrice() -> None:
        for _ in range(3):
            installation.run_in("funker_registry", "python3", "-c", AGE_FILES)
            installation.monitor().collect()

    before = used_bytes()
    for name in (MANUAL_BACKUP, SCHEDULED_BACKUP):
        backup = installation.engine.client.services.create(
            installation.cluster.env["FUNKER_BASE"],
            name=name,
            labels={STACK_LABEL: STACK},
            mode=docker.types.ServiceMode("replicated", 0),
        )
        collect_thrice()
        backup.remove()
        assert used_bytes() == before, "a running backup may need any image"
    collect_thrice()
    assert used_bytes() < before - 5_000_000

    installation.remove_images("kept")
    funker.ok("rollback", "kept")
    assert funker.ok("call", "kept").stdout == "1\n"
    funker.ok("deploy", large, *SLEEPS)
    installation.remove_images("large")
    assert funker.ok("call", "large").stdout == "large"
    installation.api.inspect_distribution(
        installation.template("funker_router")["ContainerSpec"]["Image"]
    )


def test_down_keeps_the_registry_while_a_function_may_need_it(installation: Installation) -> None:
    funker = installation.funker
    assert "created the service funker_registry\n" in installation.up_with_registry().stdout
    again = funker.ok("up")
    assert again.stdout == "The controller is up already; nothing was changed.\n"
    assert "--with-registry" in again.stderr
    funker.ok("deploy", installation.write("add", "def handle(x): return x + 1"))

    assert "the registry stays: add may need its images\n" in funker.ok("down", "-y").stdout
    assert installation.container("funker_registry")
    funker.ok("up")
    assert funker.ok("call", "add", "x=2").stdout == "3\n"

    funker.ok("rm", "-y", "add")
    removed = funker.ok("down", "-y").stdout
    assert "removed the service funker_registry\n" in removed
    assert "removed the network funker-registry\n" in removed


def test_a_full_registry_and_its_lost_images_are_reported(installation: Installation) -> None:
    funker = installation.funker
    options = {"type": "tmpfs", "device": "tmpfs", "o": "size=450m"}
    installation.api.create_volume("funker_registry", driver_opts=options)
    installation.up_with_registry()
    funker.ok("deploy", installation.write("add", "def handle(): return 1"), *SLEEPS)
    installation.remove_images("add")
    monitor = installation.monitor()

    def leave_free(share: float) -> list[Condition]:
        installation.run_in("funker_registry", "python3", "-c", FILL_DISK, str(share))
        monitor.check_elsewhere()
        return monitor.conditions()

    full = REGISTRY_FULL
    repository = "/var/lib/registry/docker/registry/v2/repositories/add"
    assert [leave_free(share) for share in (0.12, 0.05, 0.12, 0.0)] == [[], [full], [full], [full]]
    installation.run_in("funker_registry", "rm", "-r", repository)
    gone = "Can't start: its image is gone from the registry. Deploy it again"
    # A new reconciler checks after a minute. The next check of this one may be five minutes away.
    installation.api.kill(installation.container("funker_reconciler"))
    until(lambda: gone in installation.ls(), "the reconciler's own check", within=400)
    assert "the disk of the registry is nearly full" in installation.ls()

    # The reconciler now cleans the registry up, with a service of the same name as this check's.
    only_missing = [missing_image("add", "the registry")]
    until(lambda: leave_free(0.2) == only_missing, "a check between the reconciler's", within=120)
    funker.ok("deploy", installation.sources / "add", *SLEEPS)
    assert funker.ok("call", "add").stdout == "1\n"
    installation.remove_images("add")
    monitor = installation.monitor()
    assert leave_free(0.2) == []

    installation.engine.client.services.get("funker_registry").scale(0)
    until(
        lambda: not installation.api.containers(filters={"name": r"funker_registry\."}), "its stop"
    )
    monitor.check_elsewhere()
    assert monitor.conditions() == [], "an unreachable registry says nothing about its images"


def test_a_push_is_repeated_if_a_layer_that_it_has_skipped_is_gone(
    engine: docker.DockerClient, lab_registry: str, name: str
) -> None:
    statuses = []

    class Proxy(BaseHTTPRequestHandler):
        """Forwards to the registry, but reports all layers as present until a manifest comes."""

        # containerd tries TLS first, and falls back to HTTP only if the error has a status line.
        default_request_version = "HTTP/1.0"

        def forward(self) -> None:
            if self.command == "HEAD" and "/blobs/" in self.path and not statuses:
                status, headers, content = 200, [("Content-Length", "1")], b""
            else:
                with closing(HTTPConnection(lab_registry)) as registry:
                    registry.request(self.command, self.path, self.body(), self.plain_headers())
                    response = registry.getresponse()
                    status, headers = response.status, response.getheaders()
                    content = response.read()
            if self.command == "PUT" and "/manifests/" in self.path:
                statuses.append(status)
            self.send_response(status)
            for header in headers:
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(content)

        def plain_headers(self) -> dict[str, str]:
            return {k: v for k, v in self.headers.items() if k != "Transfer-Encoding"}

        def body(self) -> bytes:
            if "Transfer-Encoding" not in self.headers:
                return self.rfile.read(int(self.headers.get("Content-Length", 0)))
            chunks = b""
            while size := int(self.rfile.readline(), 16):
                chunks += self.rfile.read(size + 2)[:size]
            self.rfile.readline()
            return chunks

        do_GET = do_HEAD = do_POST = do_PATCH = do_PUT = forward  # noqa: N815

    host = lab_registry.partition(":")[0]
    with ThreadingHTTPServer((host, 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        image = Image(tiny_image(engine, name, f"funker/{name}", "1"), f"funker/{name}:1", name, "")
        try:
            push(image, f"{host}:{proxy.server_port}", docker=engine)
        finally:
            proxy.shutdown()
    assert statuses == [400, 201]


def test_the_images_of_another_node_are_checked_while_it_is_up(
    two_nodes: Cluster, tmp_path: Path
) -> None:
    installation = Installation(two_nodes, tmp_path)
    with closing(installation.engine), closing(docker.DockerClient(two_nodes.hosts[1])) as worker:
        installation.funker.ok("up", "--registry", two_nodes.registry)
        images = {"fine": worker.images.get(two_nodes.env["FUNKER_BASE"]).id}
        images["lost"] = f"sha256:{'0' * 64}"
        for name, image in images.items():
            installation.engine.client.services.create(
                image,
                name=name,
                labels={"funker.function": "true"},
                constraints=["node.hostname==node2"],
                mode={"Replicated": {"Replicas": 0}},
            )
        monitor = installation.monitor()
        monitor.check_this_node()
        monitor.check_elsewhere()
        assert monitor.conditions() == [missing_image("lost", "node2")]

        two_nodes.lab("kill", "2")
        until(
            lambda: installation.api.inspect_node("node2")["Status"]["State"] == "down", "the loss"
        )
        monitor.check_elsewhere()
        assert monitor.conditions() == [missing_image("lost", "node2")]


def missing_image(function: str, place: str) -> Condition:
    message = f"its image is gone from {place}. Deploy it again"
    return Condition("note", "image", message, subject=function)
