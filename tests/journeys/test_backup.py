"""A shop is backed up, destroyed, and restored from one file."""

from __future__ import annotations

import contextlib
import io
import json
import os
import re
import shutil
import socket
import ssl
import tarfile
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import docker
import pytest

from tests.cluster import Cluster, another_lab
from tests.command_line import Finished, Funker
from tests.image_names import local_image
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.notification_servers import address_for_containers, webhook
from tests.ports import free_port
from tests.s3_server import LOGIN, OTHER_LOGIN, READ_ONLY_LOGIN, SECRET, s3_server
from tests.swarm import shared_images
from tests.swarm.test_nodes import registry_image
from tests.waiting import WAIT_TIMEOUT_S, until

PASSWORD = "correct-horse-battery"
#: A step that runs again gives another payment.
ORDER = """
import os, funker

def handle():
    payment = funker.step("charge", lambda: os.urandom(8).hex())
    funker.wait_for("approved", within="14d")
    return payment
"""
PAY = """
import os

def handle():
    return [{version}, open(os.environ.get("PASSWORD_FILE", "/run/secrets/password")).read()]
"""
PROJECT = """
name: bakery
functions:
  oven: {source: ../order, isolation: process}
"""


@dataclass
class Installation:
    """An installation, as its operator and its clients reach it."""

    funker: Funker
    host: str
    http: int
    https: int
    #: The variables that each `up` on this site needs.
    variables: dict[str, str] = field(default_factory=dict)
    #: The gateway's host, if it isn't Caddy's.
    gateway_host: str = ""

    def call(self, function: str, token: str):
        url = f"http://{self.gateway_host or self.host}:{self.http}/function/{function}"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
        with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as response:
            return json.load(response)

    def web_response(self) -> tuple[bytes, bytes] | None:
        """Return the web app's certificate and page, or None if it isn't served yet."""
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        with (
            contextlib.suppress(ConnectionError, ssl.SSLError),
            socket.create_connection((self.host, self.https), WAIT_TIMEOUT_S) as plain,
            context.wrap_socket(plain, server_hostname="shop.localhost") as tls,
        ):
            certificate = tls.getpeercert(binary_form=True)
            tls.sendall(b"GET / HTTP/1.0\r\nHost: shop.localhost\r\n\r\n")
            head, _, page = b"".join(iter(lambda: tls.recv(65536), b"")).partition(b"\r\n\r\n")
            return (certificate, page) if b" 200 " in head else None
        return None

    def job(self, id: str) -> dict[str, Any]:
        return self.funker.ok("jobs", "inspect", id, "--json").json

    def problems(self) -> str:
        return self.funker.ok("ls").stderr


@dataclass
class Shop:
    """What the operator and the clients know from before the disaster."""

    directory: Path
    token: str
    job: str
    payment: str
    web_response: tuple[bytes, bytes]
    created: dict[str, str]
    backup: Finished

    @property
    def restore(self) -> tuple[str | Path, ...]:
        return "restore", self.directory / "shop.age", "--key", self.directory / "backup.key"


def write(directory: Path, name: str, text: str) -> Path:
    (directory / name).parent.mkdir(exist_ok=True)
    (directory / name).write_text(text)
    return (directory / name).parent


def creation_times(installation: Installation) -> dict[str, str]:
    return {
        entry["name"]: entry["created"] for entry in installation.funker.ok("ls", "--json").json
    }


def deploy_pay(
    installation: Installation, directory: Path, version: int, *options: str
) -> Finished:
    source = write(directory, "pay/handler.py", PAY.format(version=version))
    return installation.funker.ok(
        "deploy", source, "--secret", "password", "--isolation", "process", *options
    )


