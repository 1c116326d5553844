"""Deploys without engine access, using a key that may call `funker.fleet:deploy` or `:preview`.

Any other Docker engine builds the images, and the swarm pulls them from a registry. The controller
then applies the request, and this side repeats its messages and events.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from dataclasses import asdict
from functools import partial

from funker.admin import fleet_api
from funker.backends.interfaces.images import ImageBuilder
from funker.cli.fleet_client import FleetClient
from funker.deploy import events
from funker.deploy.baseline import Reading
from funker.deploy.deployer import config_from_image
from funker.deploy.parallel import parallel_map
from funker.deploy.pipeline import build_spec, open_source, require_no_build_settings
from funker.deploy.request import DeployRequest, NewSettings
from funker.deploy.source_warnings import require_schedulable, warnings_of
from funker.images.source.reader import Source
from funker.progress_log import progress_prefix, report_note, report_progress, report_warning
from funker.project import origins
from funker.project.built import Built
from funker.project.contents import require_no_secret_files
from funker.project.kept_options import Previous
from funker.project.reader import DesiredFunction
from funker.project.set_by import SetBy
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import DEPLOY, PREVIEW
from funker.spec import FunctionConfig, SpecError
from funker.spec.parse.build_options import DOCKERFILE_FIELDS

_REPORTERS: dict[str, Callable[[str], None]] = {
    "progress": report_progress,
    "step": partial(report_progress, is_step=True),
    "note": report_note,
    "warning": report_warning,
}


class KeyTarget:
    """A `Target` behind the controller. `open_builder` opens the backend that builds images."""

    def __init__(self, client: FleetClient, open_builder: Callable[[], ImageBuilder]) -> None:
        self._client = client
        self._open_builder = open_builder
        self._id = secrets.token_hex(16)
        self._scope = DEPLOY

    def read(self, names: Sequence[str], preview: str) -> Reading:
        self._scope = PREVIEW if preview else DEPLOY
        request = fleet_api.begin(self._id, names, scope=self._scope)
        begun = self._client.send(request, idempotent=True)
        previous = {
            name: Previous(
                origins.with_marks(kept["settings"], kept["hidden"]),
                {key: SetBy(text) for key, text in kept["options"].items()},
            )
            for name, kept in begun["functions"].items()
        }
        return Reading(previous, begun["busy"])

    def apply(self, request: DeployRequest, emit: Callable[[events.Event], None]) -> None:
        entries = []
        for function, entry in [*parallel_map(request.functions, partial(self._build, request))]:
            if isinstance(entry, FunkerError):
                emit(events.Failed(entry, function.name))
            else:
                entries.append(entry)
        if len(entries) < len(request.functions):
            return
        about = asdict(request.about)
        self._client.send(
            fleet_api.apply(
                self._id,
                entries,
                scope=self._scope,
                project=request.project and request.project.model_dump(),
                new_settings=request.new_settings and _to_json(request.new_settings),
                named=request.is_named,
                left_out=[*request.left_out],
                canary_weight=request.canary_weight,
                dry_run=request.dry_run,
                prune=request.prune,
                **{name: about[name] for name in ("message", "commit", "subject", "app")},
            )
        )
        try:
            self._follow(emit)
        except KeyboardInterrupt:
            report_note("the controller goes on with the deploy: see `funker ls`")
            raise

    def _follow(self, emit: Callable[[events.Event], None]) -> None:
        count = 0
        while True:
            request = fleet_api.progress(self._id, count, scope=self._scope)
            progress = self._client.send(request, idempotent=True)
            for entry in progress["entries"]:
                if "event" in entry:
                    emit(events.from_json(entry))
                else:
                    _REPORTERS[entry["level"]](entry["text"])
            count += len(progress["entries"])
            if progress["is_finished"]:
                return

    def _build(self, request: DeployRequest, function: DesiredFunction) -> fleet_api.Entry:
        """Build and push the function's image. Raises `FunkerError`."""
        _require_no_contents(function)
        config, built = function.config, Built(image_name=function.config.image or "")
        with progress_prefix(function.name):
            if config.source is None:
                require_no_build_settings(config)
                config = config.changed(base=None, registry=None)
            else:
                source = request.sources.get(function.name) or open_source(
                    config, update=request.update, other_secrets=function.project_secrets
                )
                require_no_secret_files(source, function.contents.values())
                config, built = self._build_image(config, source)
        settings, hidden = origins.without_marks(
            {
                name: value
                for name, value in function.settings.items()
                if name not in DOCKERFILE_FIELDS
            }
        )
        return {
            # An image's exposed port may change the defaults of these two.
            "config": config.model_dump(mode="json", exclude_defaults=True)
            | config.model_dump(include={"isolation", "read_only"}, exclude_unset=True),
            "built": built.model_dump(),
            "settings": settings,
            "hidden": hidden,
            "options": function.options,
        }

    def _build_image(self, config: FunctionConfig, source: Source) -> tuple[FunctionConfig, Built]:
        if not config.registry:
            hint = "Add a registry that accepts your images: `--registry ghcr.io/me`."
            raise SpecError(
                "registry", "the swarm needs a registry to get the image from", hint=hint
            )
        spec = build_spec(config, source, self._open_builder())
        require_schedulable(config, source, spec)
        built = Built(
            image_name=spec.image_name,
            source=str(config.source),
            commit=source.commit,
            subject=source.subject,
            warnings=warnings_of(config, source, spec),
        )
        checks = {name: getattr(config, name) for name in ("checks", "replay_check", "url_check")}
        # Only operators set the user. The controller reads the image's own from the image.
        return config_from_image(spec).changed(**checks, user=config.user), built


def _to_json(update: NewSettings) -> dict[str, object]:
    flags, hidden = origins.without_marks(update.flags)
    return {"name": update.name, "flags": flags, "hidden": hidden} | update.removals._asdict()


def _require_no_contents(function: DesiredFunction) -> None:
    used = {("secret", secret.source) for secret in function.config.secrets}
    used |= {("config", config.source) for config in function.config.configs}
    if with_content := used & {*function.contents}:
        kind, name = min(with_content)
        create = "funker secret create" if kind == "secret" else "docker config create"
        hint = (
            f"Write `{name}: {{external: true}}` under `{kind}s`. Without a key, run "
            f"`{create} {name} FILE`, and deploy once."
        )
        raise SpecError(kind, f"the content of {name} can't be deployed with a key", hint=hint)
