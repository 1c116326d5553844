"""Whatever mounts a local volume runs on its home node, or waits. On three nodes."""

import contextlib
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.backends.swarm.volumes import guard, store
from tests.notification_servers import address_for_containers, webhook
from tests.swarm.volume_lab import VolumeLab, Writer
from tests.waiting import WAIT_TIMEOUT_S, until

SLEEPS = ("--min=0", "--max=1", "--idle=3s")
GREETER = "sh -c 'echo hello; exec sleep 600'"


@pytest.fixture(scope="module")
def lab(shared_lab, tmp_path_factory):
    directory = tmp_path_factory.mktemp("volumes")
    with (
        shared_lab.swarm(nodes=3) as cluster,
        contextlib.closing(VolumeLab(cluster, directory)) as lab,
    ):
        lab.start(lab.funker.ok)
        yield lab


@pytest.mark.parametrize("fault", ["drain", "partition", "reboot"])
def test_an_app_and_its_worker_wait_for_their_node_and_everybody_is_told(lab, fault):
    with lab.app("node3") as name:
        lab.funker.ok(*lab.words(f"{name}-worker", name, "--worker", "--update-order=stop-first"))
        record = store.load(lab.engine).record(name)
        with lab.fault(fault, "node3"):
            until(lambda: "its volume is unavailable" in lab.request(name)[1], "the error")
            assert lab.request(name)[0] == 503
            for command in ("ls", "nodes", "volume ls", f"restart {name}", f"exec {name} -- true"):
                assert lab.says(command, f"{name} is on node3, which is d"), command
            assert not lab.says("ls", "funker volume home")
            assert lab.says(f"volume home {name} node2 --empty", "node3 is still in the swarm")
            # After any write, the swarm itself never schedules the waiting task.
            lab.docker("node1", "service", "update", "-d", "--label-add=team=shop", name)
        assert until(lambda: lab.numbers(name)) == ["1"]
        assert lab.nodes_of(name) == {"node3"}
        assert store.load(lab.engine).record(name) == record


def test_a_volume_is_found_and_checked_on_a_node_whose_logs_the_swarm_skips(lab):
    lab.end_old_connection_late("node3")
    with lab.app("node3") as name:
        assert lab.nodes_of(name) == {"node3"}
        with lab.fault("drain", "node3"):
            until(lambda: "its volume is unavailable" in lab.request(name)[1], "the error")
        assert until(lambda: lab.numbers(name)) == ["1"]
        assert lab.funker.ok("exec", name, "--", "cat", "/data/numbers").stdout == "1 "
        lab.funker.ok(*lab.words(f"{name}-worker", name, "--worker", "--command", GREETER))
        assert lab.says(f"logs {name}-worker", "hello")
        assert lab.skips_logs("node3")


def test_a_bind_mount_has_its_home_on_the_only_node_with_the_path(lab, tmp_path):
    script = "mount -t tmpfs none $0 && mkdir -m 777 $0/data && echo 7 > $0/data/numbers"
    on_node3 = ["nsenter", "--mount", f"--target={lab.engine_pid('node3')}"]
    subprocess.run([*on_node3, "sh", "-c", script, tmp_path], check=True)
    mount = f"--mount=type=bind,source={tmp_path}/data,target=/data"
    assert "searched" not in lab.funker.ok("deploy", str(lab.source), "bound", mount).stderr
    assert lab.nodes_of("bound") == {"node3"}
    assert lab.funker.ok("exec", "bound", "--", "cat", "/data/numbers").stdout == "7\n"
    assert lab.says(f"volume home {tmp_path}/data node2 --force", "node2 has no files")
    lab.funker.ok("rm", "-y", "bound")


def test_a_stop_first_worker_with_a_volume_runs_once_through_a_partition_that_is_notified(lab):
    once = 'sh -c \'flock -n /data/lock sh -c "trap : TERM; while :; do sleep 1; done" || '
    once += "test $? != 1 || touch /data/twice'"
    with lab.app("node3") as name, webhook(address_for_containers(lab.engine.client)) as hook:
        lab.funker.ok("up", "--notify", hook.url)
        options = ("--worker", "--update-order=stop-first", "--command", once)
        lab.funker.ok(*lab.words(f"{name}-worker", name, *options))
        first = lab.running(f"{name}-worker")
        with lab.fault("partition", "node3"):
            ways_out = "node3 is back. If it is lost, run 'funker restore"
            until(lambda: ways_out in "".join(hook.messages), "a notification", within=180)
        until(lambda: lab.running(f"{name}-worker") - first, "the next replica")
        assert not lab.running(f"{name}-worker") & first
        assert not (lab.directory("node3", name) / "twice").exists()