def deploy_and_back_up_shop(installation: Installation, directory: Path, *web_options: str) -> Shop:
    """Deploy a shop with an order between two steps, and back it up."""
    funker = installation.funker
    funker.ok("secret", "create", "password", "-", stdin=PASSWORD.encode())
    deploy_pay(installation, directory, 1)
    deploy_pay(installation, directory, 2)
    funker.ok("deploy", write(directory, "order/handler.py", ORDER), "--isolation", "process")
    command = "sh -c 'exec python3 -m http.server -b 127.0.0.1 $PORT'"
    server = ("--port", "8000", "--command", command)
    web = write(directory, "web/index.html", "Open")
    funker.ok("deploy", web, *server, "--public", "--http-host", "shop.localhost", *web_options)
    project = write(directory, "bakery/funker.yaml", PROJECT) / "funker.yaml"
    funker.ok("deploy", "--file", project, "--environment", "preview/42")
    token = funker.ok("keys", "create", "till", "--call", "pay,order", "--json").json["token"]
    job = funker.ok("submit", "order").stdout.strip()
    until(lambda: installation.job(job).get("awaits") == "approved", "the order's first step")
    payment = funker.ok("jobs", "steps", job, "--json").json[0]["value"]
    web_response = until(installation.web_response, "the web app")

    funker.ok("backup", "--new-key", directory / "backup.key")
    backup = funker.ok("backup", directory / "shop.age", "--json")
    assert PASSWORD not in str(backup)
    counts = {"functions": 4, "versions": 5, "keys": 1, "secrets": 1, "jobs": 1}
    assert backup.json["contents"].items() >= counts.items()
    return Shop(directory, token, job, payment, web_response, creation_times(installation), backup)


def check_restored(installation: Installation, shop: Shop) -> None:
    funker = installation.funker
    assert installation.call("pay", shop.token) == [2, PASSWORD]
    assert until(installation.web_response, "the web app") == shop.web_response
    assert "unchanged" in deploy_pay(installation, shop.directory, 2).stderr
    funker.ok("rollback", "pay")
    assert installation.call("pay", shop.token) == [1, PASSWORD]
    assert creation_times(installation) == shop.created
    assert "bakery/preview/42" in funker.ok("ls").stdout

    funker.ok("jobs", "signal", shop.job, "approved")
    until(lambda: "paused" in installation.problems(), "the warning about the pause")
    refused = funker(*shop.restore, env=installation.variables)
    assert (refused.code, "in use" in refused.stderr) == (2, True), refused
    assert installation.job(shop.job)["state"] == "waiting"
    funker.ok("up", "--resume", env=installation.variables)
    assert funker.ok("jobs", "result", shop.job).stdout.strip() == shop.payment
    until(lambda: "paused" not in installation.problems(), "the end of the warning")


def require_caddy() -> str:
    if (path := shutil.which("caddy")) is None:
        assert os.environ.get("CI", "").lower() != "true", "Caddy isn't installed"
        pytest.skip("Caddy isn't installed: apt-get install caddy")
    return path


def local_installation(machine: Machine, https: int) -> Installation:
    funker = Funker({**machine.environ, "FUNKER_BACKEND": "local"})
    return Installation(funker, "127.0.0.1", free_port(), https)


def test_a_local_backup_is_restored_into_another_state_directory(tmp_path: Path) -> None:
    require_caddy()
    with TemporaryMachine() as machine:
        installation = local_installation(machine, free_port())
        ports = {
            "FUNKER_HTTPS_PORT": str(installation.https),
            "FUNKER_REDIRECT_PORT": str(free_port()),
        }
        installation.funker.ok("up", "--http", str(installation.http), "--https", env=ports)
        shop = deploy_and_back_up_shop(installation, tmp_path)
    assert not machine.root.exists()

    with TemporaryMachine() as machine:
        installation = local_installation(machine, installation.https)
        with socket.create_server(("127.0.0.1", installation.http)):
            failed = installation.funker(*shop.restore, "--http", str(installation.http))
        assert "the controller didn't start" in failed.stderr
        installation.funker.ok(*shop.restore, "--http", str(installation.http))
        check_restored(installation, shop)


# -- on a swarm --------------------------------------------------------------------------------


