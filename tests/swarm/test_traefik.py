"""The manual's recipe for Traefik, run with a real Traefik that reads the swarm's labels."""

from __future__ import annotations

import base64
import hashlib
import http.client
import os
import re
import subprocess
from urllib.parse import urlsplit

import pytest
from docker.types import EndpointSpec

from funker.images.languages.language_versions import DEFAULT_BASE
from tests.command_line import FUNKER
from tests.conda_forge import conda_program
from tests.ports import free_port
from tests.swarm.conftest import ROOT
from tests.waiting import until

TRAEFIK = "traefik=3.7.1"
BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
SERVE = "python3 -m http.server 8000"
#: Responds with 200 unless the request names a user.
REJECT_IDENTITY = """
from wsgiref.simple_server import make_server
def app(environ, start):
    start("400 Forged" if "HTTP_X_FORWARDED_USER" in environ else "200 OK", [])
    return []
make_server("", 8000, app).serve_forever()
"""
#: The user `ada` with the password `secret`, as `htpasswd` prints it.
USERS = "ada:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()).decode()
LOGIN = {"authorization": "Basic " + base64.b64encode(b"ada:secret").decode()}


def documented_commands():
    """Return the commands of each code block in the manual's section on Traefik."""
    page = (ROOT / "docs/guides/https.md").read_text("utf-8")
    section = page.partition("\n## Traefik\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"```console.*?\n(.*?)```", section, re.DOTALL)
    return [re.split(r"^\$ ", block, flags=re.MULTILINE)[1:] for block in blocks]


def run(*commands):
    script = "".join([f"htpasswd() {{ echo '{USERS}'; }}\n", *commands])
    environ = {**os.environ, "PATH": f"{FUNKER.parent}:{os.environ['PATH']}"}
    subprocess.run(["bash", "-ec", script], env=environ, check=True)


def traefik_labels(name):
    """Return the labels with which an app is behind Traefik, with a login."""
    return {
        "traefik.enable": "true",
        f"traefik.http.routers.{name}.rule": f"Host(`{name}.apps.example.com`)",
        f"traefik.http.routers.{name}.middlewares": name,
        f"traefik.http.middlewares.{name}.basicauth.users": USERS,
        f"traefik.http.services.{name}.loadbalancer.server.port": "8000",
    }


@pytest.fixture
def get(engine, control_plane, names, docker_command, tmp_path):
    """Run Traefik. Yields a function that returns the status and the challenge of a response."""
    program = conda_program("traefik", TRAEFIK, tmp_path)
    socket = os.environ.get("FUNKER_DOCKER_SOCKET", "/var/run/docker.sock")
    address = urlsplit(control_plane).hostname
    port = free_port()
    container = engine.containers.run(
        BASE,
        name=names("traefik"),
        entrypoint=[
            "/traefik",
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
            "--entrypoints.web.address=:80",
            "--providers.swarm.exposedbydefault=false",
            "--providers.swarm.refreshseconds=1",
        ],
        volumes=[f"{program}:/traefik:ro", f"{socket}:/var/run/docker.sock"],
        network="funker",
        ports={80: (address, port)},
        detach=True,
    )

    def get(host, path="/", **headers):
        connection = http.client.HTTPConnection(address, port, timeout=90)
        try:
            connection.request("GET", path, headers={"host": f"{host}.apps.example.com", **headers})
            response = connection.getresponse()
            return response.status, response.headers["www-authenticate"]
        except ConnectionError:  # Traefik is still starting
            return 0, None
        finally:
            connection.close()

    yield get
    print(container.logs().decode())
    container.remove(force=True)
    labels = engine.services.get("funker_gateway").attrs["Spec"]["Labels"]
    removals = [f"--label-rm={name}" for name in labels if name.startswith("traefik.")]
    docker_command("service", "update", "--detach", *removals, "funker_gateway")


@pytest.fixture
def site(tmp_path):
    (tmp_path / "site").mkdir()
    (tmp_path / "site/index.html").write_text("It works")
    return ["--port=8000", f"--command={SERVE}", tmp_path / "site"]


def test_the_documented_traefik_setup_keeps_existing_routes_and_a_migrated_app_s_login(
    engine, funker, names, get, site, docker_command
):
    wildcard, (_, *login) = documented_commands()
    password_challenge = (401, 'Basic realm="traefik"')
    token_challenge = (401, 'Basic realm="funker"')
    blog = engine.services.create(
        BASE,
        ["python3", "-c", REJECT_IDENTITY],
        name=names("blog"),
        labels=traefik_labels("blog"),
        networks=["funker"],
        endpoint_spec=EndpointSpec(mode="dnsrr"),
    )
    wiki = names("wiki")
    funker.ok("deploy", "--min=0", "--idle=2s", "--http-host=wiki.apps.example.com", *site, wiki)
    until(lambda: get("blog", **LOGIN)[0] == 200)

    run(*wildcard)
    until(lambda: get("wiki") == token_challenge)
    assert (get("blog"), get("blog", **LOGIN)[0]) == (password_challenge, 200)

    forged = {"x-forwarded-user": "boss", **LOGIN}
    assert get("blog", **forged)[0] == 400
    label = "--label-add=traefik.http.routers.blog.middlewares=no-identity,blog"
    docker_command("service", "update", "--detach", label, blog.id)
    until(lambda: get("blog", **forged)[0] == 200, "the removal of the header")

    key = names("traefik")
    run(*(line.replace("traefik --call wiki", f"{key} --call {wiki}") for line in login))
    until(lambda: get("wiki") == password_challenge)
    until(lambda: not engine.containers.list(filters={"name": f"{wiki}."}), "the app's sleep")
    for state in ("asleep", "awake"):
        assert get("wiki") == password_challenge, state
        assert get("other", f"/function/{wiki}/") == token_challenge, state
        assert get("wiki", **LOGIN)[0] == 200, state
    funker.ok("keys", "rm", key)


def test_ls_and_inspect_warn_about_traefik_labels_on_a_function(
    control_plane, funker, names, site, docker_command
):
    wiki = names("wiki")
    funker.ok("deploy", "--public", *site, wiki)
    labels = [f"--label-add={name}={value}" for name, value in traefik_labels("wiki").items()]
    docker_command("service", "update", "--detach", "--no-resolve-image", *labels, wiki)
    for command in (("ls",), ("inspect", wiki)):
        output = str(funker.ok(*command))
        assert "so the autoscaler sees no load" in output
        assert "without the middlewares in its Traefik labels: wiki" in output
