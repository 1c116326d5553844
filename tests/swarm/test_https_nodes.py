"""The public addresses on three nodes: a single Caddy or gateway, and `--https-nodes`."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import os
import shutil
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from docker import DockerClient
from docker.errors import APIError

from funker.protocol.defaults import GATEWAY_READINESS_PATH
from funker.util import direct_http
from tests import conda_forge
from tests.certificates import make_certificate
from tests.cluster import Cluster
from tests.command_line import Funker
from tests.notification_servers import webhook
from tests.swarm.acme_server import LIFETIME_S, AcmeServer
from tests.swarm.shared_lab import SharedLab, retry
from tests.swarm.test_control_plane import UNCHANGED
from tests.waiting import until

NODES = ("node1", "node2", "node3")
NAMES = ("shop.test", "new.test", *(f"without-{node}.test" for node in NODES))
RENEWAL_AGE_S = LIFETIME_S * 2 / 3
#: Caddy always renews a certificate with less than five times `renew_interval` left.
WRAPPER = """#!/bin/bash
exec /usr/bin/caddy "$@" < <(sed 's/admin off/&\\nrenew_interval 2s/')
"""
DOCKERFILE = """
COPY caddy /usr/bin/
COPY wrapper /usr/local/bin/caddy
COPY cert.pem /
ENV SSL_CERT_FILE=/cert.pem
"""
HANDLER = "import time\ndef handle(wait=0):\n    time.sleep(wait)\n    return 1\n"


class Site:
    """Three nodes, an ACME server, and an image of Caddy that trusts it."""

    def __init__(self, cluster: Cluster, manager: DockerClient, acme: AcmeServer) -> None:
        self.cluster = cluster
        self.manager = manager
        self.acme = acme
        self.funker = Funker({**os.environ, **cluster.env})
        self.addresses = {node: manager.nodes.get(node).attrs["Status"]["Addr"] for node in NODES}
        self.tls = ssl.create_default_context(cadata=acme.root())

    def start(self, directory: Path, *options: str) -> str:
        """Start a single Caddy and a function, and return the output of `funker up`."""
        context = directory / "image"
        context.mkdir()
        shutil.copy(conda_forge.install("caddy", "caddy=2.11", directory), context)
        shutil.copy(self.acme.certificate, context)
        (context / "wrapper").write_text(WRAPPER)
        (context / "wrapper").chmod(0o755)
        (context / "Dockerfile").write_text(f"FROM {os.environ['FUNKER_BASE']}{DOCKERFILE}")
        image = f"{self.cluster.registry}/caddy:1"
        self.manager.images.build(path=str(context), tag=image, rm=True)
        self.manager.images.push(image)
        options += ("--registry", self.cluster.registry, "--acme", self.acme.url)
        output = self.funker.ok("up", *options, env={"FUNKER_CADDY_IMAGE": image}).stdout
        (directory / "shop").mkdir()
        (directory / "shop/handler.py").write_text(HANDLER)
        words = ["--public", "--isolation", "none", "--replicas", "2", "--slots", "8"]
        words += [f"--http-host={name}" for name in NAMES]
        self.point_dns_at(self.nodes_of("caddy"))
        assert "warning: https:" not in self.funker.ok("deploy", directory / "shop", *words).stderr
        assert self.acme.issued().keys() == {"shop.test"}
        assert self.serial(*self.nodes_of("caddy"), "shop.test")
        return output

    def nodes_of(self, component: str) -> list[str]:
        tasks = self.manager.api.tasks(
            {"service": f"funker_{component}", "desired-state": "running"}
        )
        return sorted(
            self.manager.nodes.get(task["NodeID"]).attrs["Description"]["Hostname"]
            for task in tasks
            if task["Status"]["State"] == "running"
        )

    def update_node(self, name: str, **changes: str) -> None:
        def update() -> None:
            node = self.manager.nodes.get(name)
            node.update({**node.attrs["Spec"], **changes})

        retry(update, f"the update of {name}")

    def point_dns_at(self, nodes: Sequence[str]) -> None:
        for name in NAMES:
            self.acme.resolve(name, [self.addresses[node] for node in nodes])

    def connect(self, node: str, name: str) -> ssl.SSLSocket:
        with socket.create_connection((self.addresses[node], 443), 40) as connection:
            return self.tls.wrap_socket(connection, server_hostname=name)

    def serial(self, node: str, name: str) -> int:
        """Return the serial number of the verified certificate, or 0 if the handshake fails."""
        try:
            with self.connect(node, name) as connection:
                return int(connection.getpeercert()["serialNumber"], 16)
        except OSError:
            return 0

    def status(self, node: str, name: str, path: str = "/") -> int:
        with contextlib.closing(http.client.HTTPConnection(name)) as client:
            try:
                client.sock = self.connect(node, name)
                client.request("GET", path)
                return client.getresponse().status
            except OSError:
                return 0

    def serves_latest(self, nodes: Sequence[str]) -> bool:
        return all(
            self.serial(node, name) == certificates[-1].serial_number
            for name, certificates in self.acme.issued().items()
            for node in nodes
        )

    def require_no_extra_order(self) -> None:
        """Each order has led to a name's first certificate, or to a renewal that was due."""
        acme = self.acme
        until(lambda: acme.orders() == sum(map(len, acme.issued().values())), "orders", within=20)
        for name, certificates in acme.issued().items():
            for old, new in itertools.pairwise(certificates):
                age = new.not_valid_before_utc - old.not_valid_before_utc
                assert age.total_seconds() > RENEWAL_AGE_S - 5, name
        assert acme.accounts() == 1

    def has_no_renewal_soon(self) -> bool:
        latest = (certificates[-1] for certificates in self.acme.issued().values())
        oldest = min(certificate.not_valid_before_utc.timestamp() for certificate in latest)
        return time.time() + 20 < oldest + RENEWAL_AGE_S

    def warnings(self, node: str = "node1") -> str:
        return self.funker("ls", env={"DOCKER_HOST": self.cluster.hosts[NODES.index(node)]}).stderr


