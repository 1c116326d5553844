"""OpenFaaS's REST API, with the requests of `faas-cli` in the same order."""

from __future__ import annotations

import base64
import http.client
import json
import select
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from funker.deploy.keys import create_key, remove_key
from funker.protocol.errors import CallError
from funker.protocol.messages import MAX_BODY
from funker.spec import SpecError
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.ports import free_port
from tests.waiting import until

ADD = "def handle(x, y):\n    print('adding', flush=True)\n    return x + y\n"
#: The status and the body of a response. A JSON body is decoded.
Response = tuple[int, Any]


@pytest.fixture(scope="module")
def shared() -> Iterator[tuple[Machine, int, str]]:
    """A controller for all tests, its port, and Basic credentials for `funker.fleet`."""
    with TemporaryMachine() as machine:
        port = free_port()
        machine.backend.up({"FUNKER_HTTP": str(port), "FUNKER_REMOTE_DEPLOY": "1"})
        key = create_key(machine.backend, "admin", call=["*", "funker.fleet"], serve=[])
        yield machine, port, base64.b64encode(f"admin:{key.token}".encode()).decode()


@pytest.fixture
def machine(shared: tuple[Machine, int, str]) -> Iterator[Machine]:
    """The shared controller, without functions."""
    machine, _, _ = shared
    yield machine
    machine.clear()


@pytest.fixture
def send_request(shared: tuple[Machine, int, str]) -> Callable[..., Response]:
    """Send a request as an administrator: send_request("GET", "/system/info")."""
    _, port, password = shared

    def send_request(method: str, path: str, body=None, **headers: str) -> Response:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        sent = {"Authorization": f"Basic {password}", "User-Agent": "faas-cli/0.17.0", **headers}
        connection.request(method, path, None if body is None else json.dumps(body), sent)
        response = connection.getresponse()
        text = response.read().decode()
        connection.close()
        is_json = (response.getheader("content-type") or "").startswith("application/json")
        return response.status, json.loads(text) if is_json else text

    return send_request


def test_faas_cli_s_requests_get_the_responses_that_it_expects(
    machine: Machine, send_request: Callable[..., Response]
) -> None:
    assert send_request("GET", "/system/functions") == (200, [])  # login
    assert (
        send_request("GET", "/system/functions", Authorization="Basic YWRtaW46d3Jvbmc=")[0] == 401
    )
    status, info = send_request("GET", "/system/info")
    assert (status, info["provider"]["provider"]) == (200, "funker")
    for version in (info["version"], info["provider"]["version"]):
        assert version["sha"]
        assert version["release"]

    # deploy: PUT, then POST if the status is 404
    machine.deploy(ADD)
    image = machine.backend.find("add").image
    labels = {"team": "shop", "com.openfaas.scale.min": "2"}
    deployment = {"service": "plus", "image": image, "labels": labels, "annotations": {}}
    assert send_request("PUT", "/system/functions", deployment)[0] == 404
    assert send_request("POST", "/system/functions", deployment)[0] == 202
    status, function = send_request("GET", "/system/function/plus?namespace=openfaas-fn")
    assert (status, function["name"], function["image"]) == (200, "plus", image)
    assert function["labels"] == {**labels, "faas_function": "plus"}
    assert function["replicas"] == 2
    assert "envVars" not in function

    # invoke, without credentials
    headers = {"Authorization": "", "Content-Type": "application/json"}
    assert send_request("POST", "/function/plus.openfaas-fn", {"x": 1, "y": 2}, **headers) == (
        200,
        3,
    )
    labels = {"com.openfaas.scale.zero": "true"}
    assert send_request("PUT", "/system/functions", {**deployment, "labels": labels})[0] == 202
    status, log = send_request("GET", "/system/logs?name=plus&tail=-1&follow=false")
    assert [json.loads(line)["text"] for line in log.splitlines()] == ["adding"]

    assert send_request(
        "POST", "/system/scale-function/plus", {"serviceName": "plus", "replicas": 2}
    ) == (
        202,
        "",
    )
    until(lambda: send_request("GET", "/system/function/plus")[1]["replicas"] == 2, "two replicas")
    # The next call starts a function that was scaled to zero.
    assert send_request("POST", "/system/scale-function/plus", {"replicas": 0})[0] == 202
    assert send_request("POST", "/function/plus", {"x": 1, "y": 2}, **headers) == (200, 3)

    assert send_request("DELETE", "/system/functions", {"functionName": "plus"})[0] == 202
    until(lambda: send_request("GET", "/system/function/plus")[0] == 404, "its end")


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "message"),
    [
        ("GET", "/system/function/ad", None, 404, "Did you mean add?"),
        ("POST", "/system/functions", {"image": "add"}, 400, "service: Field required"),
        ("POST", "/system/functions", {"service": "a b", "image": "add"}, 400, "name"),
        ("POST", "/system/scale-function/add", {"replicas": -1}, 400, "replicas"),
        ("GET", "/system/logs?name=add&tail=few", None, 400, "tail: not a number"),
        ("GET", "/system/namespace/other", None, 404, "the only namespace is openfaas-fn"),
    ],
)
def test_an_invalid_request_gets_a_status_and_an_explanation(
    machine: Machine,
    send_request: Callable[..., Response],
    method: str,
    path: str,
    body,
    status: int,
    message: str,
) -> None:
    machine.deploy(ADD)
    actual_status, text = send_request(method, path, body)
    assert (actual_status, message in text) == (status, True), text


