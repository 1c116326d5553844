"""`funker exec` for a function whose volume is on a worker node."""

import contextlib
import hashlib
import io
import os
import secrets
import select
import signal
import threading

import docker
import pytest

from funker.images.dockerfiles.runtime_dockerfile import REPLICA_LAUNCHER
from tests.command_line import Funker
from tests.journeys.test_exec import STUBBORN, check_terminal, processes_with
from tests.waiting import WAIT_TIMEOUT_S, until

ON_WORKER = ("--constraint=node.hostname==node2", "--secret=source=token,type=env,target=TOKEN")
MIB = 2**20


@pytest.fixture(scope="module")
def nodes(cluster):
    with contextlib.ExitStack() as stack:
        yield [
            stack.enter_context(contextlib.closing(docker.DockerClient(host)))
            for host in cluster.hosts
        ]


@pytest.fixture(scope="module")
def environment(cluster):
    return {**os.environ, **cluster.env, "FUNKER_BACKEND": "swarm"}


@pytest.fixture(scope="module")
def cli(cluster, environment, tmp_path_factory):
    """The command line of a swarm with the function `shop`, which has no replicas."""
    cli = Funker(environment)
    source = tmp_path_factory.mktemp("shop")
    (source / "handler.py").write_text("def handle(): pass")
    cli.ok("up", "--registry", cluster.registry, timeout=600)
    cli.ok("secret", "create", "token", "-", stdin=b"s3cret")
    options = ("--mount=source=shop,target=/data", "--limit-memory=96m")
    cli.ok("deploy", source, "shop", *ON_WORKER, *options, timeout=600)
    cli.ok("scale", "shop=0")
    return cli


def shell(script, function="shop"):
    return ("exec", function, "--", "sh", "-c", script)


def test_a_command_has_the_volume_its_streams_and_its_exit_code(cli):
    data = os.urandom(5_000_000)
    done = cli(*shell("cat > /data/dump; echo $FUNKER_NODE $TOKEN {{x}} >&2; exit 42"), stdin=data)
    assert (done.code, done.stdout, done.stderr) == (42, "", "node2 s3cret {{x}}\n")
    assert cli.ok(*shell("sleep 600 & cat /data/dump")).stdout_bytes == data
    assert cli("exec", "shop", "no-such-program", stdin=data).code == 127
    assert cli(*shell("kill -9 $$")).code == 137


def test_unread_output_holds_back_the_input_of_a_stream_larger_than_the_memory_limit(cli):
    block, count = os.urandom(MIB), 128
    sent = hashlib.sha256()
    has_sent_much = threading.Event()

    def send():
        with process.stdin:
            for number in range(count):
                process.stdin.write(block)
                sent.update(block)
                if number == 8:
                    has_sent_much.set()

    with cli.started("exec", "shop", "cat") as process:
        threading.Thread(target=send, daemon=True).start()
        assert select.select([process.stdout], [], [], WAIT_TIMEOUT_S)[0]
        assert not has_sent_much.wait(2)
        assert hashlib.file_digest(process.stdout, "sha256").digest() == sent.digest()
        assert process.wait(WAIT_TIMEOUT_S) == 0


def test_closed_output_ends_the_command(cli):
    with cli.started("exec", "shop", "yes") as process:
        assert process.stdout.readline() == b"y\n"
        process.stdout.close()
        assert (process.wait(WAIT_TIMEOUT_S), process.stderr.read()) == (141, b"")


def test_an_interactive_command_gets_the_terminal(cli, environment):
    check_terminal(["exec", "shop"], environment)


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupt_or_a_kill_stops_the_command(cli, signum):
    marker = secrets.token_hex(8)
    with cli.started("exec", "shop", "--", "python3", "-c", STUBBORN, marker) as process:
        assert process.stdout.readline() == b"running\n"
        process.send_signal(signum)
        if signum == signal.SIGINT:
            assert process.stdout.readline() == b"cleaned up\n"
            assert process.wait(WAIT_TIMEOUT_S) == 130
        until(lambda: not processes_with(marker))


def test_the_input_of_a_killed_client_never_looks_complete(cli):
    marker = secrets.token_hex(8)
    with cli.started(*shell(f"trap '' INT; echo running; cat; : > /data/{marker}")) as process:
        assert process.stdout.readline() == b"running\n"
        process.kill()
        until(lambda: not processes_with(marker))
    assert marker not in cli.ok(*shell("ls /data")).stdout


def test_a_command_whose_task_is_stopped_is_an_error(cli, nodes):
    with cli.started(*shell("echo running; sleep 600")) as process:
        assert process.stdout.readline() == b"running\n"
        for service in nodes[0].services.list(filters={"label": "funker.exec"}):
            service.remove()
        assert process.wait(WAIT_TIMEOUT_S) != 0
        assert b"its result is unknown" in process.stderr.read()


def test_a_command_runs_nowhere_else_while_its_node_takes_no_tasks(cli, nodes):
    def set_availability(availability):
        node = nodes[0].nodes.get("node2")
        node.update({**node.attrs["Spec"], "Availability": availability})

    set_availability("pause")
    done = cli(*shell("echo ran"))
    set_availability("active")
    assert done.code != 0
    assert not done.stdout
    assert "node2" in done.stderr


def test_an_image_of_a_web_server_needs_no_python_of_its_own(cli, cluster, tmp_path):
    (tmp_path / "Dockerfile").write_text(
        f"FROM {cluster.env['FUNKER_BASE']}\n"
        "RUN mv /usr/local/bin/python3 /usr/local/bin/server\n"
        'CMD ["server", "-m", "http.server", "8000"]\n'
    )
    cli.ok("deploy", tmp_path, "web", "--port=8000", *ON_WORKER, timeout=600)
    assert cli.ok(*shell("echo $FUNKER_NODE $TOKEN", "web")).stdout == "node2 s3cret\n"
    cli.ok("rm", "-y", "web")


@pytest.mark.parametrize(
    "step",
    [
        pytest.param("RUN install -D /bin/false /usr/local/sbin/python3", id="another python3"),
        pytest.param(f"RUN rm {REPLICA_LAUNCHER}\nENV FUNKER_SETS_SECRETS=", id="no launcher"),
    ],
)
def test_the_manager_needs_no_image(cli, nodes, step):
    manager, worker = nodes
    spec = manager.api.inspect_service("shop")["Spec"]
    container = spec["TaskTemplate"]["ContainerSpec"]
    dockerfile = f"FROM {worker.images.get(container['Image']).id}\nUSER root\n{step}"
    image, _ = worker.images.build(fileobj=io.BytesIO(dockerfile.encode()), rm=True)
    container |= {"Image": image.id, "Env": [v for v in container["Env"] if "TOKEN" not in v]}
    service = manager.api.create_service(
        spec["TaskTemplate"],
        name="copy",
        labels=spec["Labels"],
        mode=spec["Mode"],
        endpoint_spec=spec["EndpointSpec"],
    )
    try:
        assert cli.ok(*shell("echo $FUNKER_NODE", "copy")).stdout == "node2\n"
    finally:
        manager.api.remove_service(service["ID"])


def test_a_command_needs_no_anchor(cli, nodes):
    """Comes last, because the controller stays incomplete."""
    nodes[0].api.remove_service("funker_anchor")
    until(lambda: not nodes[0].api.containers(filters={"label": "funker.control=anchor"}))
    assert cli.ok("exec", "shop", "cat", stdin=b"\0\xff").stdout_bytes == b"\0\xff"
    until(lambda: not nodes[0].api.containers(all=True, filters={"label": "funker.relay"}))
