"""`funker up --traefik` with the real Traefik, on a swarm of one node."""

from __future__ import annotations

import contextlib
import json
import os

import pytest

from funker.backends.swarm.services.network import FUNCTION_NETWORKS
from tests.conda_forge import conda_program
from tests.swarm.adopted_stacks import PROXY_NETWORK, TRAEFIK, Swarm, request, traefik
from tests.waiting import until

PORT = 80
OPTIONS = [
    "--providers.http.endpoint=http://funker_gateway:8082/traefik",
    "--api=true",
    "--entrypoints.traefik.address=:8080",
]
CONFIGURATION = {
    "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
    "entryPoints": {"web": {"address": ":80"}},
    "providers": {"swarm": {}},
}
GET_API = """
import urllib.error, urllib.request
try:
    urllib.request.urlopen("http://127.0.0.1:8080/api/rawdata")
except urllib.error.HTTPError as error:
    print(error.code)
"""


@pytest.fixture(scope="module")
def swarm(shared_lab):
    with (
        shared_lab.swarm(nodes=1) as cluster,
        contextlib.closing(Swarm({**os.environ, **cluster.env})) as swarm,
    ):
        swarm.prepare(PROXY_NETWORK, "docker-socket", "apps")
        yield swarm


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return conda_program("traefik", TRAEFIK, tmp_path_factory.mktemp("bin"))


@contextlib.contextmanager
def running(swarm, stack, service):
    with swarm.stack(stack, traefik=service) as (deployed,):
        until(lambda: serves(swarm) and deployed.tasks, "Traefik")
        yield deployed
    until(lambda: not swarm.containers(deployed.name), "the end of Traefik")


def serves(swarm):
    return request(swarm.traefik, "example.com").status == 404


def container_spec(swarm, name):
    return swarm.api.inspect_service(name)["Spec"]["TaskTemplate"]["ContainerSpec"]


def as_variable(option):
    name, _, value = option.removeprefix("--").partition("=")
    return f"TRAEFIK_{name.upper().replace('.', '_')}={value}"


def test_arguments_are_added_once_and_a_later_up_changes_no_traefik(swarm, program):
    service = traefik(program, PORT) | {"networks": [PROXY_NETWORK, "docker-socket"]}
    with running(swarm, "flags", service) as deployed:
        before = deployed.revision
        assert swarm.funker("up", "--traefik", deployed.name).code == 2
        assert swarm.funker("up", "--traefik", deployed.name, "--dry-run").code == 3
        assert (deployed.revision, swarm.services_of("funker")) == (before, [])

        swarm.funker.ok("up", "--traefik", deployed.name, "-y", timeout=300)
        (task,) = deployed.tasks.values()
        assert task["Spec"]["ContainerSpec"]["Args"] == OPTIONS
        assert serves(swarm)
        assert request(swarm.traefik, "example.com", "/api/rawdata").status == 404
        assert swarm.container(task["ID"]).exec_run(["python3", "-c", GET_API]).output == b"404\n"
        assert (
            f"FUNKER_TRAEFIK={deployed.name}" in container_spec(swarm, "funker_reconciler")["Env"]
        )
        gateway = swarm.api.inspect_service("funker_gateway")["Spec"]["TaskTemplate"]
        networks = {
            swarm.api.inspect_network(each["Target"])["Name"] for each in gateway["Networks"]
        }
        assert networks == {*FUNCTION_NETWORKS, PROXY_NETWORK}
        assert "nothing was changed" in swarm.funker.ok("up", "--traefik", deployed.name).stdout

        swarm.deploy("flags", {"traefik": service})
        assert f"--traefik {deployed.name}" in swarm.funker.ok("up", "-y").stderr
        assert "Args" not in container_spec(swarm, deployed.name)


