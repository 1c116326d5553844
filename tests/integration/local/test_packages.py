"""Dependencies from the lock files and manifests of each language, and local packages."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import zipfile
from base64 import b64encode
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from importlib import metadata
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from funker.backends.local.backend import Local
from funker.backends.local.builder.dependencies import RequirementsFailed, ToolMissing
from funker.backends.local.builder.python_environment import tool
from funker.images.languages.language_versions import UV
from funker.images.source.reader import read_source

#: Functions with lock files from the real tools. The manifests alone would allow newer versions.
PACKAGES = Path(__file__).parent / "packages"
NODE = Path(sys.executable).with_name("node")


@pytest.fixture
def running_machine(shared_machine, tmp_path: Path):
    """One controller for all of these tests, with Node.js on the PATH, and a pinned uv.

    Funker chooses the versions of Poetry, Pipenv, pnpm and Yarn 2 or later. So their tests check
    the versions that users get on that day.
    """
    (tmp_path / "constraints.txt").write_text(f"uv=={metadata.version('uv')}\n")
    shared_machine.environ["PIP_CONSTRAINT"] = str(tmp_path / "constraints.txt")
    shared_machine.environ["PATH"] = os.pathsep.join([str(NODE.parent), os.environ["PATH"]])
    shared_machine.backend = Local(shared_machine.environ)
    return shared_machine


def write(root: Path, files: dict[str, Any]) -> None:
    for path, content in files.items():
        file = root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content if isinstance(content, str) else json.dumps(content))


@pytest.mark.parametrize(
    ("tool", "expected"),
    [
        ("npm", "2.1.2"),
        ("yarn", "2.1.2"),
        ("yarn-berry", "2.1.2"),
        ("yarn-3", "2.1.2"),
        ("pnpm", "2.1.2"),
        ("uv", ["12,345", "4.9.0"]),
        ("poetry", ["12,345", "4.9.0"]),
        ("pipenv", ["12,345", "4.9.0"]),
    ],
)
def test_a_function_has_the_versions_of_its_lock_file(running_machine, tool: str, expected) -> None:
    source = running_machine.sources / "locked"
    shutil.copytree(PACKAGES / tool, source)
    running_machine.deploy_source(source, "locked")
    assert running_machine.call("locked", n=12345) == expected


def test_a_pyproject_without_a_lock_file_installs_what_it_names(running_machine) -> None:
    running_machine.deploy_source(PACKAGES / "pyproject", "project")
    assert running_machine.call("project", n=12345) == ["12,345", "4.16.0"]


class Index(SimpleHTTPRequestHandler):
    """A private package index with a password."""

    def do_GET(self) -> None:
        if self.headers.get("Authorization") == f"Basic {b64encode(b'ann:s3cret').decode()}":
            super().do_GET()
            return
        self.send_response(401)
        self.send_header("WWW-Authenticate", "Basic realm=acme")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def index(tmp_path: Path) -> Iterator[str]:
    """The address of a private index with its own package `acme-money`, and an old `six`."""
    for name, version in (("acme-money", "1.0"), ("six", "1.0")):
        stem = f"{name.replace('-', '_')}-{version}"
        wheel_file = tmp_path / "index" / name / f"{stem}-py3-none-any.whl"
        wheel_file.parent.mkdir(parents=True)
        fields = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        files = {
            f"{name.replace('-', '_')}.py": f"__version__ = '{version}'\n",
            f"{stem}.dist-info/METADATA": fields,
            f"{stem}.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n"
            "Generator: test\nTag: py3-none-any\n",
            f"{stem}.dist-info/RECORD": "",
        }
        with zipfile.ZipFile(wheel_file, "w") as wheel:
            for path, content in files.items():
                wheel.writestr(path, content)
    handler = partial(Index, directory=str(tmp_path / "index"))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("manifest", "lock", "credentials"),
    [
        (
            """pyproject.toml
[project]
name = "f"
version = "1"
requires-python = ">=3.11"
dependencies = ["acme-money", "six==1.17.0"]
[tool.uv.sources]
acme-money = {index = "acme"}
[[tool.uv.index]]
name = "acme"
url = "http://INDEX"
explicit = true
""",
            "uv lock",
            "UV_INDEX_ACME",
        ),
        (
            """pyproject.toml
[project]
name = "f"
version = "1"
requires-python = ">=3.11"
dependencies = ["acme-money", "six==1.17.0"]
[tool.poetry]
package-mode = false
[tool.poetry.dependencies]
acme-money = {source = "acme"}
[[tool.poetry.source]]
name = "acme"
url = "http://INDEX"
priority = "explicit"
""",
            "uvx poetry lock",
            "POETRY_HTTP_BASIC_ACME",
        ),
        (
            """Pipfile
