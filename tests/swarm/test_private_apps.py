"""Functions and previews reach a private web app only through the gateway."""

from __future__ import annotations

import functools
import itertools
import json
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.backends.swarm.services.network import (
    PREVIEW_NETWORK,
    PRIVATE_NETWORK,
    SEPARATE_NETWORKS,
    STAGING_NETWORK,
)
from tests.image_names import local_image
from tests.waiting import WAIT_TIMEOUT_S, until

#: Listens on all addresses. Its query names a function to call, or else it returns the user.
APP = """
import os
from wsgiref.simple_server import make_server

import funker

def app(environ, respond):
    respond("200 OK", [])
    if name := environ["QUERY_STRING"]:
        return [repr([funker.call(name), funker.submit(name).result(60)]).encode()]
    return [f"for {environ.get('HTTP_X_FORWARDED_USER')}".encode()]

make_server("", int(os.environ["PORT"]), app).serve_forever()
"""
#: Prints those of its arguments at which the app's port is open.
PROBE = """
import socket, sys

def is_open(host):
    try:
        socket.create_connection((host, 8000), 1).close()
    except OSError:
        return False
    return True

print(*filter(is_open, sys.argv[1:]))
"""
#: Calls a public function through the gateway, and prints the subnet that it runs in.
RELEASE = """
import ipaddress, socket, urllib.request

result = urllib.request.urlopen("http://funker-gateway:8080/function/other").read().decode()
address = socket.gethostbyname(socket.gethostname())
print(result.strip('"'), "from", ipaddress.ip_interface(f"{address}/20").network)
"""
SERVER = ("--port", "8000", "--command", "python3 app.py")


class Apps:
    def __init__(self, funker, engine, gateway, directory, names):
        self.funker, self.engine, self.gateway = funker, engine, gateway
        self.source = directory / "app"
        self.source.mkdir()
        (self.source / "app.py").write_text(APP)
        (directory / "handler.py").write_text("def handle(): return 'called'")
        self.function = names("other")
        funker.ok("deploy", directory / "handler.py", self.function, "--isolation", "none")

    def deploy(self, name, *options):
        return self.funker.ok("deploy", "--reset", self.source, name, *SERVER, *options)

    def containers(self, service):
        label = f"com.docker.swarm.service.name={service}"
        return self.engine.containers.list(filters={"label": label}, ignore_removed=True)

    def reaches(self, source, app):
        """Whether a replica of `source` can connect to the app, by name or by any address."""
        until(lambda: len(self.containers(app)) == 1, f"the only replica of {app}")
        (replica,) = self.containers(app)
        endpoints = self.engine.api.inspect_network("docker_gwbridge")["Containers"]
        addresses = [
            endpoints[replica.id]["IPv4Address"].partition("/")[0],
            *(net["IPAddress"] for net in replica.attrs["NetworkSettings"]["Networks"].values()),
        ]
        # Only this test's networks are probed: without a route, a packet would leave the swarm.
        shared = self.networks(source) & self.networks(app)
        hosts = [app, *addresses] if shared else addresses[:1]
        status, output = self.containers(source)[0].exec_run(["python3", "-c", PROBE, *hosts])
        assert status == 0, output
        return bool(output.strip())

    def networks(self, service):
        return {
            name
            for container in self.containers(service)
            for name in container.attrs["NetworkSettings"]["Networks"]
        }

    def get(self, name, query="", token=""):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(f"{self.gateway}/function/{name}/?{query}", None, headers)
        try:
            with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as response:
                return response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code


def write_project(directory, app, may_call, **settings):
    function = {"source": "app", "port": 8000, "command": "python3 app.py", **settings}
    staging = {"suffix": "-staging", "defaults": {"may_call": [may_call, "funker.jobs"]}}
    environments = {"staging": staging, "preview": {}}
    project = {"name": app, "functions": {app: function}, "environments": environments}
    (directory / "funker.yaml").write_text(json.dumps(project))
    return directory


@pytest.fixture
def apps(funker, engine, control_plane, tmp_path, names):
    return Apps(funker, engine, control_plane, tmp_path, names)


