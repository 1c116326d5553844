"""The pipeline from a function's settings to the spec that `Deployer` deploys.

FunctionConfig -> Source -> image -> FunctionSpec
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable, Mapping
from dataclasses import replace

from funker.backends.interfaces.images import ImageBuilder
from funker.backends.models import PreparedImage
from funker.deploy import typed_schema
from funker.images.errors import SourceError
from funker.images.plan import TAG_DIGITS, digest
from funker.images.source import git
from funker.images.source.entrypoint import DEFAULT_HANDLER
from funker.images.source.function_decorator import is_decorated
from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import Source, name_of
from funker.progress_log import report_note, report_progress
from funker.spec import FunctionConfig, FunctionSpec, SpecError, build_variables, startup_hints
from funker.spec.environments import temporary_owner
from funker.spec.labels import UNPUSHED_LABEL
from funker.spec.parse.build_options import SOURCE_FIELDS, BuildOptions, parse_build_secret
from funker.spec.parse.values import similar_name
from funker.spec.settings_table import SETTINGS
from funker.spec.versions import CODE_LABEL, SOURCE_PREFIX
from funker.spec.web_defaults import with_server_defaults

#: Lets one function of a source build the shared image, so that the others find it.
_SHARED_BUILD_LOCK = threading.Lock()


def open_source(
    config: FunctionConfig, *, update: bool = False, other_secrets: Iterable[str] = ()
) -> Source:
    """Return the function's source. Its files aren't copied.

    `update` fetches the newest commit of a repository. Raises `SourceError`, or another
    `FunkerError` if fetching fails. The files of the build secrets `other_secrets` are left out.
    """
    assert config.source is not None
    options = BuildOptions.from_fields(dict(config), os.environ)
    source = git.open_source(
        config.source,
        update=update,
        name=config.name or None,
        handler=config.handler or None,
        runtime=config.runtime,
        command=config.command,
        options=replace(options, other_secrets=tuple(map(parse_build_secret, other_secrets))),
    )
    is_handler = source.runtime != "exec" and not source.has_custom_dockerfile
    if config.worker and is_handler:
        raise SourceError(
            f"{source.location}: a handler only runs for calls, so it can't be a worker",
            hint="Name the command that keeps running: `--command 'python3 worker.py'`.",
        )
    if config.port is None:
        return replace(source, is_background_worker=config.worker)
    if is_handler:
        raise SourceError(
            f"{source.location}: a handler has no port",
            hint="Name the command that starts the web server: `--command 'python3 app.py'`.",
        )
    return replace(source, port=config.port)


def require_no_build_settings(config: FunctionConfig) -> None:
    """Raise `SpecError` if the config of an existing image has a setting that needs a build."""
    for row in SETTINGS.values():
        if row.field in SOURCE_FIELDS and getattr(config, row.field):
            raise SpecError(
                row.flag.removeprefix("--"),
                f"it has no effect, because {config.image} is an existing image",
                hint=f"Leave it out, or write `{row.field}: null` in the entry of {config.name}.",
            )


def build_spec(
    config: FunctionConfig, source: Source | None, backend: ImageBuilder
) -> FunctionSpec:
    """Build the image, and return the spec to deploy. Raises `FunkerError`.

    This may take minutes, so call `backend.require_ready()` first. If the config's registry is
    None, images go to the backend's registry. If that push fails, they stay local, unless the
    backend requires a push. If the config's registry is empty, images aren't pushed.
    """
    name = config.name or (source.name if source else "")
    if source is None:
        require_no_build_settings(config)
    else:
        config = config.changed(triggers=config.triggers.with_subscriptions(source.subscriptions()))
        config = config.changed(
            labels=config.labels
            | build_variables.label(config)
            | {CODE_LABEL: _code(config, source)}
        )
        source = replace(source, is_for_development=bool(temporary_owner(config.labels)))
    config = without_calls(config)
    signature = signature_of(source, config)
    is_shared = source is not None and backend.has_containers and is_decorated(source)
    if source is not None and is_shared:
        with _SHARED_BUILD_LOCK:
            image, has_push_failed = _prepare_image(config, _for_all_handlers(source), backend)
    else:
        image, has_push_failed = _prepare_image(config, source, backend)
    config = config.changed(labels=_with_push_result(config.labels, has_failed=has_push_failed))
    # An image may have another runtime than Funker's, and a Dockerfile its own ENTRYPOINT.
    if config.secret_variables and (source is None or source.has_custom_dockerfile):
        backend.require_secret_variables(image)
    if config.port is None and image.port is not None:
        report_note(f"no port is set, so this is a web app on its exposed port, {image.port}")
        config = _as_web_app(config, image.port)
        source = source and replace(source, port=image.port)
        signature = signature_of(source, config)
    if source is not None and signature.is_typed and not config.parameters:
        signature = typed_schema.with_schemas(signature, source, image, backend, env=config.env)
    config = config.changed(labels=config.labels | signature.label())
    untried_hints = [
        hint for hint in image.startup_hints if not (config.user and hint.startswith("--user"))
    ]
    # The deployed function has this user, too. Otherwise each deploy would seem to change it.
    config = config.changed(user=config.user or image.user)
    spec = config.changed(labels=config.labels | startup_hints.label(untried_hints)).with_image(
        image.image, name=name, image_name=image.image_name, platform=image.platform
    )
    if source is not None and is_shared:
        spec = spec.changed(handler=source.handler)
    if not any(mount.type == "volume" for mount in spec.mounts):
        return spec
    registry = backend.registry if config.registry is None else config.registry
    return backend.with_writable_volumes(spec, registry="" if has_push_failed else registry)


def _code(config: FunctionConfig, source: Source) -> str:
    """Identify what the user gives to a build. An image's tag also covers its runtime and base."""
    dockerfile = source.dockerfile() if source.has_custom_dockerfile else ""
    settings = [config.base, config.build_command, source.handler, source.command, source.packages]
    inputs = [source.hashed_files(), dockerfile, settings, source.options.hashed()]
    return SOURCE_PREFIX + digest(inputs)[:TAG_DIGITS]


