"""`funker up --https` on the local backend: Caddy in front of the gateway."""

from __future__ import annotations

import json
import os
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.browser import launch_chromium
from tests.certificates import make_certificate
from tests.integration.local.conftest import Machine, TemporaryMachine, kill
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

#: Responds with the request's headers, or with a stream that never ends.
SHOP = """
    import itertools
    import time

    def handle(request, stream=False):
        return map(tick, itertools.count()) if stream else dict(request.headers)

    def tick(_):
        time.sleep(0.02)
        return "tick\\n"
"""
PAGE = """
    import funker

    def handle():
        page = "<!doctype html><title>shop</title><script>document.cookie = 'a=b; Secure'</script>"
        return funker.Response(page, headers={"Content-Type": "text/html"})
"""

#: A web server that switches to another protocol, and returns what the client sends in capitals.
ECHO = """
    import os
    import socketserver

    class Echo(socketserver.StreamRequestHandler):
        def handle(self):
            head = b"".join(iter(self.rfile.readline, b"\\r\\n"))
            if b"websocket" not in head.lower():
                self.wfile.write(b"HTTP/1.1 204 Fine\\r\\nconnection: close\\r\\n\\r\\n")
                return
            switch = b"connection: upgrade\\r\\nupgrade: websocket\\r\\n\\r\\n"
            self.wfile.write(b"HTTP/1.1 101 Go\\r\\n" + switch)
            for line in self.rfile:
                self.wfile.write(line.upper())

    address = "127.0.0.1", int(os.environ["PORT"])
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(address, Echo).serve_forever()
"""


class Https:
    """A controller with HTTPS, and requests to it."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.http, self.port, self.redirect = free_port(), free_port(), free_port()
        self.ports = {
            "FUNKER_HTTPS_PORT": str(self.port),
            "FUNKER_REDIRECT_PORT": str(self.redirect),
        }

    def up(self, *words: str, **variables: str) -> list[str]:
        ports = {**self.ports, **variables}
        done = self.machine.funker.ok(
            "up", "--json", *words, env={"FUNKER_BACKEND": "local", **ports}
        )
        changes: list[str] = done.json["changes"]
        return changes

    @property
    def root(self) -> Path:
        """The certificate of Caddy's own authority."""
        return self.machine.root / "caddy/caddy/pki/authorities/local/root.crt"

    def get(self, host: str, path: str = "/", *options: str) -> subprocess.CompletedProcess[str]:
        url = f"https://{host}:{self.port}{path}"
        curl = ["curl", "-sS", "--max-time", "30", "--cacert", str(self.root), *options, url]
        return subprocess.run(curl, capture_output=True, text=True, check=False)

    def outcomes(self) -> list[str]:
        """Return how the calls of `shop` ended."""
        calls = self.machine.funker.ok("calls", "shop", "--json", env={"FUNKER_BACKEND": "local"})
        return [call["outcome"] for call in calls.json]

    def until_served(self, host: str) -> None:
        """Wait until the gateway knows a new host name."""
        until(lambda: self.get(host, "/", "-f").returncode == 0, f"https://{host}")


@pytest.fixture(scope="module")
def https() -> Iterator[Https]:
    if shutil.which("caddy") is None:
        assert os.environ.get("CI", "").lower() != "true", "Caddy isn't installed"
        pytest.skip("Caddy isn't installed: apt-get install caddy")
    with TemporaryMachine() as machine:
        https = Https(machine)
        changes = https.up("--https", "--http", str(https.http))
        assert changes[-1] == f"functions have HTTPS: https://localhost:{https.port}/function/NAME"
        machine.deploy(SHOP, "shop", public=True, http_host="shop.localhost")
        https.until_served("shop.localhost")
        yield https


def test_a_function_with_a_host_name_has_a_certificate(https: Https) -> None:
    headers = json.loads(https.get("shop.localhost").stdout)
    assert headers["x-real-ip"] == "127.0.0.1"
    assert headers["x-forwarded-proto"] == "https"
    assert headers["x-forwarded-for"] == "127.0.0.1"
    assert headers["x-forwarded-host"] == f"shop.localhost:{https.port}"
    assert "funker-proxy" not in headers
    assert json.loads(https.get("localhost", "/function/shop").stdout)