@contextlib.contextmanager
def new_site(shared_lab: SharedLab, acme: AcmeServer) -> Iterator[Site]:
    with (
        shared_lab.swarm(nodes=3) as cluster,
        contextlib.closing(DockerClient(cluster.hosts[0], timeout=300)) as manager,
    ):
        try:
            yield Site(cluster, manager, acme)
        except BaseException:
            for host in cluster.hosts:
                print_logs(host)
            raise


def print_logs(host: str) -> None:
    with contextlib.closing(DockerClient(host)) as node:
        names = {"name": ["funker_caddy", "funker_reconciler"]}
        for container in node.containers.list(all=True, filters=names, ignore_removed=True):
            print(host, container.name, container.logs(tail=30).decode(), sep="\n")


@pytest.fixture
def acme(shared_lab: SharedLab, tmp_path: Path) -> Iterator[AcmeServer]:
    with AcmeServer(tmp_path / "acme", shared_lab.host_address).running() as server:
        yield server


@pytest.fixture
def site(shared_lab: SharedLab, acme: AcmeServer) -> Iterator[Site]:
    with new_site(shared_lab, acme) as site:
        yield site


def test_a_displaced_gateway_runs_until_its_successor_has_reached_a_router(
    site: Site, tmp_path: Path
) -> None:
    for node in NODES[1:]:
        site.update_node(node, Role="manager")
    site.start(tmp_path, "--http", "8080")
    (home,) = site.nodes_of("gateway")

    def passes(node: str, path: str) -> bool:
        with contextlib.suppress(OSError):
            return bool(direct_http.request(f"{site.addresses[node]}:8080", path))
        return False

    site.update_node(home, Availability="drain")
    (other,) = until(lambda: {*site.nodes_of("gateway")} - {home}, "the failover")
    until(lambda: passes(other, GATEWAY_READINESS_PATH), "the displaced gateway")
    site.manager.services.get("funker_router").scale(0)
    until(lambda: not site.nodes_of("router"), "the router's end")
    site.update_node(home, Availability="active")
    until(lambda: passes(home, "/healthz"), "the successor")
    time.sleep(15)  # a gateway that shuts down accepts connections for less time
    assert not passes(home, GATEWAY_READINESS_PATH)
    assert passes(other, GATEWAY_READINESS_PATH)

    # The next reconciler abandons the move, and then begins another one.
    at_home = {"service": "funker_gateway", "node": home, "desired-state": "running"}
    (successor,) = site.manager.api.tasks(at_home)
    site.manager.services.get("funker_reconciler").force_update()
    until(
        lambda: any(task["ID"] != successor["ID"] for task in site.manager.api.tasks(at_home)),
        "the next successor",
    )
    assert passes(other, GATEWAY_READINESS_PATH)

    site.manager.services.get("funker_router").scale(1)
    until(lambda: site.nodes_of("gateway") == [home], "the gateway's return")


