"""Three nodes in operation: images on each, a registry that fails, and a drained manager."""

import contextlib
import secrets

import docker
import pytest

from tests.journeys import drained_commands
from tests.journeys.day.users.jobs import NOTE
from tests.journeys.three_nodes import NODES, three_nodes
from tests.swarm.conftest import _an_engine_with_a_swarm, engine, shared_lab  # noqa: F401
from tests.waiting import until

pytestmark = [pytest.mark.swarm, pytest.mark.nodes]

#: Seconds until the reconciler reports a problem: its check's interval, and its threshold.
REPORT_S = 180.0
#: Seconds after which a command is killed. Waiting for a task on a drained node takes 300 s.
COMMAND_TIMEOUT_S = 60.0
EVERYWHERE = {*NODES}
#: Prints a registry's response to a request from this node.
PROBE_REGISTRY = """
import socket, sys
with socket.create_connection((sys.argv[1], 5000), timeout=5) as connection:
    try:
        connection.sendall(b"GET /v2/ HTTP/1.0\\r\\n\\r\\n")
        print(connection.recv(99) or "nothing")
    except ConnectionError:
        print("nothing")
"""


@pytest.fixture(scope="module")
def swarm(shared_lab, tmp_path_factory):  # noqa: F811
    """The swarm of the checklist, with the function `echo`."""
    with three_nodes(shared_lab, tmp_path_factory.mktemp("nodes")) as swarm:
        deploy(swarm)
        yield swarm


def deploy(swarm, *, exit_code=0):
    """Deploy a new image of the function `echo`."""
    deployed = swarm.deploy("echo", f"{NOTE}# {secrets.token_hex()}\n", "--replicas", "1")
    assert deployed.code == exit_code, deployed
    return deployed


def remove_image(swarm, image, nodes):
    def is_gone(api):
        with contextlib.suppress(docker.errors.APIError):  # a stopping replica still uses it
            api.remove_image(api.inspect_image(image)["Id"], force=True)
        return not any(image in (local_image["RepoDigests"] or ()) for local_image in api.images())

    for node in nodes:
        until(lambda node=node: is_gone(swarm.engines[node].api), f"{node} without the image")


def until_ls_shows(swarm, text):
    def is_shown():
        listed = swarm.funker.ok("ls", "-o", "wide")
        return text in listed.stdout + listed.stderr

    until(is_shown, text, within=REPORT_S)


def until_no_problems(swarm):
    def has_no_problems():
        (function,) = swarm.funker.ok("ls", "--json").json
        return not function["controller"] and not function["troubles"]

    until(has_no_problems, "no problems", within=REPORT_S)


def scale_registry(swarm, replicas):
    node1 = swarm.engines["node1"]
    node1.services.get("funker_registry").scale(replicas)
    until(lambda: ("registry" in swarm.nodes()["node1"]["controller"]) == bool(replicas))
    # `funker nodes` omits a task that is told to stop, but its container can still take a push.
    filters = {"label": "com.docker.swarm.service.name=funker_registry"}
    until(lambda: len(node1.api.containers(filters=filters)) == replicas, "the registry's state")


def constrain_registry_proxy(swarm, *constraints):
    spec = (service := swarm.api.inspect_service("funker_registry-door"))["Spec"]
    spec["TaskTemplate"]["Placement"] = {"Constraints": ["node.platform.os==linux", *constraints]}
    version = service["Version"]["Index"]
    swarm.api.update_service(
        service["ID"], version, task_template=spec["TaskTemplate"], fetch_current_spec=True
    )


def nodes_with_registry_proxy(swarm):
    """Return the nodes on which the proxy runs, or None while the swarm replaces its tasks."""
    update = swarm.api.inspect_service("funker_registry-door").get("UpdateStatus") or {}
    if update.get("State") == "updating":
        return None
    filters = {"name": "funker_registry-door"}
    return {
        name for name, client in swarm.engines.items() if client.api.containers(filters=filters)
    }


def test_nodes_reach_the_registry_only_through_their_loopback_interface(swarm):
    def probe(address):
        return swarm.cluster.lab("exec", "2", "python3", "-c", PROBE_REGISTRY, address)

    assert "200 OK" in probe("127.0.0.1")
    assert probe(swarm.engines["node1"].info()["Swarm"]["NodeAddr"]) == "nothing\n"


def test_a_deploy_and_a_rollback_pull_the_image_on_every_node(swarm):
    assert swarm.nodes_with_image("echo") == EVERYWHERE
    first = swarm.image_of("echo")
    deploy(swarm)
    assert swarm.nodes_with_image("echo") == EVERYWHERE

    remove_image(swarm, first, NODES[1:])
    swarm.funker.ok("rollback", "echo")
    assert swarm.image_of("echo") == first
    assert swarm.nodes_with_image("echo") == EVERYWHERE


def test_a_node_that_joins_later_gets_the_image(swarm):
    third = swarm.engines["node3"]
    address = third.info()["Swarm"]["NodeAddr"]
    swarm.change_node("node3", Role="worker")
    until(lambda: not third.info()["Swarm"]["ControlAvailable"], "node3 as a worker")
    third.swarm.leave()
    until(lambda: swarm.nodes()["node3"]["state"] == "down")
    swarm.api.remove_node("node3")
    deploy(swarm)
    assert swarm.nodes_with_image("echo") == {"node1", "node2"}

    leader = swarm.api.info()["Swarm"]["NodeAddr"]
    token = swarm.api.inspect_swarm()["JoinTokens"]["Manager"]
    third.swarm.join([leader], token, advertise_addr=address)
    until(lambda: swarm.nodes_with_image("echo") == EVERYWHERE, within=REPORT_S)
    until(lambda: swarm.nodes()["node3"]["lacks"] == [])


