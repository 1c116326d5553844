"""A backup brings volumes and jobs back into a running swarm."""

import contextlib
import itertools
import re
import shlex
import threading
import time

import psycopg
import pytest

from funker.backup.scheduled import names
from tests import postgres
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
#: Like `volume_lab.APP`, with SQLite.
SQLITE_APP = """
import contextlib, sqlite3

def handle(number=""):
    with contextlib.closing(sqlite3.connect("/data/db", isolation_level=None)) as db:
        db.executescript("PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS t (n)")
        if number:
            db.execute("INSERT INTO t VALUES (?)", (str(number),))
        return db.execute("SELECT group_concat(n, ' ') FROM t").fetchone()[0]
"""
#: Keeps changing a large file, so that the pause of a backup takes a while.
LARGE_FILE = """
import os, time
file = os.open("/data/large", os.O_RDWR | os.O_CREAT)
os.write(file, b"x" * 2**28)
while True:
    time.sleep(0.01)
    os.pwrite(file, os.urandom(8), 0)
"""


@contextlib.contextmanager
def new_lab(shared_lab, directory, nodes):
    with (
        shared_lab.swarm(nodes=nodes) as cluster,
        contextlib.closing(VolumeLab(cluster, directory)) as lab,
    ):
        yield lab


def start_writer(lab, node, code):
    anchor = lab.api.inspect_service("funker_anchor")["Spec"]["TaskTemplate"]["ContainerSpec"]
    lab.docker(
        *("node1", "service", "create", "--name=db", "--label=funker.backup=true", "--user=0"),
        *("--mount=source=db,target=/data", f"--constraint=node.hostname=={node}", "--init"),
        *("--entrypoint=python3", anchor["Image"], "-c", code),
    )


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
    start_writer(lab, node, DATABASE)
    with lab.app(node) as name:
        writer = Writer(lab, name)
        with writer.writing():
            until(lambda: len(writer.acknowledged) > 3, "some records")
            numbers, row_count = {*writer.acknowledged}, rows(lab, node)
            saved = funker.ok("backup", archive, "--json").json["volumes"]
        assert len(writer.acknowledged) == max(map(int, writer.acknowledged)), "a request failed"
        assert [(each["name"], each["node"]) for each in saved[1:]] == [("db", node), (name, node)]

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


def test_a_volume_that_was_given_up_is_not_saved_while_it_is_empty(shared_lab, tmp_path):
    with new_lab(shared_lab, tmp_path, nodes=1) as lab:
        funker, key = lab.funker, ("--key", tmp_path / "key")
        funker.ok(*lab.up)
        funker.ok("backup", "--new-key", key[1])
        with lab.app("node1") as name:
            (lab.directory("node1", name) / "numbers").unlink()
            funker.ok("volume", "home", name, "node1", "--empty")
            assert lab.says(f"backup {tmp_path / 'a'}", "empty since its data was given up")
            (lab.directory("node1", name) / "new").touch()
            funker.ok("backup", tmp_path / "a")
            restored = funker.ok("restore", tmp_path / "a", *key, "-y", "--volume", name)
            assert "was given up" in restored.stderr
            assert "the restored data is from" in restored.stdout


def test_a_copier_that_is_killed_during_the_pause_leaves_nothing_paused(shared_lab, tmp_path):
    with new_lab(shared_lab, tmp_path, nodes=1) as lab:
        lab.funker.ok(*lab.up)
        lab.funker.ok("backup", "--new-key", tmp_path / "key")
        start_writer(lab, "node1", LARGE_FILE)
        events = lab.api.events(filters={"event": "pause"}, until=int(time.time()) + 240)
        with contextlib.closing(events), lab.funker.started("backup", tmp_path / "a") as backup:
            next(events)
            (copier,) = lab.api.containers(filters={"name": "funker-backup-pack"})
            lab.api.kill(copier["Id"])
            assert lab.api.containers(filters={"status": "paused"})
            until(lambda: not lab.api.containers(filters={"status": "paused"}), "the pause's end")
            assert b"incomplete: it lacks db" in backup.communicate(timeout=120)[1]
        lab.funker.ok("backup", tmp_path / "a")
        assert not lab.api.services(filters={"name": "funker-backup"})