@pytest.fixture
def engine() -> Iterator[docker.DockerClient]:
    if reason := os.environ.get("FUNKER_NO_ENGINE", ""):
        pytest.skip(reason)
    if "FUNKER_LAB_DIR" not in os.environ:
        pytest.skip("needs a swarm that it may destroy")
    with contextlib.closing(docker.from_env(timeout=300)) as client:
        yield client


@contextlib.contextmanager
def swarm(engine: docker.DockerClient, nodes: int) -> Iterator[tuple[Installation, Cluster, Any]]:
    """Yield a new swarm, and a client of its manager."""
    with (
        another_lab(engine, nodes=nodes) as cluster,
        contextlib.closing(docker.DockerClient(cluster.hosts[0], timeout=300)) as manager,
    ):
        funker = Funker({**os.environ, **cluster.env, "FUNKER_BACKEND": "swarm"})
        yield Installation(funker, manager.info()["Swarm"]["NodeAddr"], 8080, 443), cluster, manager


def caddy_image(manager: docker.DockerClient) -> str:
    """Build an image with this machine's Caddy, and return its name."""
    context = io.BytesIO()
    with tarfile.open(fileobj=context, mode="w", dereference=True) as tar:
        tar.add(require_caddy(), "caddy")
        text = f"FROM {os.environ['FUNKER_BASE']}\nCOPY caddy /usr/bin/\n".encode()
        header = tarfile.TarInfo("Dockerfile")
        header.size = len(text)
        tar.addfile(header, io.BytesIO(text))
    context.seek(0)
    manager.images.build(fileobj=context, custom_context=True, tag=local_image("caddy"), rm=True)
    return local_image("caddy")


def remove_containers(manager: docker.DockerClient) -> int:
    """Start removing all containers, and return how many there were."""
    containers = manager.api.containers(all=True)
    for container in containers:
        try:
            manager.api.remove_container(container["Id"], force=True)
        except docker.errors.APIError as error:
            if error.status_code not in (404, 409):  # the engine is removing it, too
                raise
    return len(containers)


def wipe(installation: Installation, manager: docker.DockerClient) -> None:
    """Replace a swarm of one node with a new one, without volumes and functions' images."""
    for container in manager.containers.list(ignore_removed=True):
        with contextlib.suppress(docker.errors.APIError):  # it has ended
            container.kill()
    manager.swarm.leave(force=True)
    until(lambda: not remove_containers(manager), "a node without containers")
    for volume in manager.volumes.list():
        volume.remove()
    for image in manager.images.list("funker/pay"):
        manager.images.remove(image.id, force=True)
    manager.swarm.init(advertise_addr=installation.host)


def interrupt_restore(installation: Installation, shop: Shop, at: str) -> None:
    """Kill a restore when it reports this step."""
    with installation.funker.started(*shop.restore, env=installation.variables) as process:
        assert any(at.encode() in line for line in process.stderr)
        process.kill()
    refused = installation.funker("up", env=installation.variables)
    assert (refused.code, "restore was interrupted" in refused.stderr) == (2, True), refused


@pytest.mark.promise("backup")
@pytest.mark.swarm
@pytest.mark.nodes
def test_a_wiped_node_is_restored_from_a_backup(
    engine: docker.DockerClient, tmp_path: Path
) -> None:
    with swarm(engine, nodes=1) as (installation, _, manager):
        funker, archive, key = installation.funker, tmp_path / "shop.age", tmp_path / "backup.key"
        funker.ok("up")
        funker.ok("secret", "create", "password", "-", stdin=PASSWORD.encode())
        deploy_pay(installation, tmp_path, 1, "--mount", "src=uploads,dst=/uploads")
        funker.ok("exec", "pay", "--", "sh", "-c", "echo photo > /uploads/1.jpg")
        funker.ok("backup", "--new-key", key)
        backup = funker.ok("backup", archive, "--json")
        assert (backup.json["omitted"], backup.json["contents"]["volumes"]) == ([], 1)
        assert not [service for service in manager.services.list() if "backup" in service.name]

        wipe(installation, manager)
        assert "funker volume home" not in funker.ok("restore", archive, "--key", key).stderr
        assert funker.ok("exec", "pay", "--", "cat", "/uploads/1.jpg").stdout == "photo\n"
        until(lambda: funker("call", "pay").code == 0, "a replica")
        assert funker.ok("call", "pay").json == [1, PASSWORD]


