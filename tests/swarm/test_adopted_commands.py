"""What commands and APIs do with adopted services: show them, refuse them, or hand them back."""

from __future__ import annotations

import json
import os
import urllib.error
import urllib.request
from typing import NamedTuple

import pytest
from playwright.sync_api import expect

from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL
from funker.backends.swarm.services.network import FUNCTION_NETWORKS
from funker.backends.swarm.services.service_reader import unix_time
from funker.images.languages.language_versions import DEFAULT_BASE
from tests.command_line import Funker
from tests.ports import free_port
from tests.swarm.conftest import task_of
from tests.swarm.test_dashboard import Gateway
from tests.waiting import until

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
HOST = "wiki.example.com"
REFUSAL = "is an adopted service, and not a function"
#: `wiki` and its companion `db` sleep. `broken` can't start. `proxy` isn't adopted.
STACK = """
version: "3.8"
x-service: &service
  image: ${IMAGE}
  init: true
  networks: [proxy]
services:
  wiki:
    <<: *service
    entrypoint: [python3, -um, http.server, "8000"]
    environment: {PASSWORD: hunter2}
    secrets: [password]
    deploy:
      endpoint_mode: dnsrr
      replicas: 0
      labels:
        funker.enable: "true"
        funker.scale.min: 0
        funker.scale.idle: 5s
        funker.http.host: wiki.example.com
        funker.port: 8000
        funker.needs: db
  db:
    <<: *service
    entrypoint: [sh, -c, "echo db is ready; exec sleep infinity"]
    tty: true
    deploy:
      endpoint_mode: dnsrr
      replicas: 0
      labels: {funker.enable: "true", funker.scale.min: 0}
  broken:
    <<: *service
    entrypoint: [/missing]
    deploy:
      endpoint_mode: dnsrr
      restart_policy: {delay: 5s}
      labels: {funker.enable: "true", funker.scale.mni: 0}
  proxy:
    <<: *service
    entrypoint: [sleep, infinity]
    environment: {TRAEFIK_PROVIDERS_SWARM_EXPOSEDBYDEFAULT: "false"}
    deploy: {endpoint_mode: dnsrr}
networks:
  proxy: {external: true, name: "${NETWORK}"}
secrets:
  password: {external: true, name: "${SECRET}"}
"""
GET = f"""
import urllib.request
request = urllib.request.Request("http://funker_gateway:8082/", headers={{"host": "{HOST}"}})
print(urllib.request.urlopen(request, timeout=60).status)
"""


class Stack(NamedTuple):
    name: str
    network: str
    secret: str
    gateway: Gateway
    token: str
    #: What `funker up --proxy-network` has printed.
    instructions: str

    def __truediv__(self, service):
        return f"{self.name}_{service}"


@pytest.fixture(scope="module")
def funker():
    return Funker({**os.environ, "FUNKER_BACKEND": "swarm"})


@pytest.fixture(scope="module")
def stack(engine, funker, module_names, docker_command):
    name, network, secret, key = map(module_names, ("shop", "proxy", "password", "admin"))
    engine.networks.create(network, driver="overlay")
    funker.ok("secret", "create", secret, "-", stdin=b"old")
    variables = {"IMAGE": BASE, "NETWORK": network, "SECRET": secret}
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", "-", name)
    docker_command(*deploy, stdin=STACK, **variables)
    host, port = engine.info()["Swarm"]["NodeAddr"], free_port()
    options = ("--http", str(port), "--dashboard-host", host, "--remote-deploy")
    up = funker.ok("up", "--reset", *options, "--proxy-network", network)
    earlier_keys = key_names(funker)
    token = funker.ok("keys", "create", key, "--call", "*,funker.fleet", "--json").json["token"]
    yield Stack(name, network, secret, Gateway(f"http://{host}:{port}"), token, up.stderr)
    docker_command("stack", "rm", name)
    funker.ok("up", "--reset")
    for created in key_names(funker) - earlier_keys:  # `funker open` creates one, too
        funker.ok("keys", "rm", created)
    assert "the keys stay" not in funker.ok("down", "-y").stdout


@pytest.fixture
def untouched(engine, stack):
    """Check that the test doesn't write the sleeping service."""
    before = engine.api.inspect_service(stack / "wiki")
    yield
    assert engine.api.inspect_service(stack / "wiki")["Version"] == before["Version"]


def key_names(funker):
    return {key["name"] for key in funker.ok("keys", "ls", "--json").json}


def replicas(engine, name):
    return engine.api.inspect_service(name)["Spec"]["Mode"]["Replicated"]["Replicas"]


def gateway_networks(engine):
    attachments = engine.api.inspect_service("funker_gateway")["Spec"]["TaskTemplate"]["Networks"]
    return {engine.networks.get(attachment["Target"]).name for attachment in attachments}


