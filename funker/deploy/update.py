"""Turns a deployed function and some options into a deploy of its running image."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from funker.backends.interfaces.images import ImageBuilder
from funker.backends.models import PreparedImage
from funker.deploy.pipeline import without_calls
from funker.deploy.request import NewSettings
from funker.images.source.handler_arguments import signature_of
from funker.project import kept_options, origins
from funker.project.detection.functions import WEB_SERVER_FIELDS
from funker.project.kept_options import Outcome, Previous, Removals
from funker.project.merge import Fields
from funker.project.reader import DesiredFunction
from funker.protocol.errors import FunctionNotFound
from funker.spec import (
    FunctionConfig,
    FunctionSpec,
    SpecError,
    build_variables,
    environments,
    signature,
)
from funker.spec.content import without_staged_secrets
from funker.spec.environments import PROJECT_LABEL
from funker.spec.export import export_settings, with_implied_defaults
from funker.spec.labels import LAST_APPLIED_LABEL, is_internal_label
from funker.spec.settings_table import SETTINGS
from funker.spec.versions import without_version_labels

_DEFAULTS_FROM_SOURCE = {"description", "parameters"} | {
    row.field for row in SETTINGS.values() if row.group == "Source and build"
}
_NEEDS_A_BUILD = "Deploy the source with that change: `funker deploy`."


def updated_app(update: NewSettings, deployed: Mapping[str, FunctionSpec]) -> list[DesiredFunction]:
    """Return the `deployed` functions, an app and its workers, with these changes. Pure.

    Raises `SpecError` if a change needs a build, and `FunctionNotFound`.
    """
    name, flags, removals = update
    if name not in deployed:
        hint = "If `funker dev` runs it, change its files instead."
        raise FunctionNotFound(f"{name} isn't deployed", hint=hint, function=name)
    workers = [spec for spec in deployed.values() if spec.name != name]
    shared = {field: flags[field] for field in flags if field not in WEB_SERVER_FIELDS}
    unset = [
        each for each in removals.unset if each.field.partition(".")[0] not in WEB_SERVER_FIELDS
    ]
    for_workers = removals._replace(unset=unset)
    return [
        _updated(deployed[name], flags, removals),
        *(_updated(each, shared, for_workers) for each in workers),
    ]


def _updated(spec: FunctionSpec, flags: Fields, removals: Removals) -> DesiredFunction:
    for removal in removals.unset:
        if removal.field in _DEFAULTS_FROM_SOURCE:
            raise SpecError("unset", f"`{removal}` needs the source", hint=_NEEDS_A_BUILD)
    spec = without_version_labels(without_staged_secrets(spec))
    previous = kept_options.previous_of(spec)
    # The running function has what was detected, too, which the record has to go on leaving out.
    live, recorded = (
        kept_options.decide(flags, each, flags=flags, removals=removals)
        for each in (previous._replace(settings=_live_settings(spec, previous)), previous)
    )
    config = without_calls(_config(spec, live))
    if (config.port is None, config.worker) != (spec.port is None, spec.worker):
        option = "port" if config.worker == spec.worker else "worker"
        raise SpecError(option, "the image is built for another kind of code", hint=_NEEDS_A_BUILD)
    changed = {name for name, _ in config.env.items() ^ spec.env.items()}
    if used := build_variables.used(spec.labels, sorted(changed)):
        raise SpecError("env", f"only a build can change {', '.join(used)}", hint=_NEEDS_A_BUILD)
    touched = {*flags, *(removal.field for removal in removals.unset)}
    labels = {
        name: text
        for name, text in spec.labels.items()
        if is_internal_label(name)
        and name not in (LAST_APPLIED_LABEL, origins.LABEL, signature.LABEL)
    }
    return DesiredFunction(
        spec.name,
        config.changed(labels=config.labels | labels | _signature(spec, config, touched).label()),
        recorded.settings,
        spec.labels.get(PROJECT_LABEL, ""),
        options=recorded.options,
        running=spec,
    )


def _live_settings(spec: FunctionSpec, previous: Previous) -> dict[str, Any]:
    settings = export_settings(spec)
    # `--no-internet` implies it. A copy's is narrower than the default for another reason.
    if not (spec.internet or "may_call" in previous.settings or environments.read(spec.labels)):
        settings.pop("may_call", None)
    return settings


def _config(spec: FunctionSpec, live: Outcome) -> FunctionConfig:
    try:
        return FunctionConfig(**with_implied_defaults({**live.settings, "name": spec.name}))
    except SpecError as error:
        live.explain(error)
        raise


def _signature(
    spec: FunctionSpec, config: FunctionConfig, touched: Collection[str]
) -> signature.Signature:
    current, declared = signature.read(spec.labels), signature_of(None, config)
    if "parameters" in touched:
        current = declared._replace(doc=current.doc, tool=current.tool)
    return current._replace(
        tool=declared.tool if "tool" in touched else current.tool,
        doc=declared.doc if "description" in touched else current.doc,
    )


def with_running_image(
    config: FunctionConfig, running: FunctionSpec, backend: ImageBuilder
) -> FunctionSpec:
    """Like `pipeline.build_spec`, with the image of the `running` version."""
    if config.secret_variables and not running.secret_variables:
        backend.require_secret_variables(
            PreparedImage(image=running.image, image_name=running.image_name)
        )
    spec = config.with_image(
        running.image, name=running.name, image_name=running.image_name, platform=running.platform
    )
    if (spec.mounts, spec.user) == (running.mounts, running.user):
        return spec
    return backend.with_writable_volumes(spec, registry=backend.registry)
