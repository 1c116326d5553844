"""Small apps that rely on the conventions of Node.js, Python and Heroku."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys

import pytest

from tests.command_line import Funker
from tests.integration.local.test_packages import PACKAGES, write
from tests.waiting import until

NODE_SERVER = """
import http from "node:http"
import "ms"
const {NODE_ENV, WEB_CONCURRENCY, PORT} = process.env
http.createServer((_, out) => out.end(`${NODE_ENV} ${WEB_CONCURRENCY}`)).listen(PORT, "127.0.0.1")
"""
USES_TOOL = "node -e \"require('is-number')\""


def new_project(machine, tool, scripts):
    """Return an app with the files from `init` and `add` of npm 12, pnpm 12 or Yarn 4.19."""
    source = shutil.copytree(PACKAGES / f"new-{tool}", machine.sources / "shop")
    manifest = json.loads((source / "package.json").read_text())
    manifest["scripts"] = {"start": "node index.mjs", **scripts}
    write(source, {"package.json": manifest, "index.mjs": NODE_SERVER})
    return source


def with_manager_in_commands(source, fixture, scripts):
    """Write an app whose server, release command and `start` script run Yarn or pnpm."""
    tool = "pnpm" if "pnpm" in fixture else "yarn"
    shutil.copytree(PACKAGES / fixture, source, ignore=shutil.ignore_patterns("handler.*"))
    manifest = json.loads((source / "package.json").read_text())
    migrate = "node -p \"require('ms') && 'migr' + 'ated'\""
    own = {"start": f"{tool} run serve", "serve": "node index.mjs", "migrate": migrate}
    manifest["scripts"] = own | scripts
    procfile = f"web: {tool} start\nrelease: {tool} migrate\n"
    write(source, {"package.json": manifest, "index.mjs": NODE_SERVER, "Procfile": procfile})
    return source


@pytest.mark.parametrize("scripts", [{}, {"postinstall": USES_TOOL}], ids=["plain", "built"])
@pytest.mark.parametrize("tool", ["npm", "pnpm", "yarn"])
def test_a_new_node_project_runs_in_production_mode(shared_machine, tool, scripts):
    shared_machine.funker.ok("deploy", new_project(shared_machine, tool, scripts))
    assert shared_machine.funker.ok("call", "shop").stdout == "production 1"


@pytest.mark.parametrize("scripts", [{}, {"build": USES_TOOL}], ids=["plain", "built"])
@pytest.mark.parametrize("fixture", ["new-pnpm", "pnpm", "new-yarn", "yarn-3", "yarn"])
def test_each_command_of_an_app_has_its_package_manager(shared_machine, fixture, scripts):
    source = with_manager_in_commands(shared_machine.sources / "shop", fixture, scripts)
    assert "migrated" in shared_machine.funker.ok("deploy", source).stderr
    assert shared_machine.funker.ok("call", "shop").stdout == "production 1"


def test_own_variables_win_and_do_not_break_an_install_in_the_build(shared_machine):
    build = "cd client && npm ci && test -d node_modules/is-number"
    source = new_project(shared_machine, "npm", {"build": build})
    shutil.copytree(PACKAGES / "new-npm", source / "client")
    shared_machine.funker.ok("deploy", source, "-eNODE_ENV=production", "-eWEB_CONCURRENCY=3")
    assert shared_machine.funker.ok("call", "shop").stdout == "production 3"


def test_a_temporary_function_is_not_in_production_mode(command):
    code = "export const handle = () => String(process.env.NODE_ENV)"
    done = command.run("run", command.write(code, file="handler.mjs"), "--call", "{}")
    assert done.stdout == "undefined"


def test_checks_calls_and_jobs_of_the_command_line_follow_annotations(shared_machine):
    funker = shared_machine.funker
    source = shared_machine.write("def handle(delete: bool, month: int): return [delete, month]")
    funker.ok("deploy", source, "--check", "delete=no month=08 => [false, 8]")
    assert funker.ok("call", "add", "delete=False", "month=08").json == [False, 8]
    job = funker.ok("submit", "add", "delete=False", "month=08").stdout.strip()
    assert funker.ok("jobs", "result", job).json == [False, 8]
    assert "must be true or false" in funker("call", "add", "delete=maybe", "month=1").stderr


def test_a_project_runs_on_the_python_of_the_machine_that_it_asks_for(shared_machine, tmp_path):
    version = "3.14" if sys.version_info[:2] == (3, 13) else "3.13"
    if not shutil.which(f"python{version}"):
        if not shutil.which("micromamba"):
            pytest.skip(f"needs python{version} or micromamba on the PATH")
        create = ["micromamba", "create", "-qy", "-c", "conda-forge", f"python={version}"]
        subprocess.run([*create, "-p", tmp_path / "conda"], check=True)
    source = shared_machine.write(
        "import six, sys\ntype Text = str\ndef handle(): return sys.version",
        pyproject_toml=f'[project]\nname = "a"\nversion = "1"\nrequires-python = "=={version}.*"',
        requirements_txt="six",
    )
    path = f"{os.environ['PATH']}:{tmp_path}/conda/bin"
    assert "asks for" not in shared_machine.funker.ok("deploy", source, env={"PATH": path}).stderr
    assert shared_machine.call().startswith(version)


@pytest.mark.parametrize("seconds", [0, 4])
def test_a_worker_with_run_once_does_not_run_again_after_it_succeeds(shared_machine, seconds):
    funker = shared_machine.funker
    write(shared_machine.sources, {"shop/Procfile": f"worker: echo mailed && sleep {seconds}"})
    funker.ok("deploy", shared_machine.sources / "shop", "-e", "FUNKER_RUN_ONCE=1")
    until(lambda: "has finished" in funker.ok("logs", "shop").stdout, "the end of the task")
    assert funker.ok("logs", "shop").stdout.count("mailed") == 1


@pytest.mark.parametrize(
    ("file", "code"),
    [
        ("handler.py", "def handle(): 1 / 0"),
        ("handler.py", "1 / 0"),
        ("handler.mjs", "export function handle() { null.a }"),
    ],
)
def test_a_traceback_names_the_user_s_file_once(command, file, code):
    source = command.write(code, file=file)
    stderr = command.run("run", source, "--call", "{}").stderr
    assert stderr.count(file) == stderr.count(str(source / file)) == 1, stderr


@pytest.mark.parametrize("isolation", ["container", "process", "none"])
def test_a_breakpoint_uses_the_input_of_the_command(command, isolation):
    source = command.write("def handle(x):\n    breakpoint()\n    return x")
    words = ("run", source, "--isolation", isolation, "--call", '{"x": 21}')
    done = Funker(command.environ).ok(*words, stdin=b"p x * 2\ncontinue\n")
    assert done.stdout == "21\n"
    assert "(Pdb) 42" in done.stderr
    assert f"> {source}/handler.py" in done.stderr
    assert command.is_clean()


def test_hints_know_the_user_s_own_modules_and_variables(shared_machine):
    funker, directory = shared_machine.funker, shared_machine.sources
    write(directory, {"shop/common/money.py": "", "shop/.env": "TOKEN=1"})
    shared_machine.deploy("import os\ndef handle(x): __import__(x), os.environ['TOKEN']")
    own, other, variable = (
        funker("call", "add", f"x={module}", cwd=directory / "shop").stderr
        for module in ("common", "numpy", "os")
    )
    assert ("symbolic link" in own, "requirements.txt" in own) == (True, False)
    assert "requirements.txt" in other
    assert "#what-reaches-a-function" in variable
    assert 'File "./handler.py"' in variable
