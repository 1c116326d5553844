"""The manual's configurations for third-party reverse proxies, in front of a real gateway."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, Write, sections
from tests.integration.local.conftest import Machine, TemporaryMachine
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
        yield machine


def caddy(settings: str, port: int, directory: Path) -> list[str]:
    """Return the command for Caddy with these settings, changed to plain HTTP."""
    settings = settings.replace("*.apps", "http://*.apps").replace(".com {", f".com:{port} {{")
    (directory / "Caddyfile").write_text("{\n\tadmin off\n}\n" + settings)
    return ["caddy", "run", "--config", "Caddyfile", "--adapter", "caddyfile"]


def nginx(settings: str, port: int, directory: Path) -> list[str]:
    (directory / "nginx.conf").write_text(NGINX.format(settings.replace("443 ssl", str(port))))
    return ["nginx", "-p", f"{directory}/", "-c", "nginx.conf"]


@pytest.mark.parametrize(("program", "path"), [(caddy, "./Caddyfile"), (nginx, "./funker.conf")])
def test_the_documented_proxy_configuration_forwards_uploads_and_streams(
    machine: Machine, tmp_path: Path, program: Callable[[str, int, Path], list[str]], path: str
) -> None:
    if shutil.which(program.__name__) is None:
        assert os.environ.get("CI", "").lower() != "true", f"{program.__name__} isn't installed"
        pytest.skip(f"{program.__name__} isn't installed")
    steps = [step for section in sections(HTTPS.read_text("utf-8")) for step in section.steps]
    (settings,) = (step.text for step in steps if isinstance(step, Write) and step.path == path)
    settings = settings.replace("127.0.0.1:8080", f"127.0.0.1:{machine.environ['FUNKER_HTTP']}")
    port = free_port()
    url = f"http://shop.apps.example.com:{port}/"

    def curl(*options: str) -> list[str]:
        resolve = f"shop.apps.example.com:{port}:127.0.0.1"
        return ["curl", "-sfN", "-m", "30", "--resolve", resolve, *options]

    def fetch(*options: str) -> str:
        return subprocess.run(curl(*options, url), capture_output=True, text=True).stdout

    tmp_path.chmod(0o755)
    environ = {**os.environ, "XDG_DATA_HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path)}
    proxy = subprocess.Popen(program(settings, port, tmp_path), cwd=tmp_path, env=environ)
    try:
        until(fetch, "a response through the proxy")
        forged = ("-H", "X-Forwarded-Prefix: /evil", "-H", "X-Forwarded-Host: evil.example")
        (tmp_path / "photo").write_bytes(bytes(3 * 2**20))
        response = json.loads(fetch(*forged, "--data-binary", f"@{tmp_path}/photo"))
        assert response["bytes"] == 3 * 2**20
        assert response["x-real-ip"] == "127.0.0.1"
        assert response["x-forwarded-host"] == f"shop.apps.example.com:{port}"
        assert "evil" not in str(response)
        with subprocess.Popen(curl(f"{url}ticks"), stdout=subprocess.PIPE) as client:
            assert client.stdout is not None
            assert client.stdout.readline() == b"tick\n"
            client.kill()
    finally:
        proxy.terminate()
        proxy.wait()
