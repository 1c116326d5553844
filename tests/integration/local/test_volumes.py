"""The data of `dev` and `run`, and volumes on machines with and without namespaces."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from funker_runtime.sandbox import private_mounts
from funker_runtime.storage import volumes
from tests.integration.local.dev_process import dev_processes, request
from tests.journeys.hosting import APPS
from tests.journeys.test_volumes import BY_VARIABLE, COUNTER
from tests.ports import free_port


@pytest.fixture
def dev(machine):
    with dev_processes(machine.environ, machine.sources) as start:
        yield start


def test_deploy_dev_and_run_each_keep_their_own_volume(machine, dev):
    source = machine.write(COUNTER, funker_yaml="mounts: ['source=db,target=/srv/db']\n")
    body = json.dumps({"path": BY_VARIABLE.removeprefix("path=")})
    machine.backend.up({"FUNKER_HTTP": str(free_port())})
    machine.funker.ok("deploy", source)
    assert machine.funker.ok("call", "add", BY_VARIABLE).stdout == "1\n"
    for expected in "12":
        assert machine.funker.ok("run", source, "--call", body).stdout == f"{expected}\n"
        server = dev(source, cwd=source)
        assert (
            server.call("add-dev", body, headers={"Content-Type": "application/json"}) == expected
        )
        server.stop()
        assert f"its own volume db: {machine.root}/dev-data/" in server.output
    assert machine.funker.ok("call", "add", BY_VARIABLE).stdout == "2\n"
    (volume,) = machine.funker.ok("volume", "ls", "--json").json
    assert (volume["users"], volume["directory"]) == (["add"], f"{machine.root}/volumes/db")
    assert "has one node" in machine.funker("volume", "move", "db", "node2").stderr
    assert f"the volumes stay: {machine.root}/volumes" in machine.down()
    assert (machine.root / "volumes/db/calls.db").exists()


@pytest.mark.parametrize("is_in_source", [False, True])
def test_dev_keeps_the_rows_of_an_app_without_a_volume(machine, dev, is_in_source):
    source = shutil.copytree(APPS / "notes", machine.sources / "notes")
    database = source / "notes.db" if is_in_source else "notes.db"
    words = ("--public", "--port", free_port(), "--command", "python3 app.py")
    words += (f"-eDATABASE={database}", "--release-command", "python3 app.py add")

    def add():
        return int(request(f"{server.url_of('notes')}/add")[1])

    server = dev(source, *words, cwd=source)
    assert [add(), add()] == [2, 3]
    with server.printing("notes is up again"):
        (source / "edited").touch()
    assert add() == 5
    server.stop()
    assert server.output.count("is up again") == 1

    server = dev(source, *words, cwd=source)
    assert add() == 7
    server.stop()
    assert not list(machine.root.rglob("app.py"))


@pytest.mark.parametrize(
    "mount",
    [
        "type=tmpfs,target=/a",
        "type=bind,source=/srv,target=/a",
        "target=/a",
        "source=../keys,target=/a",
        "source=a,target=/a,volume-opt=device=:/export",
    ],
)
def test_a_deploy_refuses_other_mounts(machine, mount):
    machine.up()
    refused = machine.funker("deploy", machine.write(COUNTER), "--mount", mount)
    assert (refused.code, "only named volumes" in refused.stderr) == (2, True)


def test_a_deploy_refuses_a_target_that_would_stay_this_machine_s_directory(machine):
    machine.up()
    refused = machine.funker("deploy", machine.write(COUNTER), "--mount=source=a,target=/tmp")
    assert (refused.code, "the volume a can't be mounted at /tmp" in refused.stderr) == (1, True)
    assert machine.backend.deployed() == {}


def launch(script, mounts, *, has_namespaces=True):
    """Run a shell script like a replica, as an ordinary user. Returns its exit status."""
    if (pid := os.fork()) == 0:
        try:
            os.chdir("/")
            if os.getuid() == 0:
                os.setgid(65534)
                os.setuid(65534)
                private_mounts.ctypes.CDLL(None).prctl(4, 1)  # PR_SET_DUMPABLE, as after a login
            if not has_namespaces:
                private_mounts._CLONE_NEWUSER = 0
            os.environ[volumes.VARIABLE] = json.dumps(mounts)
            sys.executable = sys.base_prefix = volumes.__file__ = "/bin/sh"
            tempfile.tempdir = "/tmp"
            volumes.main(["/bin/sh", "-ec", script])
        finally:
            os._exit(99)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


@pytest.fixture
def directories():
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as outer,
        tempfile.TemporaryDirectory(dir="/tmp") as inner,
    ):
        for directory in (outer, inner):
            Path(directory).chmod(0o777)
        yield outer, inner


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("target", ["/funker-test", "/var/lib/funker-test/a", "/mnt"])
def test_an_ordinary_user_gets_volumes_at_their_targets(directories, target):
    if subprocess.run(["unshare", "-Urm", "true"], check=False).returncode:
        pytest.skip("this machine allows no user namespaces")
    outer, inner = directories
    existed = Path(target).exists()
    mounts = [[outer, target, False], [inner, f"{target}/inner", True]]
    # The sandbox creates a further namespace.
    script = f"touch {target}/file; unshare -Urm true; ! touch {target}/inner/file {inner}/file"
    assert launch(script, mounts) == 0
    assert [path.name for path in sorted(Path(outer).iterdir())] == ["file", "inner"]
    assert not any(Path(inner).iterdir())
    assert Path(target).exists() == existed


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_without_namespaces_only_the_directory_works(directories):
    script = f"test ! -e /funker-test; touch {directories[0]}/file"
    assert launch(script, [[directories[0], "/funker-test", False]], has_namespaces=False) == 0