def test_a_replica_that_returns_from_a_partition_does_not_serve_a_copy_that_was_given_up(lab):
    with lab.app("node3") as name:
        writer = Writer(lab, name)
        with contextlib.ExitStack() as stack:
            with lab.fault("partition", "node3"):
                lab.funker.ok("volume", "home", name, "node2", "--empty", "--force")
                lab.funker.ok("scale", f"{name}=1")
                stack.enter_context(writer.writing())
            until(lambda: not lab.docker("node3", "ps", "-q", f"--filter=name={name}"), "its stop")
        assert (lab.directory("node3", name) / "numbers").read_text() == "1 "


def test_a_canary_a_release_command_and_exec_run_at_the_home(lab):
    with lab.app("node2") as name:
        release = "--release-command=sh -c 'echo 2 >> /data/numbers'"
        with lab.funker.started(*lab.words(name, name, release, "--canary=50%")) as deploy:
            until(lambda: lab.running(f"{name}--next."), "the canary")
            assert lab.nodes_of(name) == {"node2"}
            deploy.kill()
        assert lab.funker.ok("exec", name, "--", "cat", "/data/numbers").stdout == "1 2\n"


def test_an_app_that_may_run_anywhere_stays_stopped_if_its_migrations_node_is_cut_off(lab):
    options = ["--label=funker.shared-volumes=true", "--update-order=stop-first"]
    options.append("--constraint=node.hostname!=node1")
    with (
        lab.app("node2", *options) as name,
        lab.funker.started(
            *lab.words(name, name, *options, "--release-command=sleep 600")
        ) as deploy,
    ):
        (task,) = until(lambda: lab.running(f"{name}-"), "the migration")
        node = lab.api.inspect_node(lab.api.inspect_task(task)["NodeID"])["Description"]["Hostname"]
        with lab.fault("partition", node):
            assert b"stays stopped" in deploy.communicate(timeout=WAIT_TIMEOUT_S)[1]
            assert lab.request(name)[0] != 200
            assert not lab.running(f"{name}.")


def test_simultaneous_first_deploys_agree_on_one_home(lab):
    names = [f"race-{number}" for number in range(3)]
    with ThreadPoolExecutor() as pool:
        [*pool.map(lambda name: lab.funker.ok(*lab.words(name, "race", "--replicas=2")), names)]
    (home,) = lab.nodes_of("race-")
    assert (lab.volume("race")["homes"], lab.volume("race")["users"]) == ([home], names)
    lab.funker.ok("rm", "-y", *names)
    lab.docker(home, "volume", "rm", "race")


def test_no_prune_takes_the_volume_of_a_sleeping_app_until_that_is_removed(lab):
    with lab.app("node2", *SLEEPS) as name, lab.app("node2") as other:
        until(lambda: lab.is_asleep(name), "sleep")
        lab.prune("node2")
        assert lab.numbers(name) == ["1"]
        container = lab.docker("node2", "ps", "-ql", f"--filter=name={guard.NAME}")
        (details,) = json.loads(lab.docker("node2", "inspect", container))
        assert not any(mount["RW"] for mount in details["Mounts"])
        status = lab.docker("node2", "exec", container, "cat", "/proc/1/status")
        assert "CapEff:\t0000000000000000" in status
        routes = lab.docker("node2", "exec", container, "cat", "/proc/net/route").splitlines()
        assert "00000000" not in [route.split()[1] for route in routes], "a default route"
        assert "hasn't confirmed" not in lab.funker.ok("rm", "-y", name).stderr
        lab.docker("node2", "volume", "rm", name)
        assert lab.numbers(other) == ["1"]
        lab.funker.ok(*lab.words(name, name))
        assert lab.numbers(name) == ["none"]


