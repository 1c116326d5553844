"""Generates example calls by static analysis of a handler's source."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from funker.images.source.handler_arguments import arguments_of, required, takes_body
from funker.spec.function_url import urls_of

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.images.source.reader import Source
    from funker.spec import FunctionConfig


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


def describe_url(config: FunctionConfig, backend: Backend) -> str:
    """Return the function's URL with a note on access, or a hint on how to enable HTTP."""
    from funker.spec.access import Access

    urls = urls_of(config.name, config.address, backend.gateway(), https=backend.https())
    if not urls:
        return "The function has no URL yet. `funker up --http 8080` serves HTTP."
    is_app = config.port is not None
    url = urls[0 if config.address or is_app else -1]
    if config.public:
        access = "for anyone"
    elif paths := Access.of(config).paths:
        access = f"for anyone at {', '.join(paths)}, and with a token elsewhere"
    else:
        access = "with a token; `--public` lets anyone in"
    if is_app and "/function/" in url:
        access += "; logins and most scripts need a host name: `--http-host`"
    return f"{url}   # over HTTP, {access}"