def test_a_single_caddy_waits_for_its_node_and_a_gateway_returns_without_losing_requests(
    site: Site, shared_lab: SharedLab, tmp_path: Path
) -> None:
    for node in NODES[1:]:
        site.update_node(node, Role="manager")
    with webhook(shared_lab.host_address) as server:
        output = site.start(tmp_path, "--http", "8080", "--notify", server.url)
        (caddy,), (gateway,) = site.nodes_of("caddy"), site.nodes_of("gateway")
        assert f"Caddy stays on {caddy}; `funker volume move funker_caddy NODE`" in output
        assert site.funker.ok("up").stdout == UNCHANGED

        for node in {caddy, gateway}:
            site.update_node(node, Availability="drain")
        other = min({*NODES} - {caddy, gateway})
        for text in (
            f"HTTPS address on {caddy} is down",
            f"gateway's address on {gateway} is down",
        ):
            until(lambda text=text: text in site.warnings(other), text, within=180)
            until(lambda text=text: text in str(server.messages), text, within=180)
    assert site.nodes_of("caddy") == []
    assert site.nodes_of("gateway") not in ([], [gateway])
    # After any write, the swarm itself no longer schedules the pending task.
    waiting = site.manager.api.inspect_service("funker_caddy")
    url = f"{site.manager.api.base_url}/services/{waiting['ID']}/update"
    version = {"version": waiting["Version"]["Index"]}
    site.manager.api.post(url, params=version, json=waiting["Spec"]).raise_for_status()

    # From inside the network, as Caddy and other proxies reach the gateway.
    with contextlib.closing(DockerClient(site.cluster.hosts[NODES.index(other)])) as engine:
        (anchor,) = engine.containers.list(filters={"label": "funker.control=anchor"})
        program = (
            "import sys\n"
            "from funker.util.direct_http import request\n"
            "for wait in (sys.argv[1], *[0.05] * 20):\n"
            "    request('funker-gateway:8080', f'/function/shop?wait={wait}', timeout_s=60)"
        )

        def send_requests(delay_s: float, wait_s: float) -> None:
            time.sleep(delay_s)
            while not is_back.is_set():
                done = anchor.exec_run(["python3", "-c", program, str(wait_s)])
                assert done.exit_code == 0, done.output.decode()

        is_back = threading.Event()
        with ThreadPoolExecutor(7) as pool:
            # At any time, one of the slow requests needs more than the 8 s of a sole gateway.
            clients = pool.map(send_requests, (0, 1, 2, 3, 0, 8, 16), (3, 3, 3, 3, 24, 24, 24))
            try:
                for node in {caddy, gateway}:
                    site.update_node(node, Availability="active")
                until(lambda: site.nodes_of("gateway") == [gateway], "the gateway's return")
                time.sleep(10)  # until the displaced gateway refuses connections
            finally:
                is_back.set()
            list(clients)
    assert direct_http.request(f"{site.addresses[gateway]}:8080", "/healthz")
    until(lambda: "address" not in site.warnings(), "the end of the warnings")
    assert site.status(caddy, "shop.test") == 200
    assert site.funker.ok("up").stdout == UNCHANGED

    refused = site.funker("up", env={"FUNKER_CADDY_PLACEMENT": f"node.hostname=={other}"})
    assert "excluded by the placement" in " ".join(refused.stderr.split())
    site.funker.ok("volume", "home", "funker_caddy", other, "--empty", "--force")
    until(lambda: site.nodes_of("caddy") == [other], "Caddy on its new home")
    moved = site.funker.ok("deploy", tmp_path / "shop")  # DNS still has the former node
    assert "https://shop.test doesn't work yet: Caddy has no certificate" in moved.stderr