def test_other_names_get_no_certificate(https: Https) -> None:
    refused = https.get("other.localhost")
    assert (refused.returncode, refused.stdout) == (35, ""), "the TLS handshake fails"


@pytest.mark.parametrize(
    ("sent", "received"),
    [
        ('"v1-gzip"', '"v1"'),
        ('"v1-zstd", "v2-gzip"', '"v1", "v2"'),
        ('"v1-gzip-2"', '"v1-gzip-2"'),
        ("*", "*"),
    ],
)
def test_if_match_loses_the_suffix_that_compression_adds_to_an_etag(https, sent, received):
    headers = json.loads(https.get("shop.localhost", "/", "-H", f"If-Match: {sent}").stdout)
    assert headers["if-match"] == received


def test_http_redirects_to_https(https: Https) -> None:
    url = f"http://shop.localhost:{https.redirect}/a?b=c"
    curl = ["curl", "-s", "-w", "%{http_code} %{redirect_url}", url]
    response = subprocess.run(curl, capture_output=True, text=True, check=True).stdout
    assert response == f"308 https://shop.localhost:{https.port}/a?b=c"


@pytest.mark.parametrize("protocol", ["--http1.1", "--http2"])
def test_streams_pass_at_once_and_end_when_the_client_disconnects(
    https: Https, protocol: str
) -> None:
    url = f"https://shop.localhost:{https.port}/?stream=1"
    before = https.outcomes().count("cancelled")
    curl = ["curl", "-sN", protocol, "--cacert", str(https.root), url]
    with subprocess.Popen(curl, stdout=subprocess.PIPE) as client:
        assert client.stdout is not None
        assert client.stdout.readline() == b"tick\n"
        client.kill()
    until(lambda: https.outcomes().count("cancelled") > before, "the end of the function's call")


def test_websockets_pass(https: Https) -> None:
    (https.machine.write(ECHO, "echo") / "handler.py").rename(https.machine.sources / "echo/app.py")
    words = ("--public", "--port", "8099", "--command", "python3 app.py")
    https.machine.funker.ok(
        "deploy", *words, https.machine.sources / "echo", env={"FUNKER_BACKEND": "local"}
    )
    https.until_served("echo.localhost")
    until(lambda: speaks_websocket(https), "a connection to the server")


