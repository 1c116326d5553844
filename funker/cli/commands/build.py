"""`funker build` and `funker push`: build function images and push them to a registry."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.function_options import BuildOptions
from funker.cli.output import Format, render_one
from funker.cli.projects import is_source
from funker.cli.selection import Request, select_functions
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.backends.models import PreparedImage
    from funker.images.source.reader import Source
    from funker.project.reader import DesiredFunction


def build(
    ctx: typer.Context,
    path: Annotated[
        str | None,
        typer.Argument(
            metavar="SRC",
            help="A directory, a .py file, a git URL, or a function of the project. With --image, "
            "the function's name.",
        ),
    ] = None,
    image: Annotated[
        str | None,
        typer.Option(
            metavar="IMAGE",
            help="Build on this web server image instead of a source. Requires --port.",
            rich_help_panel="Source and build",
        ),
    ] = None,
    name: Annotated[
        str | None,
        typer.Option(
            metavar="NAME", help="The function's name. Default: the directory or image name."
        ),
    ] = None,
    tag: Annotated[
        str | None,
        typer.Option("-t", "--tag", metavar="NAME:TAG", help="An additional tag for the image."),
    ] = None,
    *,
    flags: BuildOptions,
    update: options.Update = False,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
    format: options.BareOutput = None,
    json: options.Json = False,
) -> None:
    """Build a function's image and print the image name.

    The settings are those of `funker deploy`, also from funker.yaml.
    """
    output_format = options.resolve_format(format, json, default=Format.NAME)
    if image is not None:
        if unused := [*flags.values.keys() - {"port", "base", "pull"}, *(["tag"] if tag else [])]:
            raise UsageError(f"--{unused[0].replace('_', '-')} and --image exclude each other")
        if "port" not in flags.values:
            hint = "Give the port of its web server: `--port 3000`."
            raise UsageError("--image needs a port", hint=hint)
    request = Request(
        "funker build SRC",
        arguments=[] if path is None else [path],
        flags=flags.settings(),
        name=name,
        image=image,
        file=file,
        environment=environment,
    )
    prepared = _build(ctx, select_functions(request).only(), update=update, tag=tag)
    fields = {"image": prepared.image_name, "digest": prepared.image, "platform": prepared.platform}
    output.data(render_one(fields, output_format, key="image"))


def _build(
    ctx: typer.Context, function: DesiredFunction, *, update: bool = False, tag: str | None = None
) -> PreparedImage:
    """Build the function's image without pushing it. Raises `FunkerError`."""
    from funker.deploy.pipeline import require_no_build_settings

    config = function.config
    if (image := config.image) is not None:
        if tag:
            raise UsageError(f"--tag needs a source, and {config.name} has an image")
        with output.progress():
            require_no_build_settings(config)
            return backend_of(ctx).prepare_existing(
                image,
                config.name,
                port=config.port,
                is_background_worker=config.worker,
                base=config.base,
            )
    source = fetch_source(function, update=update)
    with output.progress():
        return backend_of(ctx).prepare(source, base=config.base, tag=tag)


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
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
    format: options.BareOutput = None,
    json: options.Json = False,
) -> None:
    """Push a function's image and print its digest reference."""
    output_format = options.resolve_format(format, json, default=Format.NAME)
    image = source
    if is_source(source):
        request = Request(
            "funker push NAME|PATH",
            arguments=[source],
            flags=options.without_none(base=base),
            file=file,
            environment=environment,
        )
        image = _build(ctx, select_functions(request).only()).image
    with output.progress():
        pushed = backend_of(ctx).push(image, registry)
    output.data(render_one({"image": pushed}, output_format, key="image"))


def fetch_source(function: DesiredFunction, *, update: bool = False) -> Source:
    """Open a function's source, printing progress while it is fetched."""
    from funker.deploy.pipeline import open_source
    from funker.progress_log import progress_handler
    from funker.project.contents import require_no_secret_files

    with progress_handler(output.note, warn=output.warn):
        source = open_source(function.config, update=update, other_secrets=function.project_secrets)
    require_no_secret_files(source, function.contents.values())
    return source