def request(stack, method, path, body=None):
    """Return the status and the text of the gateway's response."""
    headers = {"authorization": f"Bearer {stack.token}", "content-type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    sent = urllib.request.Request(stack.gateway.url + path, data, headers, method=method)
    try:
        with urllib.request.urlopen(sent, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_up_joins_the_proxy_network_and_prints_the_proxy_s_configuration(engine, stack):
    assert gateway_networks(engine) == {*FUNCTION_NETWORKS, stack.network}
    assert f"the environment of {stack / 'proxy'}" in stack.instructions
    assert f"funker up --traefik {stack / 'proxy'}\n" in stack.instructions
    assert "_ENDPOINT=http://funker_gateway:8082/traefik\n" in stack.instructions


@pytest.mark.parametrize(
    ("network", "message"),
    [("nowhere", "there is no network nowhere"), ("host", "isn't an overlay network")],
)
def test_up_refuses_an_unusable_network_before_any_change(engine, funker, stack, network, message):
    before = engine.api.inspect_service("funker_gateway")["Version"]
    refused = funker("up", "--proxy-network", network, "--access-log")
    assert (refused.code, message in refused.stderr) == (125, True)
    assert engine.api.inspect_service("funker_gateway")["Version"] == before


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("call {full}", 127),
        ("jobs ls {full}", 127),
        ("jobs retry --function {full}", 127),
        ("deploy {source} {full}", 2),
        ("run {source} -n {full}", 2),
        ("dev {source} -n {full}", 2),
    ],
)
def test_commands_for_functions_refuse_an_adopted_service(
    funker, stack, untouched, examples, command, code
):
    words = command.format(full=stack / "wiki", source=examples / "add").split()
    refused = funker(*words, timeout=60)
    assert (refused.code, f"{stack / 'wiki'} {REFUSAL}" in refused.stderr) == (code, True), refused


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        *(
            ("POST", "/function/funker.fleet", {"do": do, "name": "NAME"}, 404)
            for do in ("inspect", "logs", "versions", "rollback", "rm")
        ),
        ("POST", "/function/funker.fleet", {"do": "scale", "name": "NAME", "replicas": 1}, 404),
        ("POST", "/function/NAME", {}, 404),
        ("GET", "/system/function/NAME", None, 404),
        ("GET", "/system/logs?name=NAME", None, 404),
        ("POST", "/system/scale-function/NAME", {"replicas": 1}, 404),
        ("DELETE", "/system/functions", {"functionName": "NAME"}, 404),
        ("PUT", "/system/functions", {"service": "NAME", "image": BASE}, 404),
        ("POST", "/system/functions", {"service": "NAME", "image": BASE}, 400),
    ],
)
def test_apis_for_functions_refuse_an_adopted_service(stack, untouched, method, path, body, status):
    path, body = json.loads(json.dumps([path, body]).replace("NAME", stack / "wiki"))
    response = request(stack, method, path, body)
    assert (response[0], REFUSAL in response[1]) == (status, True), response


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("GET", "/openapi.json", None),
        ("GET", "/system/functions", None),
        ("POST", "/function/funker.fleet", {"do": "ls"}),
        ("POST", "/function/funker.page", {"do": "tools"}),
    ],
)
def test_lists_of_functions_omit_adopted_services(stack, method, path, body):
    status, text = request(stack, method, path, body)
    assert (status, stack.name in text) == (200, False)


def test_a_secret_that_an_adopted_service_uses_cannot_be_replaced(funker, stack, untouched):
    refused = funker("secret", "create", "--replace", stack.secret, "-", stdin=b"new")
    assert (refused.code, f"adopted service {stack / 'wiki'} uses" in refused.stderr) == (2, True)


@pytest.mark.parametrize(("command", "is_offered"), [("logs", True), ("rm", False)])
def test_only_commands_that_accept_an_adopted_service_complete_its_name(
    funker, stack, command, is_offered
):
    shell = {"_FUNKER_COMPLETE": "complete_bash", "COMP_WORDS": f"funker {command} shop"}
    offered = funker(env={**shell, "COMP_CWORD": "2"}).stdout.split()
    assert (stack / "wiki" in offered) == is_offered


def test_ls_shows_what_wakes_each_service_and_why_one_cannot_start(funker, stack):
    def statuses():
        listed = {row["name"]: row for row in funker.ok("ls", "--json").json}
        return {
            name: [condition["says"] for condition in listed[stack / name]["troubles"]]
            for name in ("wiki", "db", "broken")
        }

    until(lambda: any(text.startswith("Can't start") for text in statuses()["broken"]), within=40)
    assert statuses()["wiki"] == ["Asleep. The next request wakes it"]
    assert statuses()["db"] == ["Asleep. It wakes with the services that need it"]
    table = funker.ok("ls", "-o", "wide")
    assert HOST in table.stdout
    assert "adopted: Asleep" in table.stdout
    assert table.stderr.count("funker.scale.mni") == 1