@pytest.mark.parametrize("options", [SLEEPS, ("--replicas=1",)], ids=["asleep", "awake"])
def test_nothing_starts_on_a_volume_that_was_pruned_on_a_drained_node(lab, options):
    with lab.app("node3", *options) as name:
        until(lambda: options != SLEEPS or lab.is_asleep(name), "sleep")
        with lab.fault("drain", "node3"):
            until(lambda: not lab.docker("node3", "ps", "-q"), "an empty node")
            lab.prune("node3")

        def is_reported():
            assert lab.request(name)[0] == 503
            return lab.says("ls", f"its volume {name} on node3 was deleted or replaced")

        until(is_reported)
        assert lab.funker("scale", f"{name}=2").code == 125
        assert not lab.running(name)
        assert lab.says(f"volume home {name} node3", "add `--empty`")
        start = f"{name}=auto" if options == SLEEPS else f"{name}=1"
        assert lab.says(f"volume home {name} node3 --empty", f"run `funker scale {start}`")
        lab.funker.ok("scale", start)
        assert until(lambda: lab.numbers(name)) == ["none"]


def test_a_node_that_joins_again_is_the_home_of_the_volumes_that_it_still_has(lab):
    with lab.app("node3") as kept, lab.app("node3") as lost:
        lab.docker("node3", "swarm", "leave")
        lab.api.remove_node("node3", force=True)
        until(lambda: lab.says("ls", "node3, which has left the swarm"))
        lab.docker("node3", "container", "prune", "--force")
        lab.docker("node3", "volume", "rm", lost)
        token = lab.api.inspect_swarm()["JoinTokens"]["Worker"]
        lab.docker("node3", "swarm", "join", "--token", token, lab.address)
        assert until(lambda: lab.numbers(kept)) == ["1"]
        assert lab.request(lost)[0] == 503
        lab.funker.ok("volume", "home", lost, "node2", "--empty")
        lab.funker.ok("scale", f"{lost}=1")
        assert until(lambda: lab.numbers(lost)) == ["none"]


def test_a_move_takes_all_users_along_and_keeps_the_original(lab):
    with lab.app("node2", "--mount=source=second,target=/second") as name:
        lab.funker.ok(*lab.words(f"{name}-worker", name, "--worker"))
        original = lab.directory("node2", name)
        (original / "private").write_text("secret")
        os.chown(original / "private", 70, 71)
        (original / "private").chmod(0o4700)
        os.link(original / "private", original / "link")
        os.setxattr(original / "private", "user.note", b"kept")
        with (original / "sparse").open("wb") as sparse:
            sparse.truncate(2**36)
        moved = lab.funker.ok("volume", "move", name, "node3").stdout
        assert moved == f"moved {name} to node3\nmoved second to node3\n"
        assert until(lambda: lab.numbers(name, 2)) == ["1", "2"]
        copy = lab.directory("node3", name)
        status = (copy / "link").stat()
        assert (status.st_uid, status.st_mode & 0o7777, status.st_nlink) == (70, 0o4700, 2)
        assert os.getxattr(copy / "link", "user.note") == b"kept"
        assert (copy / "sparse").stat().st_blocks < 100
        until(lambda: (copy / "read").read_text() == "1 2 ", "the worker")
        assert (original / "numbers").read_text() == "1 "
        assert (lab.volume(name)["homes"], lab.volume(name)["copies"]) == (["node3"], ["node2"])
        assert lab.says(f"volume move {name} node2", "`--replace` deletes them first")
        lab.funker.ok("volume", "move", name, "node2", "--replace", "-y")
        assert until(lambda: lab.numbers(name)) == ["1", "2"]


def test_home_gives_up_newer_data_only_by_force_and_no_later_write_goes_there(lab):
    with lab.app("node2") as name:
        assert lab.says(f"volume home {name} node3 --empty", "node2 is still in the swarm")
        assert lab.says(f"volume home {name} node3 --empty --force", "on node2 stays there")
        assert lab.request(name, 9)[0] == 503
        for command in (
            f"update {name} -e A=1",
            f"keys rotate {name}",
            " ".join(lab.words(name, name)),
        ):
            assert lab.says(command, "got an empty home"), command
        assert lab.says(f"restart {name}", "no replicas to restart")
        assert not [*lab.directory("node3", name).iterdir()]
        lab.funker.ok("exec", name, "--", "sh", "-c", "echo 7 > /data/numbers")
        lab.funker.ok("scale", f"{name}=1")
        assert until(lambda: lab.numbers(name, 2)) == ["7", "2"]
        assert lab.says("volume ls", "node2 (home until 20")
        assert lab.says(f"volume home {name} node2", "unlike node2 (home until 20")
        lab.funker.ok("volume", "home", name, "node2", "--force")
        assert until(lambda: lab.numbers(name, 3)) == ["1", "3"]


