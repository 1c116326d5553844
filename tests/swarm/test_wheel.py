"""The wheel, installed outside a clone: as a command, and as a caller's only package."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from docker import DockerClient

from funker import __version__
from tests.ports import free_port

ROOT = Path(__file__).resolve().parents[2]
CONSTRAINTS = ROOT / "constraints.txt"
#: Seconds for one command, because pip may have to download packages.
COMMAND_TIMEOUT_S = 300
#: Seconds for `scripts/release`, which compiles router and gateway while other engines are busy.
RELEASE_TIMEOUT_S = 1200


ONLY_PYZMQ = """
import importlib.util, json, funker
print(json.dumps({
    "file": funker.__file__,
    "missing": [n for n in ("docker", "pydantic", "typer") if not importlib.util.find_spec(n)],
}))
"""

CALL = """
import json, sys, funker

name, address, arguments = map(json.loads, sys.argv[1:])
print(json.dumps(funker.function(name, address=address, deadline=30)(**arguments)))
"""

PROGRAM = """
import funker

def add(x, y):
    return x + y

funker.handle(add)
"""

Names = Callable[..., str]


@dataclass(frozen=True)
class Environment:
    """A virtualenv outside the clone."""

    directory: Path

    def __call__(self, command: str, *arguments: str | Path, **variables: str) -> str:
        """Run a command of the virtualenv, which has to succeed. Returns the output."""
        done = subprocess.run(
            [self.directory / "bin" / command, *arguments],
            cwd=self.directory,
            env={**self.variables, **variables},
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"{command}: {done.stderr}"
        return done.stdout

    @property
    def variables(self) -> dict[str, str]:
        return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}

    def pip_install(self, *arguments: str | Path) -> None:
        """Install with the tests' own pip. Python compiles only the modules that it imports."""
        pip = [sys.executable, "-m", "pip", "--python", self.directory / "bin" / "python"]
        options = ("--disable-pip-version-check", "--no-compile")
        command = [*pip, "install", *options, *arguments]
        subprocess.run(command, env=self.variables, timeout=COMMAND_TIMEOUT_S, check=True)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel in FUNKER_WHEEL, or a new wheel from the source distribution, as for a release."""
    if path := os.environ.get("FUNKER_WHEEL"):
        return Path(path)
    directory = tmp_path_factory.mktemp("dist")
    subprocess.run(
        [sys.executable, "-m", "build", "--outdir", directory, ROOT],
        env={**os.environ, "PIP_CONSTRAINT": str(CONSTRAINTS)},
        stdout=subprocess.DEVNULL,
        timeout=COMMAND_TIMEOUT_S,
        check=True,
    )
    (found,) = directory.glob("*.whl")
    return found


@pytest.fixture(scope="module")
def new_environment(tmp_path_factory: pytest.TempPathFactory) -> Callable[[], Environment]:
    def make() -> Environment:
        directory = tmp_path_factory.mktemp("environment")
        command = [sys.executable, "-m", "venv", "--without-pip", directory]
        subprocess.run(command, timeout=COMMAND_TIMEOUT_S, check=True)
        return Environment(directory)

    return make


@pytest.fixture(scope="module")
def installed(wheel: Path, new_environment: Callable[[], Environment]) -> Environment:
    """A virtualenv with all packages that the command line needs."""
    environment = new_environment()
    environment.pip_install("-c", CONSTRAINTS, wheel)
    return environment


@pytest.fixture(scope="module")
def bare(wheel: Path, new_environment: Callable[[], Environment]) -> Environment:
    """A virtualenv with only pyzmq and the wheel."""
    environment = new_environment()
    environment.pip_install("-c", CONSTRAINTS, "pyzmq")
    environment.pip_install("--no-deps", wheel)
    return environment


@pytest.fixture
def hello(installed: Environment, names: Names) -> str:
    """A function that the installed wheel has created, built and deployed."""
    name = names("hello")
    created = installed("funker", "new", name)
    files = ("handler.py", "funker.yaml", ".dockerignore", ".gitignore")
    assert created.splitlines() == [f"{name}/{file}" for file in files]
    assert installed("funker", "build", name).startswith(f"funker/{name}:")
    assert installed("funker", "deploy", name) == f"{name}\n"
    return name


def test_the_installed_wheel_creates_builds_deploys_and_calls_a_function(
    installed: Environment, hello: str
) -> None:
    where = installed("python", "-c", "import funker; print(funker.__file__)")
    assert where.startswith(str(installed.directory))

    assert installed("funker", "call", hello, "name=Ada") == "Hello, Ada!"


def test_the_installed_wheel_can_start_the_controller(installed: Environment) -> None:
    try:
        assert "created the service funker_router\n" in installed("funker", "up")
    finally:
        assert "removed the service funker_router\n" in installed("funker", "down", "-y")


@pytest.fixture
def released_wheel(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """The wheel in FUNKER_WHEEL, or one whose image is published in the lab's registry."""
    if path := os.environ.get("FUNKER_WHEEL"):
        return Path(path)
    repository = f"{request.getfixturevalue('lab_registry')}/owner/name"

    def release(*arguments: str | Path) -> None:
        command = [ROOT / "scripts" / "release", *arguments]
        variables = {**os.environ, "DOCKER_BUILDKIT": "0"}
        subprocess.run(command, env=variables, timeout=RELEASE_TIMEOUT_S, check=True)

    release("image", f"v{__version__}", repository)
    architecture = "arm64" if os.uname().machine == "aarch64" else "amd64"
    options = ("--insecure", "--outdir", tmp_path)
    release("package", f"v{__version__}", repository, architecture, *options)
    (found,) = tmp_path.glob("*.whl")
    assert image_of(found).startswith(f"{repository}@sha256:")
    return found