def test_certificates_are_ordered_once_and_served_and_renewed_without_any_one_node(
    site: Site, tmp_path: Path
) -> None:
    for node in NODES[1:]:
        site.update_node(node, Role="manager")
    site.start(tmp_path, "--gateways", "3")
    assert len(site.nodes_of("caddy")) == 1
    site.funker.ok("up", "--https-nodes", "3")
    site.point_dns_at(NODES)
    until(lambda: site.serves_latest(NODES), "the first certificate on all nodes", within=20)
    with ThreadPoolExecutor(12) as pool:
        serials = set(pool.map(lambda node: site.serial(node, "new.test"), NODES * 4))
    assert serials == {site.acme.issued()["new.test"][0].serial_number}
    assert not site.serial("node1", "unknown.test")
    site.require_no_extra_order()

    for lost in NODES:
        survivors = [node for node in NODES if node != lost]
        # An order that the loss interrupts would be repeated.
        until(site.has_no_renewal_soon, "a pause in the renewals", within=LIFETIME_S)
        until(lambda: site.serves_latest(NODES), "equal certificates")
        site.point_dns_at(survivors)
        site.cluster.lab("link", lost[-1], "down")
        try:
            check_survivors(site, survivors, new_name=f"without-{lost}.test")
            assert f"the HTTPS address on {lost} is down" in site.warnings(survivors[0])
        finally:
            site.cluster.lab("link", lost[-1], "up")
        until(lambda: is_whole(site), f"the return of {lost}", within=180)
        site.point_dns_at(NODES)
        site.require_no_extra_order()


def test_caddy_prefers_its_own_node_s_gateway_and_no_request_hangs_on_a_lost_one(
    site: Site, tmp_path: Path
) -> None:
    site.start(tmp_path, "--gateways", "2")
    site.funker.ok("up", "--https-nodes", "3")
    # The survivors are a node with a gateway, and one without.
    own, lost = site.nodes_of("gateway")
    survivors = [node for node in NODES if node != lost]
    is_done, results = threading.Event(), []

    def send_requests(node: str, wait_s: int) -> None:
        while not is_done.wait(0.2):
            begun = time.monotonic()
            status = site.status(node, "shop.test", f"/?wait={wait_s}")
            results.append((status, time.monotonic() - begun))

    def gateways_of(node: str) -> set[str]:
        """Return the addresses to which the node's Caddy has connections on port 8080."""
        with contextlib.closing(DockerClient(site.cluster.hosts[NODES.index(node)])) as engine:
            (caddy,) = engine.containers.list(filters={"label": "funker.control=caddy"})
            rows = [
                *map(str.split, caddy.exec_run("cat /proc/net/tcp").output.decode().splitlines())
            ]
        peers = (row[2] for row in rows if row[2].endswith(":1F90") and row[3] == "01")
        return {socket.inet_ntoa(bytes.fromhex(peer[:8])[::-1]) for peer in peers}

    (task,) = site.manager.api.tasks(
        {"service": "funker_gateway", "node": own, "desired-state": "running"}
    )
    addresses = {net["Addresses"][0].partition("/")[0] for net in task["NetworksAttachments"]}
    with ThreadPoolExecutor(16) as pool:
        clients = [
            pool.submit(send_requests, *each) for each in itertools.product(survivors, (0, 2) * 4)
        ]
        try:
            until(lambda: len(results) > 100, "some requests")
            assert {status for status, _ in results} == {200}
            assert len(gateways_of(own) & addresses) == len(gateways_of(own)) == 1
            site.cluster.lab("link", lost[-1], "down")
            time.sleep(50)
        finally:
            is_done.set()
            wait(clients)
            site.cluster.lab("link", lost[-1], "up")
    assert all(status and took_s < 40 for status, took_s in results)
    assert {status for status, _ in results[-16:]} == {200}