@contextlib.contextmanager
def outside_writer(lab, name):
    script = f"while :; do date +%N >> {lab.directory('node2', name)}/log; sleep 0.01; done"
    with subprocess.Popen(["sh", "-c", script]) as writer:
        try:
            yield
        finally:
            writer.kill()


@contextlib.contextmanager
def full_disk(lab, name):
    (lab.directory("node2", name) / "large").write_bytes(os.urandom(2**20) * 200)
    lab.docker("node3", "volume", "create", name)
    filler = lab.directory("node3", name).parent / "filler"
    space = os.statvfs(filler.parent)
    if filler.parent.stat().st_dev == lab.directory("node2", name).stat().st_dev:
        pytest.skip("needs a disk for each node")
    try:
        with filler.open("wb") as file:
            with pytest.raises(OSError, match="No space"):
                os.posix_fallocate(file.fileno(), 0, space.f_blocks * space.f_frsize)
            file.truncate(filler.stat().st_size - 100 * 2**20)
        yield
    finally:
        filler.unlink()


def test_a_move_to_a_full_disk_is_refused_before_anything_stops(lab):
    with lab.app("node2") as name, full_disk(lab, name):
        replicas = lab.running(name)
        assert lab.says(f"volume move {name} node3", "more free disk space")
        assert lab.running(name) == replicas


def test_a_failed_move_leaves_the_home_and_can_be_repeated(lab):
    with lab.app("node2") as name:
        with outside_writer(lab, name):
            message = " ".join(lab.funker("volume", "move", name, "node3").stderr.split())
        assert re.search("(differs|has changed).*The home is still node2", message)
        assert until(lambda: lab.numbers(name)) == ["1"]
        assert lab.volume(name)["incomplete"] == ["node3"]
        assert lab.funker("volume", "home", name, "node3").code == 125
        lab.funker.ok("volume", "move", name, "node3")
        assert until(lambda: lab.numbers(name)) == ["1"]


STACK = """
version: "3.8"
services:
  app:
    image: {image}
    environment: {{FUNKER_ISOLATION: none, FUNKER_FUNCTION: "{{{{.Service.Name}}}}"}}
    user: root
    networks: [funker]
    secrets: [funker-client-key]
    volumes: ["data:/data"]
    deploy:
      labels: {{funker.function: "true", funker.http.public: "true"}}
      endpoint_mode: dnsrr
      placement: {{constraints: ["{constraint}"]}}
volumes: {{data: {{}}}}
networks: {{funker: {{external: true}}}}
secrets: {{funker-client-key: {{external: true}}}}
"""


def test_a_stacks_function_loads_only_while_its_file_confines_it_to_its_home(lab):
    image = lab.funker.ok("push", str(lab.source), "--registry", lab.cluster.registry).stdout

    def deploy(constraint):
        text = STACK.format(image=image.strip(), constraint=constraint)
        lab.docker("node1", "stack", "deploy", "--resolve-image=never", "-c-", "shop", stdin=text)

    deploy("node.hostname==node2")
    assert until(lambda: lab.numbers("shop_app", 1)) == ["1"]
    deploy("node.hostname!=node2")
    until(lambda: lab.says("logs shop_app", "not loading shop_app: its volume"), "the refusal")
    assert lab.request("shop_app", 2)[0] == 503
    deploy("node.platform.os==linux")
    constraint = lab.volume("shop_data")["constraint"]
    assert lab.says("ls", f"Add the placement constraint {constraint} to its stack file")
    placement = lab.api.inspect_service("shop_app")["Spec"]["TaskTemplate"]["Placement"]
    assert placement["Constraints"] == ["node.platform.os==linux"]
    deploy(constraint)
    assert until(lambda: lab.numbers("shop_app", 3)) == ["1", "3"]
    lab.api.remove_service("shop_app")


