"""Follows each section of the manual that needs a swarm, in its own directory."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import connect
from tests.command_line import Funker
from tests.docs.pages import PAGES, Section, Step, Type, Write, name_of, sections
from tests.docs.reader import Reader, replace_ports
from tests.ports import free_port
from tests.swarm import kept_controller
from tests.swarm.conftest import _an_engine_with_a_swarm, engine  # noqa: F401

pytestmark = pytest.mark.swarm


def _swarm_sections() -> Iterator[object]:
    """Yield each swarm section with the files of all earlier sections."""
    for page in PAGES:
        files: list[Step] = []
        for section in sections(page.read_text("utf-8")):
            if section.swarm and any(isinstance(step, Type) for step in section.steps):
                name = f"{name_of(page)}: {section.title}"
                yield pytest.param(page, section, files.copy(), id=name)
            files += [step for step in section.steps if isinstance(step, Write)]


@pytest.fixture(scope="module")
def funker(engine: docker.DockerClient) -> Iterator[Funker]:  # noqa: F811
    """A controller for all sections, on an engine where the manual's names are free."""
    if "FUNKER_LAB_DIR" not in os.environ:
        pytest.skip("functions have the names that people give them, which others here may have")
    with kept_controller.running():
        yield Funker({**os.environ, "FUNKER_BACKEND": "swarm"})


@pytest.fixture
def _remove_stacks_and_functions(funker: Funker, engine: docker.DockerClient) -> Iterator[None]:  # noqa: F811
    yield
    for stack in {_stack(service) for service in engine.services.list()} - {"", "funker"}:
        subprocess.run(["docker", "stack", "rm", stack], check=True)
    if functions := funker.ok("ls", "-q").stdout.split():
        funker.ok("rm", "-y", *functions)


def _stack(service: docker.models.services.Service) -> str:
    return str(service.attrs["Spec"]["Labels"].get("com.docker.stack.namespace", ""))


@pytest.mark.usefixtures("_remove_stacks_and_functions")
@pytest.mark.parametrize(("page", "section", "files"), [*_swarm_sections()])
def test_the_examples_of_a_swarm_section_run_and_print_what_it_shows(
    page: Path, section: Section, files: list[Step]
) -> None:
    commands = [step.command for step in section.steps if isinstance(step, Type)]
    if any("docker " in command for command in commands) and shutil.which("docker") is None:
        pytest.skip("needs the docker command")
    numbers = {port: free_port() for port in (5571, 8080)}

    def substitute(text: str) -> str:
        """Replace the gateway's address, which the swarm knows once the gateway is up."""
        if "127.0.0.1:8080" not in text:
            return replace_ports(text, numbers)
        connection = connect()
        try:
            return text.replace("127.0.0.1:8080", Swarm(connection).gateway())
        finally:
            connection.close()

    environ = {**os.environ, "FUNKER_BACKEND": "swarm", "DOCKER_BUILDKIT": "0"}
    with (
        tempfile.TemporaryDirectory() as directory,
        Reader(Path(directory), environ, substitute) as reader,
    ):
        reader.follow(name_of(page), [*files, *section.steps])
