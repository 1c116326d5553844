"""Data on a named volume stays, on both backends. Funker warns of a database that is on none."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import sqlite3
import subprocess

import pytest

from tests.backend_cases import local, on_a_swarm, on_backends, on_both_backends, swarm
from tests.journeys.hosting import APPS
from tests.ports import free_port
from tests.waiting import until

COUNTER = """
    import os, sqlite3

    def handle(path):
        with sqlite3.connect(os.path.expandvars(path)) as db:
            db.execute("create table if not exists calls (x)")
            db.execute("insert into calls values (1)")
            return db.execute("select count(*) from calls").fetchone()[0]
"""
BY_VARIABLE = "path=$FUNKER_VOLUME_SRV_DB/calls.db"
INSTALL_TIMEOUT_S = 900
WARNING = "is on no volume, and will be deleted"


@pytest.fixture
def name(platform):
    """A name for a function and its volume."""
    name = f"notes-{secrets.token_hex(3)}"
    yield name
    if functions := platform.funker.ok("ls", "-q").stdout.split():
        platform.funker.ok("rm", "-y", *functions)
    if platform.backend.name == "swarm":
        subprocess.run(["docker", "volume", "rm", name], capture_output=True, check=False)


def notes_app(platform, name, database, dockerfile=None):
    """Return the arguments that deploy the app, and a function that adds a row."""
    source = shutil.copytree(APPS / "notes", platform.sources / name)
    arguments = ["deploy", source, "--public", "--port", str(free_port()), f"-eDATABASE={database}"]
    if dockerfile is None:
        arguments += ["--command", "python3 app.py"]
    else:
        lines = f'WORKDIR /code\nCOPY app.py .\n{dockerfile}\nCMD ["python3", "app.py"]\n'
        (source / "Dockerfile").write_text(f"FROM {os.environ['FUNKER_BASE']}\n{lines}")
    return arguments, lambda: platform.request(f"/function/{name}/add")[1]


@on_backends(
    ["isolation"],
    [
        local("container"),
        local("process", marks=pytest.mark.smoke),
        local("none"),
        swarm("process"),
    ],
)
def test_a_handler_s_rows_outlast_the_function(platform, name, isolation):
    funker, source = platform.funker, platform.write(COUNTER, name)
    deploy = ("deploy", source, "--isolation", isolation, f"--mount=source={name},target=/srv/db")
    funker.ok(*deploy)
    assert [funker.ok("call", name, BY_VARIABLE).stdout for _ in range(2)] == ["1\n", "2\n"]
    assert funker.ok(*deploy, "--json").json["outcome"] == "unchanged"

    removed = funker.ok("rm", "-y", name)
    if platform.backend.name == "local":
        assert f"stays: {platform.root}/volumes/{name}" in removed.stderr
    funker.ok(*deploy)
    assert funker.ok("call", name, BY_VARIABLE).stdout == "3\n"


@on_both_backends
def test_a_second_function_shares_the_volume_and_can_only_read_it(platform, name):
    funker, mount = platform.funker, f"source={name},target=/srv/db"
    funker.ok("deploy", platform.write(COUNTER, name), "--mount", mount)
    assert funker.ok("call", name, BY_VARIABLE).stdout == "1\n"
    reader = funker.ok("deploy", platform.sources / name, "reader", "--mount", f"{mount},ro")
    if "isn't at /srv/db" in reader.stderr:
        pytest.skip("this machine allows no user namespaces")

    assert funker.ok("call", name, "path=/srv/db/calls.db").stdout == "2\n"
    for path in (BY_VARIABLE, "path=/srv/db/calls.db"):
        refused = funker("call", "reader", path)
        assert "attempt to write a readonly database" in refused.stderr
        assert "--mount source=NAME" in refused.stderr


@on_backends(
    ["target", "database", "dockerfile"],
    [
        local("/app/data", "data/notes.db", None, id="in-app"),
        swarm("/app/data", "data/notes.db", None, id="in-app"),
        swarm("/data", "/data/notes.db", "VOLUME /data", id="without-user"),
        swarm("/data", "/data/a/notes.db", "RUN mkdir -p /data/a\nUSER nobody", id="with-user"),
    ],
)
def test_a_web_app_and_its_release_command_write_to_a_new_volume(
    platform, name, target, database, dockerfile
):
    deploy, add = notes_app(platform, name, database, dockerfile)
    deploy += [f"--mount=source={name},target={target}", "--release-command=python3 app.py add"]
    assert WARNING not in platform.funker.ok(*deploy).stderr
    assert add() == "2"
    assert WARNING not in platform.funker.ok(*deploy, "-eVERSION=2").stderr
    assert add() == "3"


@on_a_swarm
def test_an_image_s_volume_is_refused_until_it_has_the_mount_that_the_error_prints(platform, name):
    deploy, add = notes_app(platform, name, "/data/notes.db", "VOLUME /data")
    refused = platform.funker(*deploy)
    assert refused.code == 2
    assert f"--mount source={name}-data,target=/data" in refused.stderr
    assert name not in platform.funker.ok("ls", "-q").stdout
    platform.funker.ok(*deploy, f"--mount=source={name},target=/data")
    assert add() == "1"
    platform.funker.ok("restart", name)
    assert add() == "2"
    assert "docker cp" in platform.funker(*deploy).stderr
    platform.funker.ok(*deploy, "--label=funker.disposable=/data")


@on_a_swarm
def test_a_bind_mount_and_a_volume_with_files_keep_their_owners(platform, name, tmp_path):
    def docker(*words):
        return subprocess.check_output(["docker", *words], text=True)

    base = os.environ["FUNKER_BASE"]
    docker("run", "--rm", "--network=none", f"-v{name}:/full", base, "touch", "/full/file")
    owners = "import os\ndef handle(): return [os.stat(p).st_uid for p in ('/full', '/bind')]"
    mounts = (f"source={name},target=/full", f"type=bind,source={tmp_path},target=/bind")
    platform.funker.ok("deploy", platform.write(owners, name), *(f"--mount={m}" for m in mounts))
    assert json.loads(platform.funker.ok("call", name).stdout) == [0, 0]


@on_backends(["dockerfile"], [local(None), swarm("RUN chmod 777 .", id="dockerfile")])
def test_urgent_and_one_off_commands_warn_of_a_database_that_they_delete(
    platform, name, dockerfile
):
    funker = platform.funker
    deploy, add = notes_app(platform, name, "notes.db", dockerfile)
    released = funker.ok(*deploy, "--release-command=python3 app.py add").stderr
    assert f"notes.db {WARNING} with the command's files" in released
    assert f"notes.db {WARNING}" in funker.ok("exec", name, "--", "python3", "app.py", "add").stderr
    funker.ok(*deploy, "-eVERSION=2")
    warning = f"the database {'/code' if dockerfile else '/app'}/notes.db {WARNING}"

    for command in (["rollback", name], ["rm", "-y", name]):
        until(lambda: WARNING not in funker.ok("ls").stderr)
        assert add() == "1"
        until(lambda: f"{name}: {warning}" in funker.ok("ls").stderr)
        assert WARNING in "".join(line.text for line in platform.backend.logs(name))
        assert warning in funker.ok(*command).stderr


@on_backends(
    ["database", "dockerfile"],
    [
        local("notes.db", None, id="in-app"),
        swarm("/srv/notes.db", "RUN chmod 777 /srv", id="elsewhere"),
    ],
)
def test_no_command_deletes_a_database_until_it_is_disposable(
    platform, name, database, dockerfile, tmp_path
):
    funker, path = platform.funker, os.path.join("/app", database)  # noqa: PTH118
    deploy, add = notes_app(platform, name, database, dockerfile)
    deploy.append("--min=0")
    funker.ok(*deploy)
    assert add() == "1"
    until(lambda: WARNING in funker.ok("ls").stderr)

    deploy.append("--idle=1s")
    funker.ok(*deploy)  # it replaces no replica
    until(lambda: f"its database {path} is on no volume" in funker.ok("inspect", name).stdout)
    changed = [*deploy, "-eVERSION=2"]
    stops = (["restart", name], ["sleep", name], ["scale", f"{name}=0"])
    for command in (changed, [*changed, "--dry-run"], *stops):
        refused = funker(*command)
        assert (refused.code, f"would delete {path}" in refused.stderr) == (1, True), refused
    assert add() == "2"

    rescue = next(part for part in refused.stderr.split("`") if "notes.db*" in part)
    subprocess.run(["sh", "-c", rescue], cwd=tmp_path, check=True)
    with contextlib.closing(sqlite3.connect(tmp_path / "notes.db")) as rescued:
        assert rescued.execute("select count(*) from notes").fetchone() == (2,)

    consent = f"--label funker.disposable={path}"
    assert consent in refused.stderr
    funker.ok(*changed, *consent.split())
    add()
    until(lambda: not platform.backend.find(name).wanted)


@pytest.mark.parametrize(
    "options",
    [("--isolation", "process", "--preload"), ("--isolation", "container", "--no-read-only")],
)
def test_the_log_warns_of_a_database_that_ends_with_its_call(platform, name, options):
    platform.funker.ok("deploy", platform.write(COUNTER, name), *options)
    assert platform.funker.ok("call", name, "path=calls.db").stdout == "1\n"
    until(lambda: any(f"calls.db {WARNING}" in line.text for line in platform.backend.logs(name)))


@on_both_backends
def test_django_keeps_its_rows_through_sleep_a_deploy_a_rollback_and_exec(platform, name):
    funker = platform.funker
    source = shutil.copytree(APPS.with_name("real_apps") / "django_users", platform.sources / name)
    (source / ".env").write_text(f"VOLUME={name}\n")

    def users(query=""):
        return platform.request(f"/function/{name}/{query}")[1]

    def sleep():
        until(lambda: (function := platform.backend.find(name)).wanted + function.running == 0)

    funker.ok("deploy", source, timeout=INSTALL_TIMEOUT_S)
    assert users("?add=ada") == "1: ada"
    sleep()
    assert users() == "1: ada"

    code = source / "manage.py"
    code.write_text(code.read_text().replace("VERSION = 1", "VERSION = 2"))
    funker.ok("deploy", source, timeout=INSTALL_TIMEOUT_S)
    until(lambda: users() == "2: ada")
    assert users("?add=bob") == "2: ada bob"
    funker.ok("rollback", name)
    until(lambda: users() == "1: ada bob")

    create = ("createsuperuser", "--noinput", "--username=root", "--email=root@example.com")
    funker.ok("exec", name, "--", "python3", "manage.py", *create)
    assert users() == "1: ada bob root"