def speaks_websocket(https: Https) -> bool:
    """Whether the gateway knows already that the function is a server, and lets bytes pass."""
    trust = ssl.create_default_context(cafile=str(https.root))
    request = (
        "GET / HTTP/1.1\r\nhost: echo.localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
        "sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    )
    with (
        socket.create_connection(("127.0.0.1", https.port), timeout=WAIT_TIMEOUT_S) as plain,
        trust.wrap_socket(plain, server_hostname="echo.localhost") as client,
        client.makefile("rb") as response,
    ):
        client.sendall(request.encode())
        if not response.readline().startswith(b"HTTP/1.1 101"):
            return False
        assert b"\r\n" in iter(response.readline, b"")
        for word in (b"one", b"two"):
            client.sendall(word + b"\n")
            assert response.readline() == word.upper() + b"\n"
        return True


def test_https_stays_until_it_is_turned_off(https: Https) -> None:
    assert https.up() == []
    kill(https.machine.status()["children"]["caddy"])
    https.until_served("shop.localhost")
    assert https.machine.funker.ok("up", "--no-https", env={"FUNKER_BACKEND": "local"})
    assert https.get("shop.localhost").returncode == 7, "nobody listens"
    assert https.up("--email", "ada@shop.example")[-1].startswith("functions have HTTPS")
    https.until_served("shop.localhost")


def test_up_refuses_an_email_address_that_gets_no_certificate(https: Https) -> None:
    variables = {"FUNKER_BACKEND": "local", **https.ports}
    done = https.machine.funker("up", "--email", "ada@example.com", env=variables)
    assert done.code == 2
    assert "Let's Encrypt refuses ada@example.com" in done.stderr


def test_a_taken_port_is_named_with_a_remedy(https: Https) -> None:
    with socket.create_server(("", free_port())) as taken:
        port = str(taken.getsockname()[1])
        variables = {"FUNKER_BACKEND": "local", **https.ports, "FUNKER_HTTPS_PORT": port}
        refused = https.machine.funker("up", env=variables)
    assert refused.code == 125
    assert f"functions have no HTTPS: the port {port}: Address already in use" in refused.stderr
    assert "FUNKER_HTTPS_PORT=8443" in refused.stderr
    https.up()
    https.until_served("shop.localhost")


def test_a_wrong_port_is_an_error_before_the_start(machine: Machine) -> None:
    variables = {"FUNKER_BACKEND": "local", "FUNKER_HTTPS_PORT": "localhost:8443"}
    refused = machine.funker("up", "--https", env=variables)
    assert refused.code == 2
    assert 'FUNKER_HTTPS_PORT: "localhost:8443" isn\'t a port' in refused.stderr
    assert not machine.processes()


def test_without_caddy_the_error_says_how_to_install_it(machine: Machine, tmp_path: Path) -> None:
    variables = {"FUNKER_BACKEND": "local", "PATH": str(tmp_path)}
    refused = machine.funker("up", "--https", env=variables)
    assert refused.code == 125
    assert "apt install caddy" in refused.stderr
    assert not machine.processes()


def test_a_browser_that_trusts_caddy_s_authority_opens_a_function(
    https: Https, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    https.machine.deploy(PAGE, "page", public=True, http_host="page.localhost")
    https.until_served("page.localhost")
    store = tmp_path / ".pki/nssdb"
    store.mkdir(parents=True)
    certutil = ["certutil", "-d", f"sql:{store}"]
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    subprocess.run([*certutil, "-A", "-t", "C,,", "-n", "caddy", "-i", str(https.root)], check=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    with launch_chromium() as browser:
        page = browser.new_page()
        page.goto(f"https://page.localhost:{https.port}/")
        assert page.title() == "shop"
        assert page.evaluate("[isSecureContext, document.cookie]") == [True, "a=b"]


def test_text_is_compressed_unless_that_is_turned_off(https: Https) -> None:
    def encoding() -> str:
        padding = ("-H", f"Padding: {'a' * 2000}")
        options = ("--compressed", *padding, "-o", "/dev/null", "-w", "%header{content-encoding}")
        return https.get("shop.localhost", "/", "-f", *options).stdout

    https.up("--https", "--http", str(https.http))
    https.until_served("shop.localhost")
    assert encoding() in ("gzip", "zstd")
    https.up("--no-compression")
    https.until_served("shop.localhost")
    assert encoding() == ""
    https.up("--compression")


def test_an_own_wildcard_certificate_is_served_until_it_is_removed(
    https: Https, tmp_path: Path
) -> None:
    cert, key = make_certificate(tmp_path, "*.own.test")

    def is_served() -> bool:
        resolve = ("--resolve", f"shop.own.test:{https.port}:127.0.0.1")
        return (
            https.get("shop.own.test", "/", "-f", *resolve, "--cacert", str(cert)).returncode == 0
        )

    # With a CA that can't be reached, no request leaves this machine.
    acme = ("--acme", f"https://127.0.0.1:{free_port()}/")
    https.up("--tls-cert", str(cert), "--tls-key", str(key), *acme)
    https.machine.deploy(SHOP, "own", public=True, http_host="shop.own.test")
    until(is_served)
    https.until_served("shop.localhost")
    assert https.up() == []
    https.up("--tls-cert", "off")
    assert not [*https.machine.state.certificates.iterdir()]


def test_a_deploy_warns_if_its_host_name_gets_no_certificate(https: Https) -> None:
    def deploy(host: str) -> str:
        words = ("deploy", source, "--http-host", host)
        return https.machine.funker.ok(*words, env={"FUNKER_BACKEND": "local"}).stderr

    source = https.machine.write(SHOP, "new")
    https.up("--acme", f"https://127.0.0.1:{free_port()}/")
    assert "warning" not in deploy("new.localhost")
    url = f"https://new.test:{https.port}"
    assert f"{url} doesn't work yet: Caddy has no certificate for this name" in deploy("new.test")