def test_a_traefik_with_variables_and_two_networks_can_reach_its_endpoint(swarm, program):
    service = traefik(program, PORT) | {"networks": ["apps", PROXY_NETWORK]}
    variables = [*map(as_variable, service["entrypoint"][1:])]
    service |= {"entrypoint": ["/traefik"], "environment": variables}
    with running(swarm, "variables", service) as deployed:
        swarm.funker.ok("up", "--traefik", deployed.name, "-y", timeout=300)
        (task,) = deployed.tasks.values()
        host = f"funker_gateway.{PROXY_NETWORK}"
        added = (as_variable(option).replace("funker_gateway", host) for option in OPTIONS)
        assert {*task["Spec"]["ContainerSpec"]["Env"]} == {*variables, *added}
        connect = f"import socket; socket.create_connection(('{host}', 8082), timeout=10)"
        assert swarm.container(task["ID"]).exec_run(["python3", "-c", connect]) == (0, b"")
        assert serves(swarm)
        assert swarm.container(task["ID"]).exec_run(["python3", "-c", GET_API]).output == b"404\n"


def test_a_traefik_with_a_file_only_gets_instructions(swarm, program, tmp_path):
    file = tmp_path / "traefik.yml"
    file.write_text(json.dumps(CONFIGURATION))
    service = traefik(program, PORT) | {"entrypoint": ["/traefik"]}
    service["volumes"].append(f"{file}:/etc/traefik/traefik.yml:ro")
    with running(swarm, "file", service) as deployed:
        before = deployed.revision
        done = swarm.funker.ok("up", "--traefik", deployed.name, "-y", timeout=300)
        assert "endpoint: http://funker_gateway:8082/traefik" in done.stderr
        assert deployed.revision == before


def test_a_file_in_a_mounted_directory_counts_despite_arguments(swarm, program, tmp_path):
    service = traefik(program, PORT)
    service["volumes"].append(f"{tmp_path}:/etc/traefik:ro")
    with running(swarm, "directory", service) as deployed:
        assert "--api=true" in swarm.funker("up", "--traefik", deployed.name, "--dry-run").stdout
        (tmp_path / "traefik.yml").write_text(json.dumps(CONFIGURATION))
        planned = swarm.funker("up", "--traefik", deployed.name, "--dry-run")
        assert "--api=true" not in planned.stdout
        assert "endpoint: http://funker_gateway:8082/traefik" in planned.stderr


def test_a_router_to_the_api_in_a_file_keeps_the_api_off(swarm, program, tmp_path):
    router = {"rule": "PathPrefix(`/api`)", "service": "api@internal"}
    (tmp_path / "api.yaml").write_text(json.dumps({"http": {"routers": {"api": router}}}))
    service = traefik(program, PORT, "--providers.file.directory=/routes")
    service["volumes"].append(f"{tmp_path}:/routes:ro")
    with running(swarm, "routes", service) as deployed:
        planned = swarm.funker("up", "--traefik", deployed.name, "--dry-run")
        assert "a router of its file provider" in " ".join(planned.stderr.split())
        (tmp_path / "api.yaml").write_text("{}")
        planned = swarm.funker("up", "--traefik", deployed.name, "--dry-run")
        assert "--api=true" in planned.stdout


def test_a_traefik_that_fails_with_the_options_is_restored(swarm, program):
    """Another program in its container has the API's port."""
    service = traefik(program, PORT)
    script = 'python3 -m http.server -d /tmp -b 127.0.0.1 8080 & sleep 2; exec "$$@"'
    service["entrypoint"] = ["sh", "-c", script, "sh", *service["entrypoint"]]
    service["init"] = True
    with running(swarm, "fails", service) as deployed:
        before = container_spec(swarm, deployed.name)
        failed = swarm.funker("up", "--traefik", deployed.name, "-y", timeout=300)
        assert failed.code == 1, failed
        assert "previous options are restored, and it runs" in " ".join(failed.stderr.split())
        assert container_spec(swarm, deployed.name) == before
        assert serves(swarm)
