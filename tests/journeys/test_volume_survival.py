"""An app's records outlast an upgrade, faults of its node, prunes and killed moves."""

import contextlib

import pytest

from funker.backends.swarm.services.home_label import home_constraints
from funker.backends.swarm.volumes import store
from tests import releases
from tests.swarm.conftest import _an_engine_with_a_swarm, engine, shared_lab  # noqa: F401
from tests.swarm.volume_lab import VolumeLab, Writer
from tests.waiting import until

pytestmark = [pytest.mark.swarm, pytest.mark.nodes]


def test_every_acknowledged_record_stays_and_no_request_sees_an_empty_volume(shared_lab, tmp_path):  # noqa: F811
    (tmp_path / "release").mkdir()
    release = releases.unpacked(releases.RELEASES["0.3.0"], tmp_path / "release")
    with (
        shared_lab.swarm(nodes=3) as cluster,
        contextlib.closing(VolumeLab(cluster, tmp_path)) as lab,
    ):

        def old(*words):
            # That release has no `--reset`: each of its deploys starts from the defaults.
            return releases.funker(release, lab.environ, *(w for w in words if w != "--reset"))

        writer = Writer(lab, "notes")
        app = lab.words("notes", "notes", "--min=0", "--max=1", "--idle=1h")
        lab.start(old)
        with lab.availability("node1", "pause"), lab.availability("node2", "pause"):
            old(*app)
        old(*lab.words("notes-worker", "notes", "--worker"))
        old(*lab.words("spread", "spread", "--replicas=3"))
        until(writer.write, "the first record")

        def is_constrained(name):
            return home_constraints(lab.api.inspect_service(name)["Spec"])

        tasks = lab.running("notes") | lab.running("spread")
        with writer.writing():
            lab.funker.ok(*lab.up)
            until(lambda: all(map(is_constrained, ("notes", "notes-worker", "spread"))))
            until(lambda: store.load(lab.engine).record("notes").homes[0].stamp, "the holder")
        assert lab.running("notes") | lab.running("spread") == tasks
        labels = {label for node in lab.api.nodes() for label in node["Spec"]["Labels"]}
        assert not any(label.startswith(("funker.data.", "funker.no-volume.")) for label in labels)
        assert lab.says("ls", "`funker volume home spread NODE --force` chooses one")
        lab.funker.ok("rm", "-y", "spread")
        with writer.writing():
            lab.funker.ok(*app, "--idle=5s", "-e", "VERSION=2")
        assert is_constrained("notes")
        assert lab.nodes_of("notes") == {"node3"}

        for fault in ("partition", "reboot", "drain"):
            with writer.writing(), lab.fault(fault, "node3"):
                until(lambda: "its volume is unavailable" in lab.request("notes")[1], fault)
            assert lab.nodes_of("notes") == {"node3"}, fault

        lab.funker.ok("scale", "notes-worker=0")
        until(lambda: not lab.running("notes"), "sleep")
        lab.docker("node3", "volume", "prune", "--all", "--force")
        lab.docker("node3", "system", "prune", "--force")
        lab.docker("node3", "volume", "prune", "--all", "--force")
        lab.funker.ok("scale", "notes-worker=1")

        for step in ("stopping", "copying", "unpack", "pack", "switched"):
            with writer.writing():
                lab.kill_move("notes", "node2", step)
            assert lab.volume("notes")["homes"] == ["node2" if step == "switched" else "node3"]
        read = lab.directory("node2", "notes") / "read"
        until(lambda: {*read.read_text().split()} >= writer.acknowledged, "the worker")
        print(f"{len(writer.acknowledged)} acknowledged records")
