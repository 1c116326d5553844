"""The pipeline from a function's settings to the spec that `Deployer` deploys.

FunctionConfig -> Source -> image -> FunctionSpec
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import replace

from funker.backends.base import Backend
from funker.backends.models import PreparedImage
from funker.deploy import typed_schema
from funker.images.errors import SourceError
from funker.images.source import git
from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import Source
from funker.progress_log import report_progress, report_warning
from funker.spec import FunctionConfig, FunctionSpec, startup_hints
from funker.spec.parse.build_options import DOCKERFILE_FIELDS, BuildOptions, parse_build_secret
from funker.spec.settings_table import SETTINGS
from funker.spec.web_defaults import with_server_defaults


def open_source(
    config: FunctionConfig, *, update: bool = False, other_secrets: Iterable[str] = ()
) -> Source:
    """Return the function's source. Its files aren't copied.

    `update` fetches the newest commit of a repository. Raises `SourceError`, or another
    `FunkerError` if fetching fails. The files of the build secrets `other_secrets` are left out.
    """
    assert config.source is not None
    options = BuildOptions.from_fields(dict(config), os.environ, warn=report_warning)
    source = git.open_source(
        config.source,
        update=update,
        name=config.name or None,
        handler=config.handler or None,
        runtime=config.runtime,
        command=config.command,
        options=replace(options, other_secrets=tuple(map(parse_build_secret, other_secrets))),
    )
    if config.port is None:
        return source
    if source.runtime != "exec" and not source.has_custom_dockerfile:
        raise SourceError(
            f"{source.location}: a handler has no port",
            hint="Name the command that starts the web server: `--command 'python3 app.py'`.",
        )
    return replace(source, port=config.port)


def without_build_settings(config: FunctionConfig) -> FunctionConfig:
    """Return the config of an existing image without build settings, and warn if it has any."""
    rows = [
        row
        for row in SETTINGS.values()
        if row.field in (*DOCKERFILE_FIELDS, "pull") and getattr(config, row.field)
    ]
    if rows:
        flags = ", ".join(row.flag for row in rows)
        report_warning(f"{config.image} is an existing image, so this is ignored: {flags}")
    defaults = FunctionConfig.model_fields
    return config.changed(**{row.field: defaults[row.field].default for row in rows})


def build_spec(config: FunctionConfig, source: Source | None, backend: Backend) -> FunctionSpec:
    """Build the image, and return the spec to deploy. Raises `FunkerError`.

    This may take minutes, so call `backend.require_ready()` first. If the config's registry is
    None, images go to the backend's registry, or stay local if the push fails. If it is empty,
    images aren't pushed.
    """
    name = config.name or (source.name if source else "")
    if source is None:
        config = without_build_settings(config)
    else:
        config = config.changed(triggers=config.triggers.with_subscriptions(source.subscriptions()))
    signature = signature_of(source, config)
    image = _prepare_image(config, source, backend)
    if config.port is None and image.port is not None:
        report_warning(f"no port is set, so this is a web app on its exposed port, {image.port}")
        config = _as_web_app(config, image.port)
        source = source and replace(source, port=image.port)
        signature = signature_of(source, config)
    if source is not None and signature.is_typed and not config.parameters:
        schema = typed_schema.schema_of(source, image, backend, env=config.env)
        signature = signature._replace(schema=schema, types={} if schema else signature.types)
    config = config.changed(labels=config.labels | signature.label())
    untried_hints = [
        hint for hint in image.startup_hints if not (config.user and hint.startswith("--user"))
    ]
    # The deployed function has this user, too. Otherwise each deploy would seem to change it.
    config = config.changed(user=config.user or image.user)
    return config.changed(labels=config.labels | startup_hints.label(untried_hints)).with_image(
        image.image, name=name, image_name=image.image_name, platform=image.platform
    )


def _as_web_app(config: FunctionConfig, port: int) -> FunctionConfig:
    """Return the config that `--port` would have given. Raises `SpecError`."""
    explicit = {name: value for name, value in config if name in config.model_fields_set}
    return FunctionConfig(**with_server_defaults(explicit | {"port": port}))


def _prepare_image(
    config: FunctionConfig, source: Source | None, backend: Backend
) -> PreparedImage:
    def make(registry: str | None) -> PreparedImage:
        options = {"base": config.base, "registry": registry}
        if source is not None:
            return backend.prepare(source, **options)
        assert config.image is not None
        return backend.adopt(config.image, config.name, port=config.port, **options)

    if config.registry is not None or not backend.registry:
        return make(config.registry or None)
    local_image = None if source else make(None)
    if local_image is not None and "@" in local_image.image:  # already in a registry
        return local_image
    from funker.images.registry import PushError  # imports the docker library

    try:
        return make(backend.registry)
    except PushError as error:  # the registry may need a login that only the operator has
        report_progress(f"the image stays on this node: {error.message}")
        return local_image or make(None)