def image_of(wheel: Path) -> str:
    with zipfile.ZipFile(wheel) as files:
        return files.read("funker/packaged/controller-image").decode().strip()


def test_a_released_wheel_runs_the_image_that_was_published_with_it(
    engine: DockerClient,
    released_wheel: Path,
    new_environment: Callable[[], Environment],
    name: str,
) -> None:
    environment = new_environment()
    environment.pip_install("-c", CONSTRAINTS, released_wheel)
    try:
        environment("funker", "up", "--reset", FUNKER_BASE="")  # with a base, it builds the image
        (anchor,) = engine.containers.list(filters={"name": "funker_anchor"})
        assert image_of(released_wheel) in anchor.image.attrs["RepoDigests"]
        environment("funker", "new", name)
        environment("funker", "deploy", name)
        assert environment("funker", "call", name, "name=Ada") == "Hello, Ada!"
        environment("funker", "rm", "-y", name)
    finally:
        environment("funker", "down", "-y")


def test_callers_and_serving_programs_need_only_pyzmq_and_the_wheel(
    bare: Environment,
) -> None:
    found = json.loads(bare("python", "-c", ONLY_PYZMQ))
    assert found["file"].startswith(str(bare.directory))
    assert found["missing"] == ["docker", "pydantic", "typer"]

    address = f"127.0.0.1:{free_port()}"
    with serving(bare, PROGRAM, address) as process:
        result = bare("python", "-c", CALL, *map(json.dumps, ("add", address, {"x": 1, "y": 2})))
        assert result == "3\n"
        assert process.wait(COMMAND_TIMEOUT_S) == 0


@contextmanager
def serving(
    environment: Environment, program: str, address: str
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a program that serves one call, on the loopback interface."""
    process = subprocess.Popen(
        [environment.directory / "bin" / "python", "-c", program],
        cwd=environment.directory,
        env={**environment.variables, "FUNKER_LISTEN": f"tcp://{address}"},
    )
    with process:
        try:
            yield process
        finally:
            process.kill()
