"""Parsing recorded responses of an engine with containerd's image store (Docker 28.5.2)."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

import pytest

from funker.backends.errors import ImageMissing
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.images import function_images
from funker.backends.swarm.services import logs
from funker.images.base_images import identity_of, pull_newer
from funker.images.builder import Image, base_image
from funker.images.dockerfiles.stages import BaseImage
from funker.images.errors import BaseImageError
from funker.images.registry import PullError, push

DIGEST = "sha256:d1990f569f6ebbc4c0872035a0ea22e1b9cf6345e7e7781f547eb3d6806e408b"
REGISTRY = "10.77.1.254:5000"
PUSHED = f"{REGISTRY}/x@{DIGEST}"
IMAGE = {
    "Id": DIGEST,
    "RepoTags": [f"{REGISTRY}/x:1", "theirs/x:1"],
    "RepoDigests": [PUSHED, f"theirs/x@{DIGEST}"],
    "Os": "linux",
    "Architecture": "amd64",
    "Config": {"Cmd": ["python3"], "Entrypoint": None},
}
LISTED = {"Id": DIGEST, "RepoTags": IMAGE["RepoTags"], "Labels": None, "Created": 1797766476}
PUSH = [
    {"status": f"The push refers to repository [{REGISTRY}/x]"},
    {"status": "Pushed", "progressDetail": {}, "id": "da182e867b03"},
    {"status": f"d1990f569f6e: digest: {DIGEST} size: 744"},
]
UNKNOWN = {"message": "manifest unknown: manifest unknown"}
NO_IMAGE = {"message": "No such image"}
NODE = "58hav3hrsdci9afu1shgrmivq"
TASK = "u7mzgqgyyrlam5t81g3ybezrx"
LINE = (
    f"2026-12-20T11:34:58.125773383Z com.docker.swarm.node.id={NODE},"
    f"com.docker.swarm.service.id=7s9brbncrtg2sqqtv0ug533zp,com.docker.swarm.task.id={TASK} hello\n"
)
LOG_WARNING = (
    "Error grabbing logs: rpc error: code = Unknown desc = warning: incomplete log stream. some "
    "logs could not be retrieved for the following reasons: node ujlb1i8h01ceh63wn9d0ih33x is not "
    "available"
)

Recorded = Callable[[dict[str, Any]], Engine]


@pytest.fixture
def requested() -> list[str]:
    """The paths of the requests to the engine."""
    return []


@pytest.fixture
def recorded(requested: list[str]) -> Iterator[Recorded]:
    """An engine that gives these responses by path, and 404 to all else."""
    responses: dict[str, Any] = {"/version": {"ApiVersion": "1.51"}}

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("content-length") or 0))
            path = self.path.partition("?")[0].removeprefix("/v1.51").replace("%40", "@")
            requested.append(path)
            missing = NO_IMAGE if path.startswith("/images/") else UNKNOWN
            response = responses.get(path, missing)
            body = response if isinstance(response, bytes) else json.dumps(response).encode()
            self.send_response(404 if response is missing else 200)
            self.send_header("transfer-encoding", "chunked")  # as streams are
            self.end_headers()
            if body:
                self.wfile.write(b"%x\r\n%s\r\n" % (len(body), body))
            self.wfile.write(b"0\r\n\r\n")

        def do_POST(self) -> None:
            self.do_GET()

        def log_message(self, *_: object) -> None:
            """Suppress the access log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=[0.01]).start()
        engine = Engine(Endpoint(f"tcp://127.0.0.1:{server.server_port}"))

        def with_responses(more: dict[str, Any]) -> Engine:
            responses.update(more)
            return engine

        yield with_responses
        engine.close()
        server.shutdown()


def test_the_digest_of_a_push_is_read_from_the_engine_s_message(recorded: Recorded) -> None:
    messages = "\r\n".join(map(json.dumps, PUSH)).encode()
    engine = recorded(
        {f"/images/{DIGEST}/tag": b"", f"/images/{REGISTRY}/x/push": messages},
    )
    image = Image(DIGEST, "funker/x:1", "x", "linux/amd64")
    assert push(image, REGISTRY, docker=engine.client) == PUSHED


@pytest.mark.parametrize(
    ("reference", "in_registry", "deployed"),
    [
        (f"{REGISTRY}/x:1", True, PUSHED),
        (f"{REGISTRY}/x:1", False, DIGEST),
        ("theirs/x", False, DIGEST),
    ],
)
def test_only_a_pushed_image_is_deployed_for_all_nodes(
    recorded: Recorded, reference: str, in_registry: bool, deployed: str
) -> None:
    engine = recorded({"/images/json": [LISTED], f"/images/{DIGEST}/json": IMAGE})
    if in_registry:
        recorded({f"/distribution/{PUSHED}/json": {"Descriptor": {"digest": DIGEST}}})
    prepared = function_images.prepare_existing(
        engine, reference, "x", port=None, base=None, registry=None
    )
    assert prepared.image == deployed