def test_a_node_that_cannot_pull_is_reported_and_blocks_no_deploy(swarm):
    constrain_registry_proxy(swarm, "node.hostname!=node3")
    try:
        until(lambda: nodes_with_registry_proxy(swarm) == {"node1", "node2"})
        deployed = deploy(swarm)
        assert "no replica can run on node3, which can't pull" in deployed.stderr, str(deployed)
        assert swarm.nodes()["node3"]["lacks"] == ["the image of echo"]
        until_ls_shows(swarm, "images of functions can't be pulled on node3")
    finally:
        constrain_registry_proxy(swarm)
    until(lambda: swarm.nodes_with_image("echo") == EVERYWHERE, within=REPORT_S)
    until_no_problems(swarm)


def test_a_dead_registry_is_reported_and_fails_a_deploy_that_requires_a_push(swarm):
    image = swarm.image_of("echo")
    scale_registry(swarm, 0)
    try:
        assert "--require-push" in deploy(swarm, exit_code=125).stderr
        assert swarm.image_of("echo") == image
        until_ls_shows(swarm, "pushed or pulled: funker_registry has no running replica")
    finally:
        scale_registry(swarm, 1)
    until_no_problems(swarm)


def test_a_function_that_a_failed_push_has_pinned_is_a_problem_until_its_next_deploy(swarm):
    swarm.funker.ok("up", "--no-require-push", env=swarm.registry_variables)
    scale_registry(swarm, 0)
    try:
        warning = "echo runs on node1 only, which has its image; the push has failed"
        deployed = deploy(swarm)
        assert warning in deployed.stderr, str(deployed)
    finally:
        scale_registry(swarm, 1)
    until_ls_shows(swarm, "Runs only on node1, because its push failed")
    assert "the image of echo" in swarm.nodes()["node1"]["takes_down"]

    swarm.funker.ok("deploy", swarm.directory / "echo")
    assert swarm.nodes_with_image("echo") == EVERYWHERE
    until_no_problems(swarm)


@contextlib.contextmanager
def drained(swarm, node):
    swarm.change_node(node, Availability="drain")
    try:
        until(lambda: not swarm.engines[node].api.containers(), f"{node} without containers")
        yield swarm.on(node)
    finally:
        swarm.change_node(node, Availability="active")


def test_every_command_works_on_a_drained_manager_or_explains_why_not(swarm):
    deploy(swarm)  # `rollback` needs a second version
    server = ("--command", "python3 -m http.server 8000", "--port", "8000")
    host = ("--http-host", "wiki.localhost")  # `invite` needs a web app with a host name
    swarm.funker.ok("deploy", swarm.source("wiki", ""), *server, *host)
    swarm.funker.ok("keys", "create", "spare", "--call", "echo")
    swarm.funker.ok("backup", "--new-key", swarm.directory / "backup.key")
    (swarm.directory / "stack.yml").write_text(
        "provider: {name: openfaas}\nfunctions:\n  add: {image: 'add:1'}\n"
    )
    unexpected = {}
    with drained(swarm, "node2") as funker:

        def run(line):
            return funker(*line.split(), cwd=swarm.directory, timeout=COMMAND_TIMEOUT_S)

        for line in drained_commands.REFUSING.values():
            finished = run(line)
            texts = ("this node, node2, is drained", "another manager (node1, node3)")
            is_named = all(text in finished.stderr for text in texts)
            if (finished.code, is_named) != (125, True):
                unexpected[line] = str(finished)
        for line in drained_commands.WARNING.values():
            finished = run(line)
            is_false_alarm = "no router" in finished.stdout + finished.stderr
            if finished.code or is_false_alarm or "node2, is drained" not in finished.stderr:
                unexpected[line] = str(finished)
        for line in drained_commands.WORKING.values():
            if (finished := run(line)).code:
                unexpected[line] = str(finished)
    swarm.funker.ok("rm", "-y", "wiki")
    assert not unexpected, "\n".join(f"funker {line}: {text}" for line, text in unexpected.items())


def test_a_restore_pulls_the_images_on_every_node(swarm):
    deploy(swarm)
    image = swarm.image_of("echo")
    key, archive = swarm.directory / "restore.key", swarm.directory / "shop.backup"
    swarm.funker.ok("backup", "--new-key", key)
    swarm.funker.ok("backup", archive)
    with drained(swarm, "node2") as funker:
        funker.ok("rm", "-y", "echo")
        funker.ok("down", "-y")
        assert "node2, is drained" in funker("restore", archive, "--key", key).stderr
    first = swarm.engines["node1"]
    swarm.remove_secrets_and_configs()
    until(lambda: not first.api.containers(all=True, filters={"name": "funker_"}))
    for volume in first.volumes.list(filters={"name": "funker_"}):
        volume.remove()
    remove_image(swarm, image, NODES)

    swarm.funker.ok("restore", archive, "--key", key, env=swarm.registry_variables)
    assert swarm.nodes_with_image("echo") == EVERYWHERE
