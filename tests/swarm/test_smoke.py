"""The main uses on one controller: a web app, a function and a job, from `up` to `down`.

Plain `scripts/test` runs this file, so it starts few containers and no build uses apt.
"""

from __future__ import annotations

import json
import os
import urllib.request
from collections.abc import Iterator
from http.client import HTTPResponse

import pytest
from docker import DockerClient

from funker.images import builder
from funker.images.languages.language_versions import DEFAULT_BASE
from tests.command_line import Funker
from tests.image_names import local_image
from tests.ports import free_port
from tests.swarm.conftest import Names
from tests.waiting import WAIT_TIMEOUT_S, until

pytestmark = [pytest.mark.smoke, pytest.mark.swarm]

#: Responds with its container's name. The response to /hold stays open until the client closes it.
SERVER = """
import os, socket, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{socket.gethostname()}\\n".encode())
        if self.path == "/hold":
            self.rfile.read()

if "BROKEN" in os.environ:
    sys.exit("this version is broken")
ThreadingHTTPServer(("", 3000), Handler).serve_forever()
"""
#: Sends a request to the gateway's proxy port, as a reverse proxy does.
PROXY = """
from urllib.request import Request, urlopen

request = Request("http://funker_gateway:8082/", headers={"Host": "wiki.example.com"})
print(urlopen(request, timeout=90).read().decode())
"""
HANDLER = """
import socket
import funker

def handle(name="World", order=False):
    if not order:
        return f"Hello, {name}!"
    charged_in = funker.step("charge", socket.gethostname)
    approved = funker.wait_for("approved", within="1h")
    return {"charged_in": charged_in, "approved": approved, "ended_in": socket.gethostname()}
"""

Resources = set[tuple[str, str]]


def resources(engine: DockerClient) -> Resources:
    """Return the kind and name of everything on the engine that `rm` and `down` have to remove."""
    api = engine.api
    return {
        *(("service", service["Spec"]["Name"]) for service in api.services()),
        *(("container", container["Names"][0]) for container in api.containers(all=True)),
        *(("secret", secret["Spec"]["Name"]) for secret in api.secrets()),
        *(("network", network["Name"]) for network in api.networks(filters={"scope": "swarm"})),
        *(("volume", volume.name) for volume in engine.volumes.list()),
    }


def replicas(engine: DockerClient, name: str) -> set[str]:
    """Return the host names of a function's running containers."""
    running = engine.api.containers(filters={"label": f"com.docker.swarm.service.name={name}"})
    return {container["Id"][:12] for container in running}


def get(url: str) -> HTTPResponse:
    return urllib.request.urlopen(url, timeout=WAIT_TIMEOUT_S)


def replica_of(response: HTTPResponse) -> str:
    return response.readline().decode().strip()


@pytest.fixture(scope="module")
def funker() -> Funker:
    return Funker(new_interpreter=True)


@pytest.fixture(scope="module")
def before_up(engine: DockerClient) -> Resources:
    """What other files of tests have left on the engine."""
    return resources(engine)


@pytest.fixture(scope="module")
def url(funker: Funker, engine: DockerClient, before_up: Resources) -> Iterator[str]:
    """Start the controller, and yield the URL that `up` prints, without the function's name."""
    up = funker.ok("up", "--reset", "--http", str(free_port()))
    yield up.stdout.partition("functions have URLs: ")[2].partition("/NAME")[0]
    if ("service", "funker_router") in resources(engine):  # the last test has failed or not run
        funker.ok("down", "-y")


@pytest.fixture(scope="module")
def shop(url: str, module_names: Names) -> str:
    return module_names("shop")


@pytest.fixture(scope="module")
def deploy_shop(funker: Funker, engine: DockerClient, shop: str) -> tuple[str, ...]:
    """Deploy an image that knows nothing of Funker, and return the command."""
    base, image = os.environ.get("FUNKER_BASE") or DEFAULT_BASE, local_image(shop)
    command = json.dumps(["python3", "-c", SERVER])
    builder.run(engine, dockerfile=f"FROM {base}\nCMD {command}", tag=image)
    scaling = ("--min", "0", "--idle", "2s", "--max", "2", "--slots", "1", "--timeout", "5m")
    deploy = ("deploy", "--image", image, "--port", "3000", "--public", *scaling)
    assert funker.ok(*deploy).stdout == f"{shop}\n"
    return deploy


