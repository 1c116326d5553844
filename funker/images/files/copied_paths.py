"""Finds out whether a Dockerfile reads a path of its build context. Pure."""

from __future__ import annotations

import fnmatch
import posixpath
from collections.abc import Iterator

from funker.images.files.dockerfile_instructions import Instruction, parse_instructions


def may_copy(dockerfile: str, path: str) -> bool:
    """Whether an instruction of any stage may copy or mount the path."""
    return any(
        _covers(source, path)
        for instruction in parse_instructions(dockerfile)
        for source in _sources(instruction)
    )


def _sources(instruction: Instruction) -> Iterator[str]:
    flags = instruction.flags()
    if instruction.name == "ONBUILD":
        yield from _sources(Instruction.parse(instruction.line, instruction.rest))
    elif instruction.name in ("COPY", "ADD") and "from" not in dict(flags):
        yield from instruction.arguments()[:-1]
    elif instruction.name == "RUN":
        for mount in (value for name, value in flags if name == "mount"):
            fields = dict(field.partition("=")[::2] for field in mount.split(","))
            if fields.get("type", "bind") == "bind" and "from" not in fields:
                yield fields.get("source") or fields.get("src") or "."


def _covers(source: str, path: str) -> bool:
    if any(text in source for text in ("$", "**", "\\", "'", '"')):  # it may be any path
        return True
    patterns = filter(None, posixpath.normpath(f"/{source}").split("/"))
    return all(map(fnmatch.fnmatchcase, path.split("/"), patterns, strict=False))
