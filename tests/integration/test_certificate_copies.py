"""The nodes of `--https-nodes` copy certificates over real sockets, and decide on orders."""

import contextlib
import datetime
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from funker.certificates import server
from funker.certificates.orders import STARTUP_S, Orders
from funker.certificates.replication import COPY_PATH, Replicator
from funker.certificates.storage import OWN_DIRECTORY, Storage, parse
from funker.util import direct_http

pytestmark = pytest.mark.smoke
SHOP = "certificates/acme-v02.api.letsencrypt.org-directory/shop.test"
ACCOUNT = "acme/acme-v02.api.letsencrypt.org-directory/users/ada@example.com"
CLOSED_PORT = "127.0.0.1:9"


def certificate(age_days):
    key = ec.generate_private_key(ec.SECP256R1())
    start = datetime.datetime.now(datetime.UTC) - datetime.timedelta(age_days)
    name = x509.Name.from_rfc4514_string("CN=shop.test")
    end = start + datetime.timedelta(90)
    signed = x509.CertificateBuilder(name, name, key.public_key(), 1, start, end).sign(
        key, hashes.SHA256()
    )
    pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
    return {
        "shop.test.crt": signed.public_bytes(pem).decode(),
        "shop.test.key": key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain).decode(),
        "shop.test.json": "{}",
    }


class Node:
    def __init__(self, volume, peers, key=b"secret"):
        self.volume = volume
        self.peers = peers
        self.replicator = Replicator(
            Storage(volume, ""), node=volume.name, key=key, find_peers=lambda: self.peers
        )
        self.copy = self.replicator.copy

    def write(self, files, directory=SHOP):
        (self.volume / "caddy" / directory).mkdir(parents=True, exist_ok=True)
        for name, content in files.items():
            (self.volume / "caddy" / directory / name).write_text(content)

    def read(self, directory=SHOP):
        return {file.name: file.read_text() for file in self.volume.glob(f"caddy/{directory}/*")}

    def served(self):
        return [file.read_text() for file in self.volume.glob(f"{OWN_DIRECTORY}/*.pem")]


@pytest.fixture
def serve():
    with contextlib.ExitStack() as stack:

        def start(listener):
            stack.enter_context(listener)
            threading.Thread(target=listener.serve_forever, args=[0.01]).start()
            stack.callback(listener.shutdown)
            return f"127.0.0.1:{listener.server_address[1]}"

        yield start


@pytest.fixture
def nodes(tmp_path, serve):
    peers = []
    nodes = [Node(tmp_path / name, peers) for name in "abc"]
    peers += [serve(server.for_peers(("127.0.0.1", 0), node.replicator)) for node in nodes]
    return nodes


@pytest.fixture
def orders(nodes, serve):
    """Those of the first node, without an issuer."""

    class Gateway(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200 if self.path == "/?domain=shop.test" else 404)
            self.end_headers()

    gateway = serve(HTTPServer(("127.0.0.1", 0), Gateway))
    return Orders(nodes[0].replicator, node_count=3, gateway=gateway, issuer=("127.0.0.1", 9))


def test_nothing_is_ordered_while_a_second_issuer_listens(orders, monkeypatch):
    hosts = ["127.0.0.1", "127.0.0.2"]
    monkeypatch.setattr(socket, "gethostbyname_ex", lambda name: (name, [], hosts))
    with socket.create_server((hosts[0], 0)) as first:
        port = first.getsockname()[1]
        orders._issuer = ("issuer", port)
        with socket.create_server((hosts[1], port)):
            assert not orders.may_order("shop.test", now=0.0)
        assert orders.may_order("shop.test", now=0.0)


def test_nothing_is_ordered_while_the_issuers_are_unknown(orders, monkeypatch):
    def fail(name):
        raise socket.gaierror(socket.EAI_AGAIN, name)

    monkeypatch.setattr(socket, "gethostbyname_ex", fail)
    assert not orders.may_order("shop.test", now=0.0)


def test_the_latest_certificate_wins_whatever_the_files_dates(nodes):
    latest = certificate(1)
    account = {"ada.json": "{}", "ada.key": latest["shop.test.key"]}
    nodes[0].write(latest)
    nodes[1].write(certificate(70))
    nodes[1].write(account, ACCOUNT)
    for node in nodes:
        assert node.copy() == {*"abc"}
        assert (node.read(), node.read(ACCOUNT)) == (latest, account)
        assert node.served() == [parse(SHOP, latest).pem]