@pytest.fixture(scope="module")
def hello(
    funker: Funker, url: str, module_names: Names, tmp_path_factory: pytest.TempPathFactory
) -> str:
    """A function with the default isolation: a new container for each call."""
    name, source = module_names("hello"), tmp_path_factory.mktemp("hello")
    (source / "handler.py").write_text(HANDLER)
    assert funker.ok("deploy", "--public", "--max", "1", source, name).stdout == f"{name}\n"
    return name


@pytest.mark.usefixtures("deploy_shop")
def test_a_web_app_scales_to_zero_wakes_and_scales_up_with_its_open_requests(
    engine: DockerClient, url: str, shop: str
) -> None:
    until(lambda: not replicas(engine, shop), "the app's sleep")

    # Each replica has one slot, so only a second replica can respond to the second request.
    with get(f"{url}/{shop}/hold") as first, get(f"{url}/{shop}/hold") as second:
        responders = {replica_of(first), replica_of(second)}
        assert len(responders) == 2
        assert responders == replicas(engine, shop)


def test_a_broken_version_does_not_replace_a_web_app(
    funker: Funker, engine: DockerClient, url: str, shop: str, deploy_shop: tuple[str, ...]
) -> None:
    with get(f"{url}/{shop}/hold") as held:  # keeps the app awake
        failed = funker(*deploy_shop, "-e", "BROKEN=1")
        assert failed.code == 1, failed
        assert "this version is broken" in failed.stderr
        assert replica_of(held) in replicas(engine, shop)
    assert "BROKEN" not in str(engine.api.inspect_service(shop)["Spec"])
    with get(f"{url}/{shop}/") as response:
        assert response.status == 200


def test_a_function_responds_to_the_command_line_and_at_its_url(
    funker: Funker, url: str, hello: str
) -> None:
    assert funker.ok("call", hello, "name=Ada").stdout == "Hello, Ada!"
    with get(f"{url}/{hello}?name=Alan") as response:
        assert response.read() == b"Hello, Alan!"


def test_a_job_resumes_in_a_new_container_without_repeating_its_step(
    funker: Funker, hello: str
) -> None:
    job = funker.ok("submit", hello, "order=true").stdout.strip()
    until(lambda: "approved" in funker.ok("jobs", "steps", job).stdout, "the wait for approval")

    funker.ok("jobs", "signal", job, "approved", "true")

    result = funker.ok("jobs", "result", job).json
    assert result["approved"] is True
    assert result["charged_in"] != result["ended_in"]


def test_labels_make_an_ordinary_service_sleep_until_a_proxy_sends_a_request(
    engine: DockerClient, url: str, name: str
) -> None:
    check_service_sleeps_and_wakes(engine, name)


def check_service_sleeps_and_wakes(engine: DockerClient, name: str) -> None:
    """Create a service with Funker's labels, wait until it sleeps, and send it a request."""
    # By its ID, or the engine would try to pull it.
    base = engine.images.get(os.environ.get("FUNKER_BASE") or DEFAULT_BASE).id
    labels = {
        "funker.enable": "true",
        "funker.scale.min": "0",
        "funker.scale.idle": "1s",
        "funker.http.host": "wiki.example.com",
        "funker.port": "3000",
    }
    command = ["python3", "-c", SERVER]
    service = engine.services.create(
        base, command, name=name, labels=labels, networks=["funker"], init=True
    )

    def is_asleep() -> bool:
        mode = engine.api.inspect_service(service.id)["Spec"]["Mode"]
        return not mode["Replicated"]["Replicas"] and not replicas(engine, name)

    until(is_asleep, "the service's sleep")
    latest = engine.api.inspect_service(service.id)
    longer = {**labels, "funker.scale.idle": "1m"}  # so that it is still awake after the request
    version = latest["Version"]["Index"]
    engine.api.update_service(service.id, version, labels=longer, fetch_current_spec=True)
    proxy = ["python3", "-c", PROXY]
    response = engine.containers.run(base, proxy, network="funker", remove=True)
    (task,) = service.tasks({"desired-state": "running"})
    assert response.decode().strip() == task["Status"]["ContainerStatus"]["ContainerID"][:12]


@pytest.mark.usefixtures("deploy_shop")
def test_rm_and_down_leave_only_the_volume_of_the_jobs(
    funker: Funker, engine: DockerClient, before_up: Resources, shop: str, hello: str
) -> None:
    """This test is the last one, because it removes what the others share."""
    funker.ok("rm", "-y", shop, hello)
    funker.ok("down", "-y")

    def left() -> Resources:
        return resources(engine) - before_up - {("volume", "funker_jobs")}

    assert {(kind, name) for kind, name in left() if kind != "container"} == set()
    until(lambda: not left(), "the swarm's removal of the stopped containers")
