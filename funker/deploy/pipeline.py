"""The pipeline from source to running function, shared by `funker deploy`, `run` and `dev`.

FunctionConfig -> Source -> image -> FunctionSpec -> replicas -> Deployment
"""

from __future__ import annotations

from dataclasses import replace

from funker.backends.base import Backend
from funker.backends.deployment import needs_release
from funker.backends.models import Deployment, PreparedImage
from funker.deploy import typed_schema
from funker.images.errors import SourceError
from funker.images.source import git
from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import Source
from funker.progress_log import report_progress
from funker.spec import FunctionConfig, FunctionSpec, startup_hints


def open_source(config: FunctionConfig, *, update: bool = False) -> Source:
    """Return the function's source. Its files aren't copied.

    `update` fetches the newest commit of a repository. Raises `SourceError`, or another
    `FunkerError` if fetching fails.
    """
    assert config.source is not None
    source = git.open_source(
        config.source,
        update=update,
        name=config.name or None,
        handler=config.handler or None,
        runtime=config.runtime,
        command=config.command,
    )
    if config.port is None:
        return source
    if source.runtime != "exec" and not source.has_custom_dockerfile:
        raise SourceError(
            f"{source.location}: a handler has no port",
            hint="Name the command that starts the web server: `--command 'python3 app.py'`.",
        )
    return replace(source, port=config.port)


def deploy_function(config: FunctionConfig, source: Source | None, backend: Backend) -> Deployment:
    """Deploy a function, and wait until its replicas are up.

    Without `source`, the config names an existing image. Raises `FunkerError`, in which case the
    previous version is kept.
    """
    backend.require_ready()
    spec = build_spec(config, source, backend)
    old = backend.deployed().get(spec.name) if spec.release_arguments else None
    return backend.deploy(spec, release=needs_release(spec, old))


def build_spec(config: FunctionConfig, source: Source | None, backend: Backend) -> FunctionSpec:
    """Build the image, and return the spec to deploy. Raises like `deploy_function`.

    This may take minutes, so call `backend.require_ready()` first. If the config's registry is
    None, images go to the backend's registry, or stay local if the push fails. If it is empty,
    images aren't pushed.
    """
    name = config.name or (source.name if source else "")
    if source is not None:
        config = config.changed(triggers=config.triggers.with_subscriptions(source.subscriptions()))
    signature = signature_of(source, config)
    image = _prepare_image(config, source, backend)
    if source is not None and signature.is_typed and not config.parameters:
        schema = typed_schema.schema_of(source, image, backend, env=config.env)
        signature = signature._replace(schema=schema, types={} if schema else signature.types)
    config = config.changed(labels=config.labels | signature.label())
    untried_hints = [
        hint for hint in image.startup_hints if not (config.user and hint.startswith("--user"))
    ]
    return config.changed(labels=config.labels | startup_hints.label(untried_hints)).with_image(
        image.image, name=name, image_name=image.image_name, platform=image.platform
    )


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
