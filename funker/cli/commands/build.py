"""`funker build` and `funker push`: build function images and push them to a registry."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, render_one
from funker.cli.projects import is_source
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.images.source.reader import Source
    from funker.spec import FunctionConfig


def build(
    ctx: typer.Context,
    path: Annotated[
        str | None,
        typer.Argument(
            metavar="SRC",
            help="A directory, a .py file or a git URL. With --image, the function's name.",
        ),
    ] = None,
    image: Annotated[
        str | None,
        typer.Option(
            metavar="IMAGE",
            help="Build on this web server image instead of a source. Requires --port.",
        ),
    ] = None,
    port: options.Port = None,
    name: Annotated[
        str | None,
        typer.Option(
            metavar="NAME", help="The function's name. Default: the directory or image name."
        ),
    ] = None,
    base: options.Base = None,
    tag: Annotated[
        str | None,
        typer.Option("-t", "--tag", metavar="NAME:TAG", help="An additional tag for the image."),
    ] = None,
    handler: options.Handler = None,
    runtime: options.Runtime = None,
    command: options.Command = None,
    update: options.Update = False,
    format: options.BareOutput = None,
    json: options.Json = False,
) -> None:
    """Build a function's image and print the image name."""
    from funker.spec import FunctionConfig

    output_format = options.resolve_format(format, json, default=Format.NAME)
    flags = options.without_none(
        name=name, port=port, handler=handler, runtime=runtime, command=command
    )
    if image is not None:
        if unused := [*flags.keys() - {"name", "port"}, *(["tag"] if tag else [])]:
            raise UsageError(f"--{unused[0]} and --image exclude each other")
        if port is None:
            hint = "Give the port of its web server: `--port 3000`."
            raise UsageError("--image needs a port", hint=hint)
        config = FunctionConfig(image=image, name=name or path or basename(image), port=port)
        with output.progress():
            prepared = backend_of(ctx).adopt(image, config.name, port=config.port, base=base)
    elif path is None:
        raise UsageError("the source is missing", hint="Usage: funker build SRC")
    else:
        source = fetch_source(FunctionConfig(source=path, **flags), update=update)
        with output.progress():
            prepared = backend_of(ctx).prepare(source, base=base, tag=tag)
    fields = {"image": prepared.image_name, "digest": prepared.image, "platform": prepared.platform}
    output.data(render_one(fields, output_format, key="image"))


def basename(reference: str) -> str:
    """Return the default function name for an image: `add` for `ghcr.io/me/add:1`."""
    repository = reference.partition("@")[0].rpartition("/")[2]
    return repository.partition(":")[0]


def push(
    ctx: typer.Context,
    source: Annotated[
        str,
        typer.Argument(
            metavar="NAME|PATH", help="A function's directory, or the name of its image."
        ),
    ],
    registry: Annotated[
        str,
        options.setting_option("registry", "Push the image to this registry."),
    ],
    base: options.Base = None,
    format: options.BareOutput = None,
    json: options.Json = False,
) -> None:
    """Push a function's image and print its digest reference."""
    output_format = options.resolve_format(format, json, default=Format.NAME)
    backend = backend_of(ctx)
    from funker.spec import FunctionConfig

    local_source = fetch_source(FunctionConfig(source=source)) if is_source(source) else None
    with output.progress():
        image = backend.prepare(local_source, base=base).image if local_source else source
        pushed = backend.push(image, registry)
    output.data(render_one({"image": pushed}, output_format, key="image"))


def fetch_source(config: FunctionConfig, *, update: bool = False) -> Source:
    """Open a function's source, printing progress while it is fetched."""
    from funker.deploy.pipeline import open_source
    from funker.progress_log import progress_handler

    with progress_handler(output.note, warn=output.warn):
        return open_source(config, update=update)
