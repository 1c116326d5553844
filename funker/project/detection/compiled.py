"""Recognizes servers in Go, and the programs that Heroku builds for a Procfile. Pure."""

from __future__ import annotations

import re

from funker.project.detection.app import DEFAULT_PORT, App, Files


def go_server(files: Files) -> App | None:
    """Return the app of a Go program that listens on the port in the variable `PORT`."""
    paths = (path for path in files if path.endswith(".go") and not path.endswith("_test.go"))
    code = "".join(files[path] for path in paths)
    listens = '"PORT"' in code and re.search(r"\.(Listen\w*|Run|Start)\((?!\))", code)
    if listens and "os.Stdin" not in code:  # a function reads its request there
        return App("a Go server", {"port": DEFAULT_PORT})
    return None


def with_program_path(line: str, files: Files) -> str:
    """Write a program of the app as `./PATH`, which makes Funker build it.

    Heroku installs Go's programs in `bin`, which is on its PATH.
    """
    match = re.match(r"((?:\w+=\S* +|exec +)*)([\w./-]+)(.*)", line)
    if match is None:
        return line
    prefix, program, arguments = match.groups()
    module = re.search(r"(?m)^module\s+(?:\S+?/)??([^/\s]+)(?:/v\d+)?\s*$", files.get("go.mod", ""))
    name = program.removeprefix("bin/")
    if module and (name != program or name == module[1] or f"cmd/{name}/main.go" in files):
        program = f"./bin/{name}"
    elif "Cargo.toml" in files and program.startswith("target/"):
        program = f"./{program}"
    return prefix + program + arguments