def _for_all_handlers(source: Source) -> Source:
    """Return the source of the image that its decorated functions share. A variable selects one."""
    name = similar_name(name_of(source.location)) or "functions"
    return replace(source, name=name, handler=DEFAULT_HANDLER, handler_file=None)


def without_calls(config: FunctionConfig) -> FunctionConfig:
    """Return a worker's config without an MCP tool, and with a replica, as no call wakes it."""
    scale = config.scale and config.scale.model_copy(update={"min": config.scale.min or 1})
    return config.changed(scale=scale, tool="off") if config.worker else config


def _as_web_app(config: FunctionConfig, port: int) -> FunctionConfig:
    """Return the config that `--port` would have given. Raises `SpecError`."""
    explicit = {name: value for name, value in config if name in config.model_fields_set}
    return FunctionConfig(**with_server_defaults(explicit | {"port": port}))


def _with_push_result(labels: Mapping[str, str], *, has_failed: bool) -> dict[str, str]:
    """Set or remove the label of a failed push. The labels may be those of an earlier deploy."""
    others = {name: value for name, value in labels.items() if name != UNPUSHED_LABEL}
    return {**others, UNPUSHED_LABEL: "true"} if has_failed else others


def _prepare_image(
    config: FunctionConfig, source: Source | None, backend: ImageBuilder
) -> tuple[PreparedImage, bool]:
    """Return the image, and whether it is local because its push has failed."""

    def make(registry: str | None) -> PreparedImage:
        options = {"base": config.base, "registry": registry}
        if source is not None:
            return backend.prepare(source, **options)
        assert config.image is not None
        return backend.prepare_existing(
            config.image,
            config.name,
            port=config.port,
            is_background_worker=config.worker,
            **options,
        )

    if config.registry is not None or not backend.registry:
        return make(config.registry or None), False
    local_image = None if source else make(None)
    if local_image is not None and "@" in local_image.image:  # already in a registry
        return local_image, False
    from funker.images.registry import PushError  # imports the docker library

    try:
        return make(backend.registry), False
    except PushError as error:  # the registry may need a login that only the operator has
        if backend.requires_push:
            error.hint += " Nothing was deployed, because of `funker up --require-push`."
            raise
        report_progress(f"the image stays on this node: {error.message}")
        return local_image or make(None), True