@pytest.mark.swarm
@pytest.mark.nodes
def test_a_backup_of_two_nodes_is_restored_on_nodes_with_other_addresses(
    engine: docker.DockerClient, tmp_path: Path
) -> None:
    def share(image: str, cluster: Cluster, manager: docker.DockerClient) -> None:
        for host in cluster.hosts[1:]:
            with contextlib.closing(docker.DockerClient(host, timeout=300)) as worker:
                shared_images.copy([image], manager, worker)

    with swarm(engine, nodes=2) as (installation, cluster, manager), contextlib.ExitStack() as old:
        installation.variables = {"FUNKER_REGISTRY_IMAGE": registry_image(manager, cluster)}
        lost, lost_cluster, lost_manager = old.enter_context(swarm(engine, nodes=2))
        assert lost.host != installation.host
        shared_images.copy([local_image("registry")], manager, lost_manager)
        share(caddy_image(lost_manager), lost_cluster, lost_manager)
        # The manager has neither the jobs nor the certificates.
        variables = {
            "FUNKER_REGISTRY_IMAGE": local_image("registry"),
            "FUNKER_CADDY_IMAGE": local_image("caddy"),
            "FUNKER_JOBS_PLACEMENT": "node.hostname==node2",
            "FUNKER_CADDY_PLACEMENT": "node.hostname==node2",
        }
        lost.funker.ok("up", "--with-registry", "--http", "8080", "--https", env=variables)
        lost.host = lost_manager.nodes.get("node2").attrs["Status"]["Addr"]
        lost_manager.networks.create("backend", driver="overlay")
        node_id = lost_manager.nodes.get("node2").id
        web_options = ("--constraint", f"node.id=={node_id}", "--network", "backend")
        shop = deploy_and_back_up_shop(lost, tmp_path, *web_options)
        assert shop.backup.json["omitted"] == []
        old.close()

        interrupt_restore(installation, shop, at="restoring the volume funker_registry")
        restored = installation.funker.ok(*shop.restore, env=installation.variables)
        assert "FUNKER_JOBS_PLACEMENT=node.hostname==node2 is dropped" in restored.stderr
        (gateway,) = manager.services.get("funker_gateway").tasks({"desired-state": "running"})
        installation.gateway_host = manager.nodes.get(gateway["NodeID"]).attrs["Status"]["Addr"]
        check_restored(installation, shop)
        (task,) = manager.services.get("web").tasks({"desired-state": "running"})
        assert task["NodeID"] == manager.nodes.get("node2").id


def reconciler_log(manager: docker.DockerClient) -> str:
    lines = manager.api.service_logs("funker_reconciler", stdout=True, stderr=True)
    return b"".join(lines).decode()


def logged_digests(manager: docker.DockerClient, destination: str | Path) -> list[str]:
    pattern = rf"backed up to {re.escape(str(destination))}/.* SHA-256 (\w{{64}})"
    return re.findall(pattern, reconciler_log(manager))