def test_inspect_shows_the_route_but_no_variables(funker, stack):
    inspected = funker.ok("inspect", "wiki")
    (details,) = inspected.json
    adopted = details["adopted"]
    assert (adopted["hosts"], adopted["needs"]) == ([HOST], [stack / "db"])
    assert (adopted["route"]["port"], adopted["route"]["networks"]) == (8000, [stack.network])
    assert (details["warnings"], details["advice"]) == ([], [])
    assert "hunter2" not in inspected.stdout


def test_requests_logs_and_replicas_of_an_adopted_service_are_shown(engine, funker, stack):
    assert task_of(engine, stack / "proxy").run(GET) == 200
    (node,) = funker.ok("nodes", "--json").json
    assert node["functions"].keys() >= {stack / "wiki", stack / "db"}
    metrics = request(stack, "GET", "/metrics")[1]
    assert f'funker_replicas{{function="{stack / "db"}",state="running"}} 1.0' in metrics
    assert '"GET / HTTP/1.1" 200' in funker.ok("logs", "wiki").stderr
    assert funker.ok("logs", "db", "--json").json["text"] == "db is ready"
    (call,) = until(lambda: funker.ok("calls", "wiki", "--json").json)
    assert (call["function"], call["status"]) == (stack / "wiki", 200)


def test_the_dashboard_hides_function_controls_for_an_adopted_service(funker, stack, page):
    link = funker.ok("open", "--no-browser").stdout.strip()
    page.goto(link)
    page.get_by_role("link", name=stack / "wiki").click()
    expect(page.get_by_text("An adopted web service")).to_be_visible()
    expect(page.get_by_text(HOST)).to_be_visible()
    expect(page.get_by_role("heading", name="Latency")).to_be_visible()
    expect(page.locator("form, textarea")).to_have_count(0)
    expect(page.get_by_text("HTTP access")).to_have_count(0)
    page.get_by_role("link", name=stack / "db").click()
    expect(page.get_by_text("An adopted service that others need")).to_be_visible()
    expect(page.get_by_role("heading", name="Replicas now")).to_be_visible()
    expect(page.get_by_role("heading", name="Calls")).to_have_count(0)
    page.goto(f"{link.partition('#')[0]}#/function/{stack / 'broken'}")
    expect(page.get_by_text(f"docker service ps --no-trunc {stack / 'broken'}")).to_be_visible()


@pytest.mark.parametrize("has_reconciler", [True, False], ids=["up", "dead"])
def test_down_wakes_dependencies_first_with_or_without_the_reconciler(
    engine, funker, stack, has_reconciler
):
    wiki, db = stack / "wiki", stack / "db"
    funker.ok("up")
    assert stack.network in gateway_networks(engine)
    funker.ok("scale", f"{db}=1", f"{wiki}=1")  # their file has 0, which would stay
    until(lambda: replicas(engine, wiki) == replicas(engine, db) == 0, within=90)
    before = engine.api.inspect_service(wiki)["Spec"]
    assert f"requests for {wiki} fail" in funker("down").stderr
    if not has_reconciler:
        engine.services.get("funker_reconciler").scale(0)
    down = funker.ok("down", "-y").stdout
    assert f"restored the replica counts {db}=1, {wiki}=1\n" in down
    assert f"the proxy still sends requests for {wiki} to funker_gateway:8082" in down
    after = engine.api.inspect_service(wiki)
    assert after["Spec"] == {**before, "Mode": {"Replicated": {"Replicas": 1}}}
    (task,) = engine.api.tasks(filters={"service": db, "desired-state": "running"})
    assert unix_time(task["Status"]["Timestamp"]) < unix_time(after["UpdatedAt"])


def test_up_keeps_an_operator_s_network_and_tolerates_a_removed_one(
    engine, funker, stack, names, docker_command
):
    manual, removed = names("by-hand"), names("removed")
    for name in (manual, removed):
        engine.networks.create(name, driver="overlay")
    funker.ok("up", "--proxy-network", removed)
    assert gateway_networks(engine) == {*FUNCTION_NETWORKS, stack.network, removed}
    funker.ok("down", "-y")
    engine.networks.get(removed).remove()
    until(lambda: not engine.networks.list(names=[removed]))
    assert f"can't join the proxy network {removed}" in funker.ok("up").stderr
    changes = (f"--network-add={manual}", f"--label-add={HAND_BACK_LABEL}=true")
    docker_command("service", "update", "--detach", *changes, "funker_gateway")
    funker.ok("up", "--proxy-network", "off")
    assert gateway_networks(engine) == {*FUNCTION_NETWORKS, manual}
    assert HAND_BACK_LABEL not in engine.api.inspect_service("funker_gateway")["Spec"]["Labels"]
