"""Recognizes web servers that have a Dockerfile. Pure."""

from __future__ import annotations

import re
import shlex
from typing import NamedTuple

from funker.images.dockerfiles.stages import instructions_of_image
from funker.images.files.dockerfile_instructions import Instruction
from funker.images.languages.python_packages import LAUNCHER_PATTERN
from funker.project.detection.app import DEFAULT_PORT, App, Files, port_in

#: The port on which each server listens unless it is given another.
_SERVER_PORTS = {
    "daphne": 8000,
    "fastapi": 8000,
    "flask": 5000,
    "gunicorn": 8000,
    "hypercorn": 8000,
    "streamlit": 8501,
    "uvicorn": 8000,
}
#: The option for the port, for servers that may not read the variable `PORT`.
_PORT_OPTIONS = {
    "daphne": "--port",
    "fastapi": "--port",
    "flask": "--port",
    "streamlit": "--server.port",
    "uvicorn": "--port",
}
#: Matches programs that only start the rest of the line, in the image's environment.
_WRAPPERS = re.compile(rf"^(?:exec |{LAUNCHER_PATTERN}|\S*(?:tini|dumb-init) (?:-- )?)+")
#: Matches the directory of an installed program, as in `/app/.venv/bin/fastapi`.
_PROGRAM_DIRECTORY = re.compile(
    rf"^\S*/bin/(?=(?:python[\d.]*|node|{'|'.join(_SERVER_PORTS)})(?!\S))"
)


class Container(NamedTuple):
    """What a Dockerfile says about its image. A base image may add to this."""

    #: ENTRYPOINT and CMD as a shell line, without wrappers such as `uv run`.
    line: str
    exposed_ports: tuple[int, ...]
    #: The names of the variables that it sets.
    variables: tuple[str, ...]

    @property
    def program(self) -> str:
        return re.sub(r"^python[\d.]* -m ", "", self.line).partition(" ")[0]

    @property
    def is_python(self) -> bool:
        return self.program in _SERVER_PORTS or self.line.startswith("python")

    def line_outside_image(self) -> str:
        """Return the line for a machine whose ports are shared: it uses 127.0.0.1 and `$PORT`."""
        line = self.line
        if port := port_in(line):
            line = re.sub(rf"(?<=[ =]):(?={port}\b)", "127.0.0.1:", line)
            line = re.sub(rf"(?<=[ =:]){port}(?= |$)", "$PORT", line, count=1)
        elif self.program in _PORT_OPTIONS and "PORT" not in line:
            line += f" {_PORT_OPTIONS[self.program]} $PORT"
        return line.replace("0.0.0.0", "127.0.0.1")  # noqa: S104


def read_container(dockerfile: str, *, target: str = "") -> Container | None:
    """Return None for the Dockerfile of a function, which builds on Funker's runtime."""
    entrypoint = command = ""
    ports: list[int] = []
    variables: list[str] = []
    for instruction in instructions_of_image(dockerfile, target=target):
        match instruction.name:
            case "FROM" if "funker" in instruction.rest.lower():
                return None
            case "ENTRYPOINT":
                entrypoint = _shell_line(instruction)
            case "CMD":
                command = _shell_line(instruction)
            case "EXPOSE":
                ports += map(int, re.findall(r"(?<!\S)(\d{1,5})(?:/tcp)?(?!\S)", instruction.rest))
            case "ENV":
                names = re.findall(r"(?<!\S)(\w+)=", instruction.rest)
                variables += names or instruction.arguments()[:1]
    line = _WRAPPERS.sub("", f"{entrypoint} {command}".strip())
    line = _PROGRAM_DIRECTORY.sub("", line)
    return Container(line, tuple(dict.fromkeys(ports)), tuple(dict.fromkeys(variables)))


def container_app(files: Files, *, target: str = "") -> App | None:
    """Return the web app of a Dockerfile, if its port is known."""
    container = read_container(files["Dockerfile"], target=target)
    if container is None:
        return None
    description = "a web app with a Dockerfile"
    if len(container.exposed_ports) == 1:  # the build finds this port, too
        return App(description, {"port": container.exposed_ports[0]}, is_optional=True)
    port = None
    if container.program in _SERVER_PORTS:
        port = port_in(container.line) or _SERVER_PORTS[container.program]
    # Such a server reads `PORT`. Other images may inherit a server, with its exposed port.
    is_compiled = any(name in files for name in ("go.mod", "Cargo.toml", "pom.xml"))
    if (
        port is None
        and is_compiled
        and container.line
        and not container.exposed_ports
        and re.search(r"(?m)^web\s*:", files.get("Procfile", ""))
    ):
        port = port_in(container.line) or DEFAULT_PORT
    return App(description, {"port": port}) if port else None


def _shell_line(instruction: Instruction) -> str:
    if not instruction.rest.startswith("["):
        return instruction.rest
    match instruction.arguments():
        case [shell, "-c", line] if shell.endswith("sh"):
            return line
        case words:
            return shlex.join(words)