def test_a_half_written_renewal_is_neither_copied_nor_overwritten(nodes):
    old, new = certificate(70), certificate(1)
    issuer, _, empty = nodes
    for node in nodes[:2]:
        node.write(old)
        node.copy()
    issuer.write({"shop.test.key": new["shop.test.key"]})
    for node in (issuer, empty):
        node.copy()
        assert node.served() == [parse(SHOP, old).pem]
    assert issuer.read()["shop.test.key"] == new["shop.test.key"]


@pytest.mark.parametrize("suffix", ["crt", "key", "json"])
def test_a_damaged_certificate_is_replaced(nodes, suffix):
    files = certificate(1)
    nodes[0].write({**files, f"shop.test.{suffix}": ""})
    nodes[1].write(files)
    nodes[0].copy()
    assert nodes[0].read() == files


@pytest.mark.parametrize(
    ("directory", "age_days"),
    [(SHOP, 91), ("certificates/local/shop.test", 1), ("certificates/staging-dir/shop.test", 1)],
)
def test_an_expired_certificate_or_that_of_another_ca_is_not_served(nodes, directory, age_days):
    nodes[0].write(certificate(age_days), directory)
    for node in nodes:
        node.copy()
        assert node.served() == []


@pytest.mark.parametrize(("directory", "file"), [("certificates/../..", "a"), (SHOP, "../a")])
def test_a_copy_cannot_leave_its_directory(directory, file):
    with pytest.raises(ValueError, match="neither a certificate nor an account"):
        parse(directory, {**certificate(1), file: ""})


def test_keys_travel_encrypted_and_a_replayed_response_does_not_count(nodes, serve):
    responses = []

    class Relay(BaseHTTPRequestHandler):
        def do_POST(self):
            request = self.rfile.read(int(self.headers["content-length"]))
            responses.append(direct_http.request(nodes[0].peers[0], COPY_PATH, request))
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + responses[0])

    nodes[0].write(files := certificate(1))
    nodes[1].peers = [serve(HTTPServer(("127.0.0.1", 0), Relay))]
    assert (nodes[1].copy(), nodes[1].read()) == ({"a", "b"}, files)
    assert not any(line.encode() in responses[0] for line in files["shop.test.key"].splitlines())
    assert nodes[1].copy() == {"b"}


def test_another_key_gets_nothing_and_each_failure_is_logged_once(nodes, tmp_path, caplog):
    nodes[0].write(certificate(1))
    peer = nodes[0].peers[0]
    stranger = Node(tmp_path / "d", [peer], key=b"other")
    assert stranger.copy() == stranger.copy() == {"d"}
    assert stranger.read() == {}
    assert caplog.messages == [f"can't copy certificates from {peer}: HTTP status 403"]


def test_a_copy_that_cannot_be_stored_has_failed(nodes, caplog):
    nodes[0].write(certificate(1))
    (nodes[1].volume / "caddy").touch()
    assert nodes[1].copy() == set()
    assert "can't store certificates" in caplog.text


@pytest.mark.parametrize(
    ("reachable", "uptime_s", "name", "expected"),
    [
        (3, 0, "shop.test", True),
        (3, 0, "unknown.test", False),
        (2, 0, "shop.test", False),
        (2, STARTUP_S, "shop.test", True),
        (1, STARTUP_S, "shop.test", False),
    ],
)
def test_the_issuer_gets_the_others_certificates_before_it_may_order(
    nodes, orders, reachable, uptime_s, name, expected
):
    nodes[1].write(files := certificate(1))
    nodes[0].peers = [*nodes[0].peers[:reachable], CLOSED_PORT]
    assert orders.may_order(name, now=time.monotonic() + uptime_s) is expected
    assert not expected or nodes[0].read() == files


@pytest.mark.parametrize(
    ("name", "status"), [("Shop.TEST", 200), ("unknown.test", 404), ("", 400), ("a%20b", 400)]
)
def test_caddy_gets_a_peer_s_certificate_or_an_error(nodes, orders, serve, tmp_path, name, status):
    nodes[1].write(certificate(1))
    serve(server.for_caddy(tmp_path / "s", orders))
    with socket.socket(socket.AF_UNIX) as client, client.makefile() as response:
        client.connect(str(tmp_path / "s"))
        client.sendall(f"GET /certificate?server_name={name} HTTP/1.0\r\n\r\n".encode())
        text = response.read()
    assert (int(text.split()[1]), "PRIVATE KEY" in text) == (status, status == 200)
