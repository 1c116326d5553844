"""An installation of an earlier release, on either backend, which this clone upgrades."""

from __future__ import annotations

import json
import subprocess
import sys
import urllib.request
from collections.abc import Mapping
from pathlib import Path

from funker.backends.installation_format import FORMAT
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.images import builder, controller_image
from funker.images.runtime import code_files, program_version
from tests.command_line import COMMAND_TIMEOUT_S, Finished, Funker
from tests.integration.local.conftest import Machine
from tests.ports import free_port
from tests.releases import NEWEST, RELEASES, since, unpacked
from tests.waiting import WAIT_TIMEOUT_S

FIRST_WITH_SUPPORTED_RUNTIME = "0.3.0"
#: Replaces the code in a controller's image, and keeps the libraries.
WITH_OTHER_CODE = """
FROM {image}
USER root
RUN rm -r /opt/funker
COPY . /opt/funker/
RUN python3 -m compileall -q -j 0 /opt/funker
USER 10001:10001
"""
CALL_WITH_KEY = """
import json, os, pathlib, sys, funker
pathlib.Path(os.environ["FUNKER_KEY_FILE"]).write_text(os.environ["KEY"])
print(json.dumps(funker.call(sys.argv[1], **json.loads(sys.argv[2]))))
"""


def start_python(source: Path, environ: Mapping[str, str], *words: str | Path) -> subprocess.Popen:
    """Start Python with the code of the release in `source`."""
    return subprocess.Popen(
        [sys.executable, *map(str, words)],
        cwd=source,
        env={**environ, "PYTHONPATH": f"{source}:{source}/runtime/python"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def finish(process: subprocess.Popen) -> Finished:
    """Wait for a process of `start_python`, which has to succeed."""
    try:
        out, err = process.communicate(timeout=COMMAND_TIMEOUT_S)
    finally:
        process.kill()
    assert process.returncode == 0, err.decode()
    return Finished(process.returncode, out.decode(), err.decode(), out)


def run_release(source: Path, environ: Mapping[str, str], *words: str | Path) -> Finished:
    """Run a command of the release in `source`, which has to succeed."""
    return finish(start_python(source, environ, "-m", "funker.cli.main", *words))


def write_handler(handler: str, directory: Path) -> Path:
    directory.mkdir(exist_ok=True)
    (directory / "handler.py").write_text(handler)
    return directory


class Installation:
    """`old` runs a command of the release, and `new` one of this clone. Both have to succeed."""

    def __init__(self, release: str, environ: Mapping[str, str], directory: Path, host: str):
        self.release, self.environ, self.directory = release, environ, directory
        (directory / "release").mkdir()
        self.source = unpacked(RELEASES[release], directory / "release")
        self._host, self._port = host, str(free_port())
        self._up_variables = {"FUNKER_HTTP": self._port}

    def new(self, *words: str | Path, **options) -> Finished:
        return Funker(self.environ).ok(*words, **options)

    def old(self, *words: str | Path) -> Finished:
        return run_release(self.source, self.environ, *words)

    def start_old_python(self, *words: str | Path) -> subprocess.Popen:
        return start_python(self.source, self.environ, *words)

    def old_up(self, *options: str) -> None:
        run_release(self.source, {**self.environ, **self._up_variables}, "up", *options)

    def deploy(self, name: str, handler: str, *options: str) -> None:
        """Deploy a function with the release."""
        source = write_handler(handler, self.directory / name)
        self.old("deploy", source, "--isolation", "process", *options)

    def upgrade(self) -> None:
        """Replace the running controller. The gateway has to keep its port without being told."""
        has_gateway = self.release in since("0.1.0-2")
        self.new("up", env={} if has_gateway else {"FUNKER_HTTP": self._port})
        self.check_runs_this_clone()
        assert self.backend.stored_format() == FORMAT

    def check_runs_this_clone(self) -> None:
        raise NotImplementedError

    def get(self, path: str, *, token: str = "") -> str:
        """Return the body of a successful response from the gateway."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(f"http://{self._host}:{self._port}{path}", headers=headers)
        with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as response:
            return response.read().decode()


class LocalInstallation(Installation):
    def __init__(self, release: str, machine: Machine, directory: Path):
        environ = {**machine.environ, "FUNKER_BACKEND": "local"}
        super().__init__(release, environ, directory, "127.0.0.1")
        self.machine, self.backend = machine, machine.backend
        self.old_up()

    def check_runs_this_clone(self) -> None:
        assert self.machine.status()["program"] == program_version()

    def move_to(self, machine: Machine) -> None:
        """Let the commands use an empty state directory."""
        self.environ = {**machine.environ, "FUNKER_BACKEND": "local"}
        self.machine, self.backend = machine, machine.backend


class SwarmInstallation(Installation):
    def __init__(
        self,
        release: str,
        environ: Mapping[str, str],
        engine: Engine,
        directory: Path,
        *options: str,
    ):
        self.engine, self.backend = engine.client, Swarm(engine)
        super().__init__(release, environ, directory, self.engine.info()["Swarm"]["NodeAddr"])
        self._image = controller_image.build(docker=self.engine, base=environ["FUNKER_BASE"]).id
        # In the other cases, the release builds its own image, with its own libraries.
        if release == NEWEST and "--registry" not in options:
            self._up_variables["FUNKER_IMAGE"] = self._build_image_with_our_libraries()
        self.old_up(*options)

    def upgrade(self) -> None:
        if self.release not in since(FIRST_WITH_SUPPORTED_RUNTIME):
            self.new("down", "-y")
            self.new("rebuild", "--outdated", "--force")
        super().upgrade()

    def move_to(self, environ: Mapping[str, str]) -> None:
        """Let the commands use a new swarm."""
        engine = Engine(Endpoint(environ["DOCKER_HOST"]))
        self.environ, self.engine, self.backend = environ, engine.client, Swarm(engine)
        self._host = self.engine.info()["Swarm"]["NodeAddr"]
        self._image = controller_image.build(docker=self.engine, base=environ["FUNKER_BASE"]).id

    def call_with_key(self, key: str, function: str, /, **arguments):
        """Call as a service of a stack file does: with a key file, on the controller's network."""
        output = self.engine.containers.run(
            self._image,
            entrypoint=["python3", "-c", CALL_WITH_KEY, function, json.dumps(arguments)],
            environment={"KEY": key, "FUNKER_KEY_FILE": "/tmp/key"},
            network="funker",
            remove=True,
        )
        return json.loads(output)

    def _build_image_with_our_libraries(self) -> str:
        """Build the release's controller without pip, which would take most of a short test."""
        paths = code_files(self.source / "funker", "funker")
        paths |= code_files(self.source / "runtime/python", "runtime/python")
        paths |= {file.name: file for file in self.source.glob("compose*.yaml")}
        files = {path: file.read_bytes() for path, file in paths.items()}
        dockerfile = WITH_OTHER_CODE.format(image=self._image)
        return builder.run(self.engine, dockerfile=dockerfile, extra=files)

    def check_runs_this_clone(self) -> None:
        for component in ("router", "reconciler", "jobs", "gateway"):
            spec = self.engine.api.inspect_service(f"funker_{component}")["Spec"]
            assert spec["TaskTemplate"]["ContainerSpec"]["Image"] == self._image, component