def check_survivors(site: Site, survivors: Sequence[str], *, new_name: str) -> None:
    before = site.acme.issued()

    def new_name_works() -> bool:
        return all(site.status(node, new_name) == 200 for node in survivors)

    def are_renewed() -> bool:
        issued = site.acme.issued()
        return all(len(issued[name]) > len(before[name]) for name in before)

    with ThreadPoolExecutor() as pool:
        visit = pool.submit(until, new_name_works, new_name, within=180)
        while not visit.done():
            for node, name in itertools.product(survivors, before):
                assert site.serial(node, name), f"the handshake for {name} on {node}"
            time.sleep(0.5)
        visit.result()
    until(are_renewed, "renewals without traffic", within=LIFETIME_S)
    until(lambda: site.serves_latest(survivors), "the renewed certificates", within=30)


def is_whole(site: Site) -> bool:
    with contextlib.suppress(APIError):  # the manager is catching up
        placed = {
            tuple(site.nodes_of(name)) for name in ("caddy", "caddy-sync", "gateway", "router")
        }
        return placed == {NODES} and site.serves_latest(NODES) and "HTTPS" not in site.warnings()
    return False


def test_certificates_survive_a_restore_and_shrinking_and_a_failed_copy_is_reported(
    shared_lab: SharedLab, acme: AcmeServer, tmp_path: Path
) -> None:
    archive, backup_key = tmp_path / "shop.age", tmp_path / "backup.key"
    cert, key = make_certificate(tmp_path / "own", "*.own.test")
    with new_site(shared_lab, acme) as site:
        site.start(tmp_path)
        site.funker.ok("up", "--https-nodes", "3", "--tls-cert", cert, "--tls-key", key)
        assert site.funker.ok("up").stdout == UNCHANGED
        site.funker.ok("backup", "--new-key", backup_key)
        site.funker.ok("backup", archive)
    with new_site(shared_lab, acme) as site:
        site.point_dns_at(["node1"])
        site.funker.ok("restore", archive, "--key", backup_key)
        until(lambda: site.serves_latest(NODES), "the restored certificate")
        site.tls.load_verify_locations(cert)
        assert all(site.serial(node, "shop.own.test") for node in NODES)

        blocked = max({*NODES[1:]} - {*site.nodes_of("caddy-issuer")})
        with contextlib.closing(DockerClient(site.cluster.hosts[NODES.index(blocked)])) as engine:
            (sync,) = engine.containers.list(filters={"label": "funker.control=caddy-sync"})
            obstacle = "/data/funker-v1/new.test.new"
            sync.exec_run(["mkdir", obstacle])
            assert site.serial("node1", "new.test")
            site.manager.services.get("funker_caddy-issuer").scale(0)
            until(lambda: f"certificates can't be copied to {blocked}" in site.warnings())
            until(lambda: "the issuer is down" in site.warnings())
            sync.exec_run(["rmdir", obstacle])

        for count in (2, 1):
            site.funker.ok("up", "--https-nodes", str(count))
            assert site.nodes_of("caddy") == list(NODES[:count])
            until(lambda count=count: site.serves_latest(NODES[:count]), "the kept certificates")
        assert not site.manager.services.list(filters={"name": "funker_caddy-"})
        assert site.funker.ok("up").stdout == UNCHANGED
        site.require_no_extra_order()


def test_caddy_moves_with_its_certificates_and_returns_to_a_node_that_has_lost_its_labels(
    site: Site, tmp_path: Path
) -> None:
    site.start(tmp_path)
    archive, key = tmp_path / "a.age", tmp_path / "key"
    site.funker.ok("backup", "--new-key", key, archive)
    site.funker.ok("restore", archive, "--key", key, "-y", "--volume=funker_caddy", "--node=node2")
    until(lambda: site.serves_latest(["node2"]), "the restored certificate")
    site.require_no_extra_order()
    site.funker.ok("volume", "move", "funker_caddy", "node3")
    until(lambda: site.serves_latest(["node3"]), "the moved certificate")
    site.funker.ok("up", "--https-nodes", "2")
    node = site.manager.nodes.get("node3")
    node.update({**node.attrs["Spec"], "Labels": {}})
    until(
        lambda: "funker.address.v1.https" in site.manager.nodes.get("node3").attrs["Spec"]["Labels"]
    )
    until(lambda: site.serves_latest(["node1", "node3"]), "both Caddies")
    assert site.funker.ok("up").stdout == UNCHANGED