def test_docker_29_deploys_an_image_from_a_registry_with_a_port_for_all_nodes(recorded):
    """`Identity` is added to the recorded response, in the form that Docker 29.7.2 gives it."""
    name = f"{REGISTRY}/x:1"
    image = IMAGE | {"Identity": {"Pull": [{"Repository": "10.77.1.254/x"}]}}
    engine = recorded({"/images/json": [LISTED], f"/images/{DIGEST}/json": image})
    recorded({f"/images/{name}/json": image})
    prepared = function_images.prepare_existing(
        engine, name, "x", port=None, base=None, registry=None
    )
    assert prepared.image == function_images.reference_for_nodes(engine, name, []) == PUSHED


def registry_requests(requested):
    return [path for path in requested if path.startswith(("/distribution/", "/images/create"))]


@pytest.mark.parametrize(
    ("fields", "in_registry", "is_pulled"),
    [
        ({}, False, False),
        ({}, True, True),
        ({"Id": "sha256:classic"}, False, False),
        ({"Id": "sha256:classic"}, True, True),
    ],
)
def test_pull_replaces_only_an_image_whose_digest_the_registry_has(
    recorded, requested, fields, in_registry, is_pulled
):
    found = {"Descriptor": {"digest": DIGEST}}
    engine = recorded({"/images/theirs/x:1/json": IMAGE | fields, "/images/create": b""})
    recorded({"/distribution/theirs/x:1/json": found})
    if in_registry:
        recorded({f"/distribution/theirs/x@{DIGEST}/json": found})
    with contextlib.nullcontext() if is_pulled else pytest.raises(PullError, match="lacks"):
        pull_newer([BaseImage("theirs/x:1")], docker=engine.client)
    assert ("/images/create" in requested) is is_pulled


@pytest.mark.parametrize(
    "fields",
    [
        {"Identity": {"Build": [{"Ref": "k3v0"}]}},
        {"RepoTags": ["theirs/x:1", "funker/x:0123456789ab"]},
        {"RepoDigests": []},
    ],
)
def test_no_registry_is_asked_about_an_image_that_was_built_here(recorded, requested, fields):
    image = IMAGE | fields
    engine = recorded({"/images/json": [LISTED], f"/images/{DIGEST}/json": image})
    recorded({"/images/theirs/x:1/json": image})

    prepared = function_images.prepare_existing(
        engine, "theirs/x:1", "x", port=None, base=None, registry=None
    )
    assert prepared.image == function_images.reference_for_nodes(engine, "theirs/x:1", []) == DIGEST
    assert identity_of(BaseImage("theirs/x:1", "linux/arm64"), docker=engine.client) == DIGEST
    pull_newer([BaseImage("theirs/x:1")], docker=engine.client)
    assert registry_requests(requested) == []


@pytest.mark.parametrize("name", [DIGEST, "funker/add", "funker-controller:1", "funker-python"])
def test_a_missing_image_with_a_local_name_is_not_pulled(recorded, requested, name):
    engine = recorded({"/images/json": []})
    with pytest.raises(ImageMissing, match=f"no image {name} in the engine"):
        function_images.prepare_existing(engine, name, "x", port=None, base=None, registry=None)
    with pytest.raises(BaseImageError, match="is not in the engine"):
        base_image(engine.client, name)
    assert identity_of(BaseImage(name), docker=engine.client) == ""
    assert registry_requests(requested) == []


def test_the_engine_s_warnings_follow_the_log_lines(recorded: Recorded) -> None:
    frames = [(1, LINE), (3, f"{LOG_WARNING}\n")]
    stream = b"".join(
        bytes([kind, 0, 0, 0]) + len(text).to_bytes(4, "big") + text.encode()
        for kind, text in frames
    )
    engine = recorded(
        {
            "/services/s1/logs": stream,
            "/nodes": [],
            f"/tasks/{TASK}": {"Slot": 1},
            f"/nodes/{NODE}": {"Description": {"Hostname": "node1"}},
        }
    )
    service = {"ID": "s1", "Spec": {"Name": "add"}}
    lines = list(logs.read(engine, service, follow=False, tail=None, since=None))
    assert [(line.replica, line.node, line.stream, line.text) for line in lines] == [
        ("add.1", "node1", "stdout", "hello"),
        ("", "", "stderr", LOG_WARNING),
    ]
    assert logs.tail(engine, service, 9) == "hello"
