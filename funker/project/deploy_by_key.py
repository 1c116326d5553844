"""Deploys without the swarm's engine, with a key that may call `funker.fleet:deploy`.

Any other engine can build the images. A registry passes them on to the swarm.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping

from funker.backends.base import Backend, Deployment
from funker.backends.errors import DeployFailed
from funker.deploy import open_source, prepared, warnings_of
from funker.images.source import Source
from funker.progress import announce, steps_of
from funker.project.deployer import TakenBack, about_of, of_image
from funker.project.reader import Wanted
from funker.rpc.call_encoding import answer, request
from funker.rpc.errors import FunctionError, Unauthorized
from funker.rpc.fallback import open_transport
from funker.rpc.key_files import keys_in
from funker.rpc.key_permissions import DEPLOY
from funker.spec import FunctionConfig, SpecError
from funker.spec.version_history import About

#: Seconds for a deploy. Nodes may have to pull an image.
_PATIENCE_S = 600.0


class KeyDeployer:
    """Deploys functions through the controller, which decides like a `Deployer`."""

    def __init__(
        self,
        key_file: str,
        *,
        workshop: Callable[[], Backend],
        environ: Mapping[str, str],
        about: About,
        is_named: bool,
        update: bool = False,
    ) -> None:
        """`workshop` opens the backend that builds. Raises `FunkerError` for an invalid key
        file."""
        try:
            keys_in(key_file)  # otherwise the router would report the missing file
        except Unauthorized as error:
            error.hint = f"Create it with `funker keys create ci --call {DEPLOY} > {key_file}`."
            raise
        self._router = open_transport({**environ, "FUNKER_KEY_FILE": key_file})
        self._workshop = workshop
        self._about = about
        self._is_named = is_named
        self._update = update

    def deploy(self, wanted: Wanted) -> Deployment:
        """Raises `TakenBack`, or another `FunkerError`."""
        if wanted.contents:
            kind, name = next(iter(wanted.contents))
            hint = (
                "Write `external: true` here. An operator creates it and deploys the function once."
            )
            raise SpecError(kind, f"the content of {name} can't be deployed with a key", hint=hint)
        with steps_of(wanted.name):
            source = open_source(wanted.config, update=self._update) if wanted.config.source else None
            config, image_name = self._of_image(wanted.config, source)
        warnings = warnings_of(wanted.config, source)
        fields = {
            "do": "deploy",
            "config": config.model_dump(mode="json", exclude_defaults=True),
            "image_name": image_name,
            "project": wanted.project,
            "said": wanted.settings,
            "named": self._is_named,
            "message": self._about.message,
            "commit": about_of(source, self._about).commit,
            "wait": True,
        }
        announce(f"{config.name}: the controller deploys it")
        call = request(DEPLOY, json.dumps(fields, default=str).encode(), timeout=_PATIENCE_S)
        try:
            done = answer(self._router.run(call))
        except FunctionError as error:
            is_kept = error.exception_type == TakenBack.__name__
            raised = TakenBack if is_kept else DeployFailed
            raise raised(error.message, hint=error.hint) from None
        return Deployment(**{**done, "warnings": (*done["warnings"], *warnings)})

    def close(self) -> None:
        self._router.close()

    def _of_image(self, config: FunctionConfig, source: Source | None) -> tuple[FunctionConfig, str]:
        """Build the image. Return the function with it, and the image's name for people."""
        if source is None:
            return config.changed(base=None, registry=None), config.image or ""
        if not config.registry:
            hint = "Add a registry that accepts your images: `--registry ghcr.io/me`."
            raise SpecError(
                "registry", "the swarm needs a registry to get the image from", hint=hint
            )
        spec = prepared(config, source, self._workshop())
        return of_image(spec).changed(checks=config.checks), spec.image_name