[[source]]
name = "pypi"
url = "https://pypi.org/simple"
verify_ssl = true
[[source]]
name = "acme"
url = "http://${ACME_USERNAME}:${ACME_PASSWORD}@INDEX"
verify_ssl = false
[packages]
six = "==1.17.0"
acme-money = {version = "*", index = "acme"}
""",
            "uvx pipenv lock",
            "ACME",
        ),
    ],
    ids=["uv", "poetry", "pipenv"],
)
def test_each_package_comes_from_the_index_that_the_lock_file_names(
    running_machine, index: str, manifest: str, lock: str, credentials: str
) -> None:
    name, _, text = manifest.partition("\n")
    handler = (
        "import acme_money, six\ndef handle(): return acme_money.__version__, six.__version__\n"
    )
    write(
        running_machine.sources / "f", {name: text.replace("INDEX", index), "handler.py": handler}
    )
    own = {f"{credentials}_USERNAME": "ann", f"{credentials}_PASSWORD": "s3cret"}
    environ = {**running_machine.environ, **own}
    uv = tool(UV, environ, expected_path="bin/uv") / "bin"
    inside = {"PIPENV_VENV_IN_PROJECT": "1", "POETRY_VIRTUALENVS_IN_PROJECT": "1"}
    locking = {**environ, **inside, "PATH": f"{uv}:{environ['PATH']}"}
    subprocess.run(lock.split(), cwd=running_machine.sources / "f", env=locking, check=True)
    running_machine.backend = Local(environ)
    running_machine.deploy_source(running_machine.sources / "f", "f")
    assert running_machine.call("f") == ("1.0", "1.17.0")


MONEY = "export const total = (price, count) => price * count\n"
HANDLER = 'import {total} from "@acme/money"\nexport const handle = ({price}) => total(price, 3)\n'
#: These packages aren't published, so the registry can't provide them.
WORKSPACE = {
    "packages/api/handler.mjs": HANDLER,
    "packages/money/package.json": {
        "name": "@acme/money",
        "version": "1.0.0",
        "exports": "./i.mjs",
    },
    "packages/money/i.mjs": MONEY,
    "packages/web/package.json": {"name": "@acme/web", "version": "1.0.0"},
    "packages/web/large": "not the function's business",
}


@pytest.mark.parametrize(
    ("manifest", "version", "more"),
    [
        ({"workspaces": ["packages/*"]}, "*", {}),
        (
            {"workspaces": ["packages/*"], "packageManager": "yarn@1.22.22"},
            "1.0.0",
            {},
        ),
        (
            {"workspaces": ["packages/*"], "packageManager": "yarn@4.18.1"},
            "workspace:*",
            {},
        ),
        (
            {},
            "workspace:*",
            {"pnpm-workspace.yaml": "packages:\n  - packages/*\n"},
        ),
    ],
    ids=["npm", "yarn", "yarn-berry", "pnpm"],
)
def test_a_function_of_a_workspace_can_import_its_sibling_packages(
    running_machine, manifest, version: str, more
) -> None:
    root = running_machine.sources / "acme"
    own = {"name": "@acme/api", "dependencies": {"@acme/money": version}}
    top = {"name": "acme", "private": True, "scripts": {"prepare": "husky"}, **manifest}
    write(root, {**WORKSPACE, "package.json": top, "packages/api/package.json": own, **more})
    source = read_source(root / "packages/api")
    assert not [file.path for file in source.files if "large" in file.path]
    running_machine.deploy_source(root / "packages/api", "api")
    assert running_machine.call("api", price=2) == 6
    # The next replica must not load the packages while they disappear.
    running_machine.until_free("api")
    # Calls reinstall packages that are missing from the cache.
    for modules in running_machine.state.code.glob("*/node_modules"):
        if modules.exists():  # earlier tests have left links, too
            shutil.rmtree(modules.readlink())
    assert [running_machine.call("api", price=price) for price in range(3)] == [0, 3, 6]


def test_a_package_beside_the_function_s_directory_belongs_to_it(running_machine) -> None:
    write(
        running_machine.sources,
        {
            "shop/package.json": {"dependencies": {"money": "file:../money"}},
            "shop/handler.mjs": HANDLER.replace("@acme/", ""),
            "money/package.json": {"name": "money", "version": "1.0.0", "exports": "./i.mjs"},
            "money/i.mjs": MONEY,
        },
    )
    running_machine.deploy_source(running_machine.sources / "shop", "shop")
    assert running_machine.call("shop", price=2) == 6


PROJECT = """
[project]
name = "acme-money"
version = "1.0"
description = "Money"
[build-system]
requires = ["flit_core==4.1.0"]
build-backend = "flit_core.buildapi"
[tool.flit.module]
name = "money"
"""


@pytest.mark.parametrize(
    "how",
    ["requirements.txt", "pyproject.toml", "workspace"],
)
def test_a_python_package_beside_the_function_s_directory_belongs_to_it(
    running_machine, how: str
) -> None:
    write(
        running_machine.sources,
        {
            "libraries/money/pyproject.toml": PROJECT,
            "libraries/money/money.py": '"""Money."""\ndef total(x): return 3 * x\n',
            "shop/handler.py": "import money\ndef handle(price): return money.total(price)\n",
        },
    )
    named = '[project]\nname = "shop"\nversion = "1"\ndependencies = ["acme-money"]\n'
    if how == "requirements.txt":
        write(running_machine.sources, {"shop/requirements.txt": "-e ../libraries/money\n"})
    elif how == "pyproject.toml":
        path = '[tool.uv.sources]\nacme-money = {path = "../libraries/money"}\n'
        write(running_machine.sources, {"shop/pyproject.toml": named + path})
    else:
        path = "[tool.uv.sources]\nacme-money = {workspace = true}\n"
        members = '[tool.uv.workspace]\nmembers = ["shop", "libraries/*"]\n'
        write(
            running_machine.sources,
            {"shop/pyproject.toml": named + path, "pyproject.toml": members},
        )
    running_machine.deploy_source(running_machine.sources / "shop", "shop")
    assert running_machine.call("shop", price=2) == 6


def test_a_postinstall_script_can_use_the_function_s_files(running_machine) -> None:
    scripts = {"postinstall": "node setup.js", "prepare": "husky"}
    write(
        running_machine.sources / "app",
        {
            "package.json": {"dependencies": {"ms": "2.1.3"}, "scripts": scripts},
            "setup.js": 'require("fs").writeFileSync("made.json", JSON.stringify([1]))',
            "handler.js": 'exports.handle = () => [require("ms")("1s"), require("./made.json")]',
        },
    )
    running_machine.deploy_source(running_machine.sources / "app", "app")
    assert running_machine.call("app") == [1000, [1]]


def test_a_failed_installation_or_build_is_an_error(running_machine) -> None:
    write(
        running_machine.sources / "app", {"package.json": {"dependencies": {"no": "file:./no.tgz"}}}
    )
    write(running_machine.sources / "app", {"handler.js": ""})
    with pytest.raises(RequirementsFailed, match=r"package\.json can't") as caught:
        running_machine.backend.prepare(read_source(running_machine.sources / "app"))
    assert "no.tgz" in caught.value.output
    write(
        running_machine.sources / "made", {"go.mod": "module made\n", "main.go": "package main\n"}
    )
    running_machine.environ["PATH"] = str(running_machine.sources)
    with pytest.raises(ToolMissing, match="there is no `go` on PATH") as missing:
        Local(running_machine.environ).prepare(read_source(running_machine.sources / "made"))
    assert "apt install golang-go" in missing.value.hint


def test_a_script_with_a_syntax_error_doesnt_replace_a_working_one(running_machine) -> None:
    write(running_machine.sources, {"one/handler.sh": "echo 1"})
    running_machine.deploy_source(running_machine.sources / "one", "one")
    write(running_machine.sources, {"one/handler.sh": "if"})
    with pytest.raises(RequirementsFailed, match="failed its syntax check"):
        running_machine.deploy_source(running_machine.sources / "one", "one")
    assert running_machine.call("one") == 1


def test_requirements_may_name_a_wheel_by_its_path(running_machine) -> None:
    source, wheel = running_machine.sources / "wheeled", "wheels/tax-1.0-py3-none-any.whl"
    handler = "from tax import RATE\ndef handle(): return RATE"
    write(source, {"handler.py": handler, "requirements.txt": f"./{wheel}\n", wheel: ""})
    with zipfile.ZipFile(source / wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("tax.py", "RATE = 19")
        archive.writestr(
            "tax-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: tax\nVersion: 1.0"
        )
        archive.writestr("tax-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true")
        archive.writestr("tax-1.0.dist-info/RECORD", "")
    running_machine.deploy_source(source, "wheeled")
    assert running_machine.call("wheeled") == 19