@pytest.mark.swarm
@pytest.mark.nodes
def test_a_wiped_node_is_restored_from_a_scheduled_backup_in_a_bucket(
    engine: docker.DockerClient, tmp_path: Path
) -> None:
    def login(text: str) -> dict[str, str]:
        return {"FUNKER_BACKUP_LOGIN": text}

    with (
        swarm(engine, nodes=1) as (installation, _, manager),
        s3_server(address_for_containers(manager)) as s3,
        webhook(address_for_containers(manager)) as monitor,
    ):
        funker, url, key = installation.funker, s3.url("shop"), tmp_path / "backup.key"
        assert "there is no key" in funker("up", "--backup", url, env=login(LOGIN)).stderr
        funker.ok("backup", "--new-key", key)
        refused = funker("up", "--backup", url, env=login(READ_ONLY_LOGIN))
        assert "HTTP status 403" in refused.stderr, refused
        assert (manager.services.list(), manager.secrets.list()) == ([], [])

        funker.ok("secret", "create", "password", "-", stdin=PASSWORD.encode())
        deploy_pay(installation, tmp_path, 1)
        options = ("--backup", url, "--backup-keep", "1", "--heartbeat", monitor.heartbeat_url)
        first = funker.ok("up", *options, env=login(LOGIN))
        until(lambda: manager.services.list(filters={"name": "funker-scheduled"}), "the backup")
        visible = json.dumps([manager.api.services(), manager.api.secrets(), manager.api.configs()])
        second = funker.ok("up", env=login(OTHER_LOGIN))  # while the backup uses the first login
        assert len(manager.secrets.list(filters={"label": "funker.backup-login"})) == 1
        digests = until(
            lambda: logged_digests(manager, url), "the archive", within=2 * WAIT_TIMEOUT_S
        )
        assert SECRET not in f"{refused}{first}{second}{visible}{reconciler_log(manager)}"
        assert not [service for service in manager.services.list() if "backup" in service.name]

        wipe(installation, manager)
        stored, heartbeats = s3.bucket("shop").file_names(), monitor.heartbeats
        restored = funker.ok("restore", url, "--key", key, "--json", env=login(READ_ONLY_LOGIN))
        assert [restored.json["sha256"]] == digests
        assert json.loads(funker.ok("call", "pay").stdout) == [1, PASSWORD]
        until(lambda: "makes no backups" in reconciler_log(manager), "the pause")
        assert (s3.bucket("shop").file_names(), monitor.heartbeats) == (stored, heartbeats)

        funker.ok("up", "--resume", "--backup-schedule", "@every 10s", "--no-backup-images")
        until(lambda: monitor.heartbeats > heartbeats, "a heartbeat")
        until(lambda: stored[0] not in s3.bucket("shop").file_names(), "the retention")
        until(lambda: manager.services.list(filters={"name": "funker-scheduled"}), "a backup")
        funker.ok("down", "-y")
        assert [service.name for service in manager.services.list()] == ["pay"]


@pytest.mark.swarm
@pytest.mark.nodes
def test_scheduled_backups_go_to_a_manager_s_directory_and_warn_if_it_is_missing(
    engine: docker.DockerClient, tmp_path: Path
) -> None:
    directory, key = tmp_path / "backups", tmp_path / "backup.key"
    with swarm(engine, nodes=1) as (installation, _, manager):
        funker = installation.funker
        funker.ok("backup", "--new-key", key)
        refused = funker("up", "--backup", directory)
        assert "does not exist" in refused.stderr, refused
        directory.mkdir(mode=0o700)
        if os.getuid() == 0:
            os.chown(directory, 1000, 1000)
        done = funker.ok("up", "--backup", directory, "--backup-schedule", "@every 10s")
        assert (
            f"backups go to {directory} on node.hostname=={manager.info()['Name']}" in done.stdout
        )
        funker.ok("backup", tmp_path / "manual.age")  # scheduled ones run at the same time
        until(lambda: logged_digests(manager, directory), "the archive")
        funker.ok("backup", "--verify", directory, "--key", key)
        assert "has failed" not in reconciler_log(manager)

        directory.rename(tmp_path / "unmounted")
        until(lambda: "the scheduled backup has failed" in installation.problems(), "the warning")
        funker.ok("up", "--backup-keep", "3")  # restarts the reconciler
        funker.ok("up", "--backup", "off")
        until(lambda: "backup" not in installation.problems(), "the end of the warning")