def test_a_mount_with_other_options_than_its_volume_is_refused(lab):
    with lab.app("node3") as name:
        mount = f"--mount=source={name},target=/data,volume-opt=type=tmpfs,volume-opt=device=tmpfs"
        assert lab.says(f"deploy {lab.source} {name} --public {mount}", "node3 has other options")
        assert until(lambda: lab.numbers(name)) == ["1"]


def adopt(lab, name, constraint):
    """Create an adopted service that logs its starts on a volume of the same name."""
    anchor = lab.api.inspect_service("funker_anchor")["Spec"]["TaskTemplate"]["ContainerSpec"]
    lab.docker(
        *("node1", "service", "create", "-d", f"--name={name}", "--label=funker.enable=true"),
        *(f"--mount=source={name},target=/data", f"--constraint={constraint}", "--user=0"),
        *("--init", "--entrypoint=sh", anchor["Image"]),
        *("-c", "echo start >> /data/log; exec sleep infinity"),
    )
    until(lambda: lab.running(f"{name}.") and store.load(lab.engine).record(name), "its home")


def test_an_adopted_service_that_was_written_during_a_drain_returns_with_the_same_spec(lab):
    adopt(lab, "cache", "node.hostname==node3")
    with lab.fault("drain", "node3"):
        until(lambda: "no suitable node" in lab.docker("node1", "service", "ps", "cache"))
        lab.docker("node1", "service", "update", "-d", "--label-add=team=shop", "cache")
        spec = lab.api.inspect_service("cache")["Spec"]
        with lab.availability("node2", "pause"):  # the scheduler runs, and drops the task
            until(lambda: not lab.docker("node3", "ps", "-q"), "an empty node")
            lab.funker.ok("nodes")
    log = lab.directory("node3", "cache") / "log"
    until(lambda: log.read_text() == "start\n" * 2, "its second start")
    service = lab.api.inspect_service("cache")
    assert service["PreviousSpec"] == spec | {"Mode": {"Replicated": {"Replicas": 0}}}
    assert service["Spec"] == spec
    lab.api.remove_service("cache")


def test_rm_names_a_node_that_could_not_release_the_volume(lab):
    with lab.app("node3") as name, lab.fault("partition", "node3"):
        message = lab.funker.ok("rm", "-y", name).stderr
    assert f"node3 hasn't confirmed that it has released {name}" in message


def test_an_adopted_service_moves_only_with_its_owners_constraint(lab):
    pinned = "node.hostname==node2"
    adopt(lab, "db", pinned)
    constraint = lab.volume("db")["constraint"]
    assert lab.says("volume move db node3", f"use the placement constraint {constraint}")
    change = (f"--constraint-rm={pinned}", f"--constraint-add={constraint}")
    lab.docker("node1", "service", "update", *change, "db")
    spec = lab.api.inspect_service("db")["Spec"]
    lab.funker.ok("volume", "move", "db", "node3")
    original, copy = (lab.directory(node, "db") / "log" for node in ("node2", "node3"))
    until(lambda: copy.read_text() == original.read_text() + "start\n", "a start with its data")
    assert lab.api.inspect_service("db")["Spec"] == spec
    lab.api.remove_service("db")


def test_the_job_store_moves_with_its_jobs(lab):
    job = lab.funker.ok("call", "funker.jobs", "do=submit", "function=add", "delay=3600").json["id"]
    for node in ("node2", "node1"):
        lab.funker.ok("volume", "move", "funker_jobs", node, "--replace", "-y")
        assert lab.volume("funker_jobs")["homes"] == [node]
        assert lab.docker(node, "ps", "-q", "--filter=name=funker_jobs")
        until(lambda: lab.says("jobs ls -o name", job), "the job")


def test_down_lets_go_of_volumes_and_up_notices_one_that_is_gone(lab):
    with lab.app("node2", *SLEEPS) as name:
        until(lambda: lab.is_asleep(name), "sleep")
        down = lab.funker.ok("down", "-y")
        try:
            assert "hasn't confirmed" not in down.stderr
            assert not lab.docker("node2", "ps", "-a", f"--filter=volume={name}").splitlines()[1:]
            lab.docker("node2", "volume", "rm", name)
        finally:
            lab.start(lab.funker.ok)
        assert lab.request(name)[0] == 503
        until(lambda: lab.says("ls", "was deleted or replaced"))
