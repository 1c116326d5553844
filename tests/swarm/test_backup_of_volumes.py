"""A backup brings volumes and jobs back into a running swarm."""

import contextlib
import re
import shlex

from tests.swarm.volume_lab import VolumeLab, Writer
from tests.waiting import until

#: Adds numbered rows to a database in WAL mode, all the time.
DATABASE = """
import os, sqlite3, time
db = sqlite3.connect("/data/db", isolation_level=None)
db.execute("PRAGMA journal_mode = WAL")
db.execute("CREATE TABLE IF NOT EXISTS t (n INTEGER PRIMARY KEY, x)")
while True:
    time.sleep(0.002)
    db.execute("INSERT INTO t (x) VALUES (?)", (os.urandom(100),))
"""


@contextlib.contextmanager
def new_lab(shared_lab, directory, nodes):
    with (
        shared_lab.swarm(nodes=nodes) as cluster,
        contextlib.closing(VolumeLab(cluster, directory)) as lab,
    ):
        yield lab


def rows(lab, node):
    """Return the number of rows, after checking that none is missing in between."""
    code = "import sqlite3; db = sqlite3.connect('/data/db'); print(*db.execute(%r).fetchone())"
    query = "SELECT count(*), max(n), (SELECT * FROM pragma_integrity_check) FROM t"
    (container,) = lab.docker(node, "ps", "-q", "--filter=name=db.1").split()
    count, last, check = lab.docker(node, "exec", container, "python3", "-c", code % query).split()
    assert (count, check) == (last, "ok")
    return int(count)


@contextlib.contextmanager
def backed_up(lab, directory, node):
    """Back up a job, an app and a database on a node, while both write.

    Yields the words that restore them, the app's name, and a check of their data on a node.
    """
    funker, archive, key = lab.funker, directory / "a.age", directory / "key"
    funker.ok("backup", "--new-key", key)
    job = funker.ok("call", "funker.jobs", "do=submit", "function=add", "delay=3600").json["id"]
    anchor = lab.api.inspect_service("funker_anchor")["Spec"]["TaskTemplate"]["ContainerSpec"]
    lab.docker(
        *("node1", "service", "create", "--name=db", "--label=funker.backup=true", "--user=0"),
        *("--mount=source=db,target=/data", f"--constraint=node.hostname=={node}", "--init"),
        *("--entrypoint=python3", anchor["Image"], "-c", DATABASE),
    )
    with lab.app(node) as name:
        writer = Writer(lab, name)
        with writer.writing():
            until(lambda: len(writer.acknowledged) > 3, "some records")
            numbers, row_count = {*writer.acknowledged}, rows(lab, node)
            saved = funker.ok("backup", archive, "--json").json["volumes"]
        assert len(writer.acknowledged) == max(map(int, writer.acknowledged)), "a request failed"
        assert [(each["name"], each["node"]) for each in saved] == [("db", node), (name, node)]

        def check(home):
            assert {*until(lambda: lab.numbers(name))} >= numbers
            until(lambda: lab.docker(home, "ps", "-q", "--filter=name=db.1"), "the database")
            assert rows(lab, home) >= row_count
            until(lambda: lab.says("jobs ls -o name", job), "the job")
            until(lambda: lab.says("ls", "paused"), "the pause")

        parts = ("--volume", name, "--volume", "db", "--jobs")
        yield ("restore", archive, "--key", key, "-y", *parts), name, check


def test_a_restore_in_place_keeps_the_present_files(shared_lab, tmp_path):
    with new_lab(shared_lab, tmp_path, nodes=1) as lab:
        lab.funker.ok(*lab.up)
        with backed_up(lab, tmp_path, "node1") as (restore, name, check):
            assert "later" in lab.numbers(name, "later")
            restored = lab.funker.ok(*restore, timeout=300)
            check("node1")
            assert "later" not in lab.numbers(name)
            (kept,) = re.findall(rf"{name}-before-[\d-]+", restored.stdout)
            assert "later" in (lab.directory("node1", kept) / "numbers").read_text()


def test_one_restore_brings_back_an_app_its_database_and_the_jobs_of_a_lost_node(
    shared_lab, tmp_path
):
    with new_lab(shared_lab, tmp_path, nodes=3) as lab:
        lab.start(lab.funker.ok)
        lab.funker.ok("volume", "move", "funker_jobs", "node3")
        with backed_up(lab, tmp_path, "node3") as (restore, _, check):
            lab.cluster.lab("kill", "3")
            until(lambda: lab.state("node3") == "down", "the loss of node3")
            restored = lab.funker.ok(*restore, "--node", "node2", timeout=300)
            (command,) = re.findall("Run `docker (.+?)`", " ".join(restored.stderr.split()))
            lab.docker("node1", *shlex.split(command))
            check("node2")