def start_postgresql(lab, directory, node):
    if (programs := postgres.programs()) is None:
        pytest.skip("PostgreSQL isn't installed: apt-get install postgresql")
    image = f"{lab.cluster.registry}/postgres"
    postgres.write_image(programs, directory / "postgres.tar")
    lab.docker("node1", "import", directory / "postgres.tar", image)
    lab.docker("node1", "push", image)
    script = f"""[ -e /data/PG_VERSION ] || {programs}/initdb --no-sync -A trust /data
        echo host all all all trust > /data/pg_hba.conf
        exec {programs}/postgres -D /data -h 0.0.0.0 -k /data"""
    lab.docker(
        *("node1", "service", "create", "--name=db", "--label=funker.backup=true"),
        *("--mount=source=db,target=/data", f"--constraint=node.hostname=={node}"),
        *("--publish=mode=host,published=5432,target=5432", "--user=postgres"),
        *(image, "/bin/sh", "-c", script),
    )


def connect(lab, node):
    def attempt():
        with contextlib.suppress(psycopg.OperationalError):
            return psycopg.connect(host=host, user="postgres", autocommit=True, connect_timeout=3)

    host = lab.api.inspect_node(node)["Status"]["Addr"]
    return until(attempt, f"PostgreSQL on {node}")


@contextlib.contextmanager
def writing_to_both(lab, name, database):
    """Yield the time at which each number was acknowledged, by the app and by the database."""
    acknowledged, failed, is_done = {}, [], threading.Event()

    def write():
        for number in itertools.count(2):
            if is_done.wait(0.2):
                return
            database.execute("INSERT INTO t VALUES (%s)", (number,))
            if lab.numbers(name, number):
                acknowledged[number] = time.time()
            else:
                failed.append(number)

    database.execute("CREATE TABLE t (n integer PRIMARY KEY)")
    (thread := threading.Thread(target=write)).start()
    try:
        yield acknowledged
        assert thread.is_alive()
    finally:
        is_done.set()
        thread.join()
    assert not failed


def test_one_restore_brings_back_an_app_its_database_and_the_jobs_of_a_lost_node(
    shared_lab, tmp_path
):
    (directory := tmp_path / "archives").mkdir()
    key = ("--key", tmp_path / "key")

    def archives_since(start):
        archives = names.archives(path.name for path in directory.iterdir())
        return [archive for archive in archives if archive.created > start]

    with new_lab(shared_lab, tmp_path, nodes=3) as lab:
        funker = lab.funker
        lab.start(funker.ok)
        funker.ok("volume", "move", "funker_jobs", "node3")
        funker.ok("backup", "--new-key", key[1])
        job = funker.ok("call", "funker.jobs", "do=submit", "function=add", "delay=3600").json["id"]
        start_postgresql(lab, tmp_path, "node3")
        (lab.source / "handler.py").write_text(SQLITE_APP)
        with lab.app("node3") as name:
            funker.ok(
                "up", "--backup", directory, "--backup-schedule=@every 30s", "--backup-keep=1"
            )
            with connect(lab, "node3") as database, writing_to_both(lab, name, database) as times:
                until(lambda: len(times) > 3, "some records")
                begun = time.time()
                last = until(lambda: archives_since(begun), "a backup", within=240)[-1]
            numbers = {number for number, at in times.items() if at < last.created}
            lab.cluster.lab("kill", "3")
            lost = time.time()
            until(lambda: archives_since(lost), "an incomplete backup", within=240)
            until(lambda: lab.says("ls", "the last backup lacks funker_jobs"), "the warning")

            parts = ("--volume", name, "--volume", "db", "--jobs", "--node", "node2")
            restored = funker.ok("restore", directory, *key, "-y", *parts, timeout=300)
            (command,) = re.findall("Run `docker (.+?)`", " ".join(restored.stderr.split()))
            lab.docker("node1", *shlex.split(command))
            assert {*map(int, until(lambda: lab.numbers(name)))} >= numbers
            with connect(lab, "node2") as database:
                assert {n for (n,) in database.execute("SELECT n FROM t")} >= numbers
            until(lambda: lab.says("jobs ls -o name", job), "the job")
            until(lambda: lab.says("ls", "paused"), "the pause")