def test_another_namespace_than_ours_is_refused_everywhere(
    machine: Machine, send_request: Callable[..., Response]
) -> None:
    machine.deploy(ADD)
    other_namespace = {"namespace": "staging"}
    deployment = {"service": "add", "image": machine.backend.find("add").image, **other_namespace}
    for method, path, body in (
        ("GET", "/system/functions?namespace=staging", None),
        ("POST", "/system/functions", deployment),
        ("PUT", "/system/functions", deployment),
        ("DELETE", "/system/functions", {"functionName": "add", **other_namespace}),
        ("GET", "/system/function/add?namespace=staging", None),
        ("POST", "/system/scale-function/add", {"replicas": 2, **other_namespace}),
        ("GET", "/system/secrets?namespace=staging", None),
        ("POST", "/system/secrets", {"name": "key", "value": "x", **other_namespace}),
        ("DELETE", "/system/secrets", {"name": "key", **other_namespace}),
        ("GET", "/system/logs?name=add&namespace=staging", None),
    ):
        status, text = send_request(method, path, body)
        assert (status, "openfaas-fn" in text) == (400, True), (method, path, text)
    assert send_request("GET", "/function/add.staging")[0] == 404
    assert send_request("GET", "/system/functions?namespace=openfaas-fn")[1][0]["replicas"] == 1


def test_cross_site_requests_are_refused(send_request: Callable[..., Response]) -> None:
    headers = {"Sec-Fetch-Site": "cross-site"}
    assert send_request("GET", "/system/functions", **headers)[0] == 403


def test_a_body_that_is_too_large_is_refused(send_request: Callable[..., Response]) -> None:
    status, text = send_request(
        "POST", "/system/secrets", {"name": "much", "value": "x" * MAX_BODY}
    )
    assert (status, "the body has more than" in text) == (413, True), text


def test_no_function_can_be_deployed_with_the_router_s_secret(
    machine: Machine, send_request: Callable[..., Response]
) -> None:
    machine.deploy(ADD)
    image = machine.backend.find("add").image
    secret = "funker-router-key"
    config = {"name": "thief", "image": image, "secrets": [secret]}
    with pytest.raises(CallError, match=f"the secret {secret} isn't available to this key"):
        machine.call("funker.fleet", do="deploy", config=config)
    deployment = {"service": "thief", "image": image, "secrets": [secret]}
    status, text = send_request("POST", "/system/functions", deployment)
    assert (status, f"the secret {secret} isn't available to this key" in text) == (400, True)
    assert machine.state.records().keys() == {"add"}


@pytest.mark.parametrize("name", ["../router-key", "a/../../b", "..", "/etc/passwd"])
def test_names_with_path_traversal_are_refused(
    machine: Machine, send_request: Callable[..., Response], name: str
) -> None:
    machine.deploy(ADD)
    image = machine.backend.find("add").image
    state = machine.state
    directories = (state.root, state.functions, state.keys)

    def files() -> list[Path]:
        """Return all files except the job store, which appears during the test."""
        paths = [
            file for directory in directories if directory.exists() for file in directory.iterdir()
        ]
        return sorted(file for file in paths if not file.name.startswith("jobs.db"))

    before = files()

    config = {"name": name, "image": image}
    for fields in (
        {"do": "inspect", "name": name},
        {"do": "logs", "name": name},
        {"do": "scale", "name": name, "replicas": 1},
        {"do": "rm", "name": name},
        {"do": "deploy", "config": config},
        {"do": "secret_set", "name": name, "value": ""},
        {"do": "secret_rm", "name": name},
    ):
        with pytest.raises(CallError):
            machine.call("funker.fleet", fields)

    quoted = quote(name, safe="")
    deployment = {"service": name, "image": image}
    for method, path, body in (
        ("GET", f"/function/{quoted}", None),
        ("GET", f"/function/{name}", None),
        ("GET", f"/system/function/{quoted}", None),
        ("GET", f"/system/logs?name={quoted}", None),
        ("POST", f"/system/scale-function/{quoted}", {"replicas": 1}),
        ("POST", "/system/functions", deployment),
        ("PUT", "/system/functions", deployment),
        ("DELETE", "/system/functions", {"functionName": name}),
        ("POST", "/system/secrets", {"name": name, "value": "x"}),
        ("DELETE", "/system/secrets", {"name": name}),
    ):
        assert send_request(method, path, body)[0] in (400, 404), (method, path)

    with pytest.raises(SpecError):
        create_key(machine.backend, name, call=["*"], serve=[])
    with pytest.raises(SpecError):
        remove_key(machine.backend, name)
    assert files() == before


def test_following_a_log_keeps_the_instance_filter(
    shared: tuple[Machine, int, str], machine: Machine
) -> None:
    _, port, password = shared
    machine.deploy("def handle(text): print(text, flush=True)", isolation="process")

    def follow(instance: str) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        path = f"/system/logs?name=add&follow=true&instance={instance}"
        connection.request("GET", path, headers={"Authorization": f"Basic {password}"})
        return connection

    with closing(follow("another")) as filtered, closing(follow("")) as unfiltered:
        filtered_lines, all_lines = filtered.getresponse(), unfiltered.getresponse()
        # Both requests poll at the same interval, so the filtered one has seen the first line, too.
        for text in ("first", "second", "third"):
            machine.call(text=text)
            while json.loads(all_lines.readline())["text"] != text:
                pass
        assert select.select([filtered.sock], [], [], 0)[0] == []
        filtered_lines.close()
