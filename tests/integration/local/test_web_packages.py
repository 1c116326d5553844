"""Web apps and build commands with the real package managers."""

from __future__ import annotations

import json
import os
import shutil
import subprocess

import pytest

from funker.backends.local.builder import snapshot
from funker.backends.local.builder.python_environment import _pip
from funker.backends.local.state import StateDirectory
from funker.images.source.reader import read_source
from funker.progress_log import progress_handler
from funker.protocol.errors import FunkerError
from funker.spec.parse.build_options import BuildOptions
from tests.integration.local.dev_process import dev_processes
from tests.integration.local.test_packages import PACKAGES, write

SERVER = """
const body = require("ms/package.json").version + require("fs").readFileSync("built.txt")
require("http").createServer((_, out) => out.end(body)).listen(process.env.PORT, "127.0.0.1")
"""
PYTHON_SERVER = """
import os, humanize
from wsgiref.simple_server import make_server

def app(environ, start_response):
    start_response("200 OK", [])
    return [humanize.__version__.encode()]

make_server("127.0.0.1", int(os.environ["PORT"]), app).serve_forever()
"""


@pytest.fixture
def state(tmp_path):
    state = StateDirectory(tmp_path / "state")
    state.create()
    return state


def create(state, source, *, environ=os.environ, **options):
    source = read_source(source, name="app", command="node .", options=BuildOptions(**options))
    return snapshot.create_snapshot(state, source, environ=environ)


@pytest.mark.parametrize("tool", ["npm", "yarn", "yarn-berry", "yarn-3", "pnpm", "new-pnpm"])
def test_only_the_build_command_has_the_development_packages(state, tmp_path, tool):
    source = shutil.copytree(PACKAGES / tool, tmp_path / "app")
    manifest = json.loads((source / "package.json").read_text())
    build = "node -p \"require('is-number')(1)\" > built.txt && mkdir node_modules/.prisma"
    write(source, {"package.json": {**manifest, "scripts": {"prepare": "husky", "build": build}}})
    command = f"{tool.removeprefix('new-').partition('-')[0]} run build"
    name = create(state, source, command=command, environ={**os.environ, "NODE_ENV": "production"})
    snapshot.restore(state, name, environ=os.environ)
    directory = snapshot.load(state, name).directory
    assert (directory / "built.txt").read_text() == "true\n"
    assert [path.name for path in directory.glob("node_modules/[!.]*")] == ["ms"]
    assert (directory / "node_modules/.prisma").exists()


@pytest.mark.parametrize("tool", ["npm", "yarn", "yarn-berry", "pnpm"])
def test_the_edits_of_a_build_command_inside_packages_stay(state, tmp_path, tool):
    source = shutil.copytree(PACKAGES / tool, tmp_path / "app")
    name = create(state, source, command="echo // edited >> node_modules/ms/index.js")
    edited = snapshot.load(state, name).directory / "node_modules/ms/index.js"
    assert edited.read_text().endswith("// edited\n")


def test_another_python_is_named_before_the_build_fails(state, tmp_path):
    write(tmp_path / "app", {"requirements.txt": "", "runtime.txt": "python-3.9.1"})
    warnings = []
    with progress_handler(str, warn=warnings.append), pytest.raises(FunkerError):
        snapshot.create_snapshot(
            state,
            read_source(tmp_path / "app", command="python3", options=BuildOptions(command="false")),
            environ=os.environ,
        )
    assert "runtime.txt asks for Python 3.9, but it runs on Python 3." in warnings[0]


def test_a_build_command_runs_again_only_if_its_inputs_change(state, tmp_path):
    write(tmp_path / "app", {"input": "1"})
    command = f'echo "$(cat input)$A" >> {tmp_path}/runs'
    for value in ("a", "a", "b"):
        create(state, tmp_path / "app", command=command, variables={"A": value})
    write(tmp_path / "app", {"input": "2"})
    create(state, tmp_path / "app", command=command, variables={"A": "b"})
    assert (tmp_path / "runs").read_text().split() == ["1a", "1b", "2b"]


def test_the_packages_of_an_app_beside_a_dockerfile_are_restored(shared_machine):
    source = shutil.copytree(PACKAGES / "npm", shared_machine.sources / "beside")
    write(source, {"Dockerfile": "FROM scratch", "node_modules/ms/package.json": "outdated"})
    image = shared_machine.backend.prepare(read_source(source, command="node ."))
    name = image.image.removeprefix("sha256:")
    modules = shared_machine.state.code / name / "node_modules"
    shutil.rmtree(modules.readlink())
    snapshot.restore(shared_machine.state, name, environ=shared_machine.environ)
    assert json.loads((modules / "ms/package.json").read_text())["version"] == "2.1.2"


def test_dev_installs_and_builds_apps_beside_their_dockerfiles(machine, tmp_path):
    node = {"command": "node server.js", "build_command": "cp input.txt built.txt"}
    functions = {
        "npm": {"source": "npm", "port": 8000, **node},
        "uv": {"source": "uv", "port": 8001, "command": "python3 app.py"},
    }
    for tool in functions:
        shutil.copytree(PACKAGES / tool, tmp_path / "shop" / tool)
        write(tmp_path / "shop" / tool, {"Dockerfile": "FROM scratch"})
    files = {"npm/server.js": SERVER, "npm/input.txt": " one", "uv/app.py": PYTHON_SERVER}
    write(tmp_path / "shop", {**files, "funker.yaml": {"name": "shop", "functions": functions}})
    with dev_processes(machine.environ, tmp_path) as start:
        dev = start(cwd=tmp_path / "shop")
        assert (dev.call("npm"), dev.call("uv")) == ("2.1.2 one", "4.9.0")
        with dev.printing("npm is up again"):
            write(tmp_path / "shop", {"npm/input.txt": " two"})
        assert dev.call("npm") == "2.1.2 two"


def test_what_a_build_command_installs_with_pip_lasts_only_for_the_command(state, tmp_path):
    write(tmp_path / "app", {"app.py": ""})
    environ = {**os.environ, "PATH": f"{_pip(os.environ)}/bin:{os.environ['PATH']}"}
    command = "pip install -q iniconfig && python3 -c 'import iniconfig'"
    image = snapshot.load(state, create(state, tmp_path / "app", command=command, environ=environ))
    for python in (image.interpreter, _pip(os.environ) / "bin/python3"):
        imported = subprocess.run(
            [python, "-c", "import iniconfig"], capture_output=True, check=False
        )
        assert b"ModuleNotFoundError" in imported.stderr
