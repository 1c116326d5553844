"""`funker up --https` on a swarm, with an ACME server of the tests' own."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from docker import DockerClient

from funker.images.languages.language_versions import DEFAULT_BASE
from tests.certificates import make_certificate
from tests.image_names import local_image
from tests.journeys import checklist
from tests.swarm.conftest import Names, task_of
from tests.swarm.test_control_plane import UNCHANGED, describe_ended_tasks, stack_deploy, tasks
from tests.waiting import until

if TYPE_CHECKING:
    from tests.command_line import Funker

#: Seconds until a test fails.
STEP_TIMEOUT_S = 60
BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
DIRECTORY = "https://acme/acme/local/directory"
#: The image is for Caddy, for the ACME server and for clients, who all trust the same authority.
DOCKERFILE = f"""
FROM {BASE}
USER root
RUN apt-get update && apt-get install -y --no-install-recommends caddy curl openssl
RUN mkdir -p /usr/local/share/ca-certificates
RUN openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=tests \
        -keyout /ca.key -out /usr/local/share/ca-certificates/ca.crt \
    && update-ca-certificates
COPY acme.caddyfile /
"""
ACME = """
{
	admin off
	skip_install_trust
	pki {
		ca local {
			root {
				cert /usr/local/share/ca-certificates/ca.crt
				key /ca.key
			}
		}
	}
}
acme {
	tls internal
	acme_server
}
"""


@pytest.fixture(scope="module")
def caddy(
    engine: DockerClient, module_names: Names, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    """The name of an image with Caddy."""
    directory = tmp_path_factory.mktemp("caddy")
    (directory / "Dockerfile").write_text(DOCKERFILE)
    (directory / "acme.caddyfile").write_text(ACME)
    tag = local_image(module_names("caddy"))
    engine.images.build(path=str(directory), tag=tag, rm=True, forcerm=True)
    yield tag
    # The swarm removes a container after its service, and until then the image can't be removed.
    # The final cleanup only waits for containers with a test's name, not for the controller's.
    of_tasks = {"ancestor": tag, "label": "com.docker.swarm.task"}
    until(
        lambda: not engine.api.containers(all=True, filters=of_tasks),
        "the removal of the controller's containers",
    )


@pytest.fixture(autouse=True)
def _nothing_up(funker: Funker) -> Iterator[None]:
    """Start and end without a controller."""
    funker.ok("down", "-y")
    yield
    funker.ok("down", "-y")


def test_functions_and_the_dashboard_get_certificates_from_the_configured_acme_server(
    engine: DockerClient, funker: Funker, caddy: str, names: Names, tmp_path: Path
) -> None:
    image = {"FUNKER_CADDY_IMAGE": caddy}
    values = {"ops@example.com": "ada@shop.example", "funker.example.com": "funker.example"}
    _, words = checklist.command(checklist.section("One node", values))
    # The swarm remembers options of other modules. `stack_deploy` below would undo them, and so
    # restart the gateway for `--http`, or the reconciler for `--remote-deploy`.
    changes = funker.ok(*words, "--acme", DIRECTORY, "--reset", env=image).stdout
    assert "created the secret funker-caddy-key\n" in changes
    assert "created the service funker_caddy\n" in changes
    message, _, address = changes.splitlines()[-1].rpartition(" ")
    assert message == "functions with a host name have HTTPS, if the name leads to"

    name = names("shop")
    (tmp_path / name).mkdir()
    (tmp_path / name / "handler.py").write_text("def handle(request): return dict(request.headers)")
    hosts = dict.fromkeys(("shop.example", "funker.example"), address)
    container_options = {"extra_hosts": hosts, "init": True}
    serve = ["caddy", "run", "--adapter", "caddyfile", "--config", "/acme.caddyfile"]
    server = engine.containers.create(caddy, serve, name=names("acme"), **container_options)
    engine.networks.get("funker").connect(server, aliases=["acme"])
    server.start()
    funker.ok("deploy", tmp_path / name, "--public", "--http-host", "shop.example")
    sleep = ["sleep", "infinity"]
    client = engine.containers.run(
        caddy, sleep, name=names("client"), detach=True, **container_options
    )

    def get(url: str, *options: str) -> tuple[int, str]:
        """Return the exit code and the output of curl."""
        done = client.exec_run(["curl", "-sS", "-m", "30", *options, url])
        return done.exit_code, done.output.decode()

    deadline = time.monotonic() + STEP_TIMEOUT_S
    while (response := get("https://shop.example", "-f"))[0]:
        assert time.monotonic() < deadline, f"{response}{server.logs().decode()}"
        time.sleep(0.2)
    headers = json.loads(response[1])
    assert headers["x-forwarded-proto"] == "https"
    assert "funker-proxy" not in headers
    dashboard_url = funker.ok("open", "--no-browser").stdout
    assert dashboard_url.startswith("https://funker.example/#/sign-in/")
    code, text = get(dashboard_url.strip(), "-f")
    assert (code, "<title>Funker</title>" in text) == (0, True)
    (*_, key) = funker.ok("keys", "ls", "-o", "name").stdout.split()
    funker.ok("keys", "rm", key)  # `down` would keep the controller's keys for it
    redirect = get("http://shop.example/a", "-w", "%{redirect_url}")
    assert redirect == (0, "https://shop.example/a")

    before = tasks(engine), task_of(engine, "funker_caddy").container.id
    assert funker.ok("up").stdout == UNCHANGED
    variables = {"FUNKER_ACME": DIRECTORY, "FUNKER_EMAIL": "ada@shop.example"}
    variables["FUNKER_PAGE_HOST"] = "funker.example"
    variables["FUNKER_CADDY_IMAGE"] = engine.images.get(caddy).id
    stack_deploy(engine, "compose.yaml", "compose.https.yaml", **variables)
    assert funker.ok("up").stdout == UNCHANGED
    assert (tasks(engine), task_of(engine, "funker_caddy").container.id) == before, (
        describe_ended_tasks(engine)
    )
    assert "caddy" in funker.ok("nodes", "--json").json[0]["controller"]

    assert "removed the service funker_caddy\n" in funker.ok("up", "--no-https").stdout
    assert get("https://shop.example")[0] == 7, "nobody listens"
    server.kill()
    assert "created the service funker_caddy\n" in funker.ok("up", "--https").stdout
    assert get("https://shop.example", "-f")[0] == 0, "the certificate is in Caddy's volume"


def test_a_custom_wildcard_certificate_is_served_and_replaced_and_text_is_compressed(
    engine: DockerClient, funker: Funker, caddy: str, names: Names, tmp_path: Path
) -> None:
    def install(directory: str) -> tuple[str, str]:
        """Install a new certificate, and return its text and the output of `funker up`."""
        cert, key = make_certificate(tmp_path / directory, "*.own.example")
        words = ("--https", "--acme", DIRECTORY, "--tls-cert", cert, "--tls-key", key)
        return cert.read_text(), funker.ok("up", *words, env={"FUNKER_CADDY_IMAGE": caddy}).stdout

    def get(trusted: str) -> str:
        """Return the response's headers, or "" unless the certificate is the trusted one."""
        curl = "curl -sf -m 30 --compressed --cacert /ca -o /dev/null -D - https://shop.own.example"
        done = client.exec_run(["sh", "-c", f'echo "$0" > /ca && {curl}', trusted])
        return "" if done.exit_code else done.output.decode()

    first, changes = install("first")
    hosts = {"shop.own.example": changes.split()[-1]}
    name = names("own")
    (tmp_path / name).mkdir()
    (tmp_path / name / "handler.py").write_text("def handle(): return 'a' * 2000")
    funker.ok("deploy", tmp_path / name, "--public", "--http-host", "shop.own.example")
    client = engine.containers.run(
        caddy, ["sleep", "inf"], name=names("client"), detach=True, init=True, extra_hosts=hosts
    )
    assert "content-encoding: " in until(lambda: get(first))
    assert funker.ok("up").stdout == UNCHANGED
    second, _ = install("second")
    until(lambda: get(second))
    funker.ok("up", "--tls-cert", "off")
    assert not engine.secrets.list(filters={"label": "funker.certificate"})


def test_a_taken_port_is_an_error_before_anything_is_created(
    engine: DockerClient, funker: Funker, caddy: str, names: Names
) -> None:
    other = engine.containers.run(
        BASE, ["sleep", "60"], name=names("other"), detach=True, ports={"80/tcp": 443}
    )
    try:
        failed = funker("up", "--https", env={"FUNKER_CADDY_IMAGE": caddy})
    finally:
        other.remove(force=True)
    assert failed.code == 125
    assert "the port 80 or 443 is taken on " in failed.stderr
    assert "FUNKER_HTTPS_PORT=8443" in failed.stderr
    assert not engine.services.list(filters={"name": "funker_"})