def test_a_private_app_is_served_and_calls_functions_which_cannot_connect_to_it(apps, names):
    app, key = names("app"), names("key")
    controller = [apps.containers(f"funker_{name}") for name in ("gateway", "router", "anchor")]
    apps.deploy(app)
    assert apps.networks(app) == {"funker-private"}
    assert not apps.reaches(apps.function, app)

    token = apps.funker.ok("keys", "create", key, "--call", app, "--json").json["token"]
    try:
        until(lambda: apps.get(app, token=token) == f"for {key}", "the key")
        assert apps.get(app) == 401
        assert apps.get(app, apps.function, token) == "['called', 'called']"
    finally:
        apps.funker.ok("keys", "rm", key)
    assert apps.funker.ok("call", app).stdout.startswith("for ")
    call = f"import funker; print(funker.call({apps.function!r}))"
    assert apps.funker.ok("exec", app, "--", "python3", "-c", call).stdout.strip() == "called"
    assert "unchanged" in apps.deploy(app).stderr
    for before in controller:
        assert before == apps.containers(before[0].labels["com.docker.swarm.service.name"])


def test_an_app_changes_its_network_with_its_access(apps, names):
    app = names("app")
    apps.deploy(app, "--public")
    assert apps.reaches(apps.function, app)
    apps.deploy(app, "--public", "--allow-ip", "192.0.2.0/24")
    assert not apps.reaches(apps.function, app)
    apps.deploy(app, "--public")
    assert apps.reaches(apps.function, app)
    assert apps.get(app) == "for None"

    apps.funker.ok("rollback", app)
    assert not apps.reaches(apps.function, app)
    with apps.funker.started(
        "deploy", "--reset", apps.source, app, *SERVER, "--canary", "10%"
    ) as command:
        try:
            until(lambda: apps.networks(f"{app}--next"), "the canary")
            assert apps.networks(f"{app}--next") == {"funker-private"}
            apps.funker.ok("rollback", app)
        finally:
            command.kill()


def test_production_staging_and_previews_cannot_connect_to_each_other_s_apps(apps, names):
    app = names("app")
    directory = write_project(apps.source.parent, app, apps.function)
    copies = {f"{app}-staging": "staging", f"{app}-7": "preview/7"}
    gateways = apps.containers("funker_gateway")
    try:
        apps.funker.ok("deploy", cwd=directory)
        for environment in copies.values():
            apps.funker.ok("deploy", "--environment", environment, cwd=directory)
        assert [apps.networks(name) for name in (app, *copies)] == [
            {"funker-private"},
            {"funker-staging"},
            {"funker-previews"},
        ]
        for source, target in itertools.permutations((app, *copies), 2):
            assert not apps.reaches(source, target)
        for name in copies:
            assert not apps.reaches(apps.function, name)
            assert apps.funker.ok("call", name).stdout.startswith("for ")
        assert apps.containers("funker_gateway") == gateways
    finally:
        apps.funker("rm", "-y", *copies)


def test_the_previews_of_two_projects_cannot_connect_to_each_other_s_apps(apps, names):
    first, second = names("first"), names("second")
    deploy = ("deploy", "--environment", "preview/7")
    try:
        apps.funker.ok(*deploy, cwd=write_project(apps.source.parent, first, apps.function))
        directory = write_project(apps.source.parent, second, apps.function)
        refused = apps.funker(*deploy, cwd=directory)
        assert refused.code
        assert "Make it listen on 127.0.0.1" in refused.stderr

        (apps.source / "app.py").write_text(APP.replace('server(""', 'server("127.0.0.1"'))
        apps.funker.ok(*deploy, cwd=directory)
        assert "unchanged" in apps.funker.ok(*deploy, cwd=directory).stderr
        assert apps.funker.ok("call", f"{second}-7").stdout.startswith("for ")
        assert "bypass the gateway" not in apps.funker.ok("ls").stderr
        assert not apps.reaches(f"{second}-7", f"{first}-7")
        assert not apps.reaches(f"{first}-7", f"{second}-7")
        assert not apps.reaches(apps.function, f"{second}-7")
    finally:
        apps.funker("rm", "-y", f"{first}-7", f"{second}-7")


