"""The manual's configurations for third-party reverse proxies, in front of a real gateway."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.conda_forge import conda_program
from tests.docs.pages import ROOT, Write, sections
from tests.integration.gateway.conftest import WEB_SERVER
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.integration.traefik_rig import TRAEFIK
from tests.ports import free_port
from tests.waiting import until

HTTPS = ROOT / "docs" / "guides" / "https.md"
SHOP = """
    import itertools
    import time

    def handle(request):
        if request.path == "/ticks":
            return map(tick, itertools.count())
        return {"bytes": len(request.body), **request.headers}

    def tick(_):
        time.sleep(0.02)
        return "tick\\n"
"""
#: The headers that Funker reads, and those in which oauth2-proxy names a user.
FORGED = {
    "Forwarded": "for=192.0.2.7;host=evil.example;proto=https",
    "X-Real-IP": "192.0.2.7",
    "X-Forwarded-For": "192.0.2.7",
    "X-Forwarded-Host": "evil.example",
    "X-Forwarded-Port": "1",
    "X-Forwarded-Prefix": "/evil",
    "X-Forwarded-Proto": "https",
    "X-Forwarded-User": "evil",
    "X_Forwarded_User": "evil",
    "X-Forwarded-Email": "evil",
    "X-Forwarded-Groups": "evil",
    "X-Forwarded-Preferred-Username": "evil",
    "X-Forwarded-Preferred_Username": "evil",
    "X-Forwarded-Access-Token": "evil",
}
#: The global configuration of nginx: no files outside of this directory.
NGINX = """
daemon off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    {}
}}
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with TemporaryMachine() as machine:
        machine.environ["FUNKER_HTTP"] = str(free_port())
        machine.funker.ok("up", "--backend", "local", env=machine.environ)
        machine.deploy(SHOP, "shop", public=True, http_host="shop.apps.example.com")
        key = machine.funker.ok("keys", "create", "sso", "--call", "wiki", "--json").json
        machine.environ["PROXY_TOKEN"] = key["token"]
        options = ["--public", "--login-proxy=sso", "--allow-ip=127.0.0.1,192.0.2.7"]
        options += [f"--port={free_port()}", "--http-host=wiki.apps.example.com"]
        source = machine.write("", "wiki", server_py=WEB_SERVER)
        machine.funker.ok("deploy", source, f"--command={sys.executable} server.py", *options)
        yield machine


def caddy(settings: str, port: int, directory: Path) -> list[str]:
    """Return the command for Caddy with these settings, changed to plain HTTP."""
    settings = settings.replace("*.apps", "http://*.apps").replace(".com {", f".com:{port} {{")
    (directory / "Caddyfile").write_text("{\n\tadmin off\n}\n" + settings)
    return ["caddy", "run", "--config", "Caddyfile", "--adapter", "caddyfile"]


def nginx(settings: str, port: int, directory: Path) -> list[str]:
    (directory / "nginx.conf").write_text(NGINX.format(settings.replace("443 ssl", str(port))))
    return ["nginx", "-p", f"{directory}/", "-c", "nginx.conf"]


def traefik(gateway: str, port: int, directory: Path) -> list[str]:
    """Return the command for Traefik, with the labels of the wildcard route as a file."""
    http: dict[str, Any] = {}
    label = r"traefik\.http\.(\w+\.(?:funker|no-identity)\.[\w.-]+)=([^\s']*)"
    for name, value in re.findall(label, HTTPS.read_text("utf-8")):
        *parents, key = name.split(".")
        node = http
        for parent in parents:
            node = node.setdefault(parent, {})
        node[key] = value
    http["routers"]["funker"]["service"] = "funker"
    http["services"] = {"funker": {"loadBalancer": {"servers": [{"url": f"http://{gateway}"}]}}}
    (directory / "routes.yaml").write_text(json.dumps({"http": http}))
    return [
        str(conda_program("traefik", TRAEFIK, directory)),
        "--global.checknewversion=false",
        f"--entrypoints.web.address=127.0.0.1:{port}",
        "--providers.file.filename=routes.yaml",
    ]


def command_of(name: str, gateway: str, port: int, directory: Path) -> list[str]:
    if name == "traefik":
        return traefik(gateway, port, directory)
    if shutil.which(name) is None:
        assert os.environ.get("CI", "").lower() != "true", f"{name} isn't installed"
        pytest.skip(f"{name} isn't installed")
    program, path = (caddy, "./Caddyfile") if name == "caddy" else (nginx, "./funker.conf")
    steps = [step for section in sections(HTTPS.read_text("utf-8")) for step in section.steps]
    (settings,) = (step.text for step in steps if isinstance(step, Write) and step.path == path)
    return program(settings.replace("127.0.0.1:8080", gateway), port, directory)


@pytest.fixture(scope="module", params=["caddy", "nginx", "traefik"])
def port(request, machine: Machine, tmp_path_factory) -> Iterator[int]:
    """The port of a running proxy."""
    directory, port = tmp_path_factory.mktemp("proxy"), free_port()
    directory.chmod(0o755)
    command = command_of(
        request.param, f"127.0.0.1:{machine.environ['FUNKER_HTTP']}", port, directory
    )
    environ = {**os.environ, "XDG_DATA_HOME": str(directory), "XDG_CONFIG_HOME": str(directory)}
    with subprocess.Popen(command, cwd=directory, env=environ) as proxy:
        try:
            until(lambda: fetch("shop", port, "--fail"), "a response through the proxy")
            yield port
        finally:
            proxy.terminate()


def curl(name: str, port: int, path: str = "/") -> list[str]:
    """Return the command of a client that forges every forwarded header."""
    host = f"{name}.apps.example.com:{port}"
    headers = [f"-H{header}: {value}" for header, value in FORGED.items()]
    return ["curl", "-sN", "-m30", "--resolve", f"{host}:127.0.0.1", *headers, host + path]


def fetch(name: str, port: int, *options: str) -> str:
    return subprocess.run([*curl(name, port), *options], capture_output=True, text=True).stdout


def test_the_documented_proxy_configuration_forwards_uploads_and_streams(
    port: int, tmp_path: Path
) -> None:
    (tmp_path / "photo").write_bytes(bytes(3 * 2**20))
    response = json.loads(fetch("shop", port, "--data-binary", f"@{tmp_path}/photo"))
    assert response["bytes"] == 3 * 2**20
    assert response["x-real-ip"] == "127.0.0.1"
    assert response["x-forwarded-host"] == f"shop.apps.example.com:{port}"
    assert "evil" not in str(response)
    with subprocess.Popen(curl("shop", port, "/ticks"), stdout=subprocess.PIPE) as client:
        assert client.stdout is not None
        assert client.stdout.readline() == b"tick\n"
        client.kill()


def test_a_client_of_a_documented_proxy_chooses_neither_identity_nor_address(
    machine: Machine, port: int
) -> None:
    as_proxy = f"-HFunker-Authorization: Bearer {machine.environ['PROXY_TOKEN']}"
    received = json.loads(fetch("wiki", port, as_proxy))["headers"]
    assert not re.search(r"evil|192\.0\.2\.7|https", str(received))
    assert f"x-forwarded-port: {port}" in received
    refusal = json.loads(fetch("wiki", port, "--interface", "127.0.0.3"))
    assert refusal["message"] == "wiki doesn't accept requests from 127.0.0.3"
