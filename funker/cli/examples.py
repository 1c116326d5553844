"""Generates example calls by static analysis of a handler's source."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from funker.images.source.handler_arguments import arguments_of, required, takes_body

if TYPE_CHECKING:
    from funker.images.source.reader import Source


class Example(NamedTuple):
    command: str
    python: str


def example(name: str, source: Source | None) -> Example:
    """Return an example call of the function `name`, as a command and in Python."""
    arguments = arguments_of(source) if source else None
    is_program = source is not None and source.runtime == "exec"
    if arguments is None and not is_program:
        return Example(f"funker call {name} x=1 y=2", f'funker.call("{name}", x=1, y=2)')
    if arguments is None or takes_body(arguments):
        return Example(f"funker call {name} -d @FILE", f'funker.function("{name}")(b"...")')
    names = required(arguments)
    cli_arguments = "".join(f" {argument}=..." for argument in names)
    keywords = "".join(f", {argument}=..." for argument in names)
    return Example(f"funker call {name}{cli_arguments}", f'funker.call("{name}"{keywords})')