def test_of_two_projects_that_deploy_at_once_at_most_one_gets_the_previews_network(apps, names):
    projects = [names("first"), names("second")]

    def deploy(project):
        directory = apps.source.parent / project
        directory.mkdir()
        # The release command keeps both deploys between their check and their write.
        write_project(directory, project, apps.function, source="../app", release_command="sleep 5")
        return apps.funker("deploy", "--environment", "preview/7", cwd=directory)

    try:
        with ThreadPoolExecutor() as pool:
            refused = [result for result in pool.map(deploy, projects) if result.code]
        assert refused
        assert all("Make it listen on 127.0.0.1" in result.stderr for result in refused)
        assert sum(PREVIEW_NETWORK in apps.networks(f"{name}-7") for name in projects) <= 1
    finally:
        apps.funker("rm", "-y", *(f"{name}-7" for name in projects))


def test_apps_and_their_release_commands_work_on_another_node_than_the_controller(
    two_nodes, funker, tmp_path
):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/app.py").write_text(APP)
    (tmp_path / "app/release.py").write_text(RELEASE)
    (tmp_path / "handler.py").write_text("def handle(): return 'called'")
    on_node1 = {**two_nodes.env, "FUNKER_PLACEMENT": "node.hostname==node1"}
    funker.ok("up", "--registry", two_nodes.registry, "--http", "8080", env=on_node1)
    run = functools.partial(funker.ok, cwd=tmp_path, env=two_nodes.env)
    run("deploy", "handler.py", "other", "--isolation", "none", "--public")
    settings = {"release_command": "python3 release.py", "constraints": ["node.hostname==node2"]}
    write_project(tmp_path, "web", "other", public_paths=["/open"], **settings)

    for name, options, network in [
        ("web", (), PRIVATE_NETWORK),
        ("web-staging", ("--environment", "staging"), STAGING_NETWORK),
    ]:
        expected = f"called from {SEPARATE_NETWORKS[network]}"
        assert expected in run("deploy", *options).stderr
        assert expected in run("exec", name, "--", "python3", "release.py").stdout
    address = two_nodes.lab("nodes").splitlines()[0].split()[2]
    for name in ("web", "web-staging"):
        url = f"http://{address}:8080/function/{name}/open?other"
        with urllib.request.urlopen(url, timeout=WAIT_TIMEOUT_S) as response:
            assert response.read() == b"['called', 'called']"


def test_no_function_can_name_the_network_of_private_apps(apps, names):
    options = ("--public", "--network", "funker-private")
    refused = apps.funker("deploy", apps.source, names("app"), *SERVER, *options)
    assert refused.code
    assert "is only for private web apps" in refused.stderr


def test_up_moves_a_private_app_off_the_network_of_the_functions(apps, names, docker_command):
    app = names("app")
    apps.deploy(app)
    as_before = ("--network-rm", "funker-private", "--network-add", "funker")
    docker_command("service", "update", *as_before, "--container-label-rm", "funker.network", app)
    assert apps.reaches(apps.function, app)
    assert f"move {app} off the network funker" in apps.funker("up", "--dry-run").stdout

    assert f"moved {app} off the network funker" in apps.funker.ok("up").stdout
    assert not apps.reaches(apps.function, app)
    assert "unchanged" in apps.deploy(app).stderr


def test_a_private_app_of_a_stack_is_reported_until_its_file_names_the_network(
    apps, names, docker_command
):
    stack = names("shop")
    app, image = f"{stack}_web", local_image(stack)
    apps.funker.ok("build", apps.source, "--name", stack, *SERVER, "-t", image)

    def deploy(network):
        service = {
            "image": apps.engine.images.get(image).id,
            "networks": [network],
            "secrets": ["funker-client-key"],
            "deploy": {
                "endpoint_mode": "dnsrr",
                "labels": {"funker.function": "true", "funker.port": "8000"},
            },
        }
        file = {
            "version": "3.8",
            "services": {"web": service},
            "networks": {network: {"external": True}},
            "secrets": {"funker-client-key": {"external": True}},
        }
        words = ("stack", "deploy", "--resolve-image=never", "-c", "-", stack)
        docker_command(*words, stdin=json.dumps(file))
        until(lambda: apps.networks(app) == {network}, "the replica")

    try:
        deploy("funker")
        assert "functions can bypass the gateway" in apps.funker.ok("ls").stderr
        assert "networks: [funker-private]" in apps.funker.ok("inspect", app).stdout
        deploy("funker-private")
        assert "functions can bypass the gateway" not in apps.funker.ok("ls").stderr
        assert apps.funker.ok("call", app).stdout.startswith("for ")
        assert not apps.reaches(apps.function, app)
        apps.funker.ok("restart", app)
    finally:
        docker_command("stack", "rm", stack)
