"""Resolves the controller's images to references that nodes can run: `name@digest`, or an ID."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from funker import packaged
from funker.backends.controller_config import ControllerConfig
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.images.function_images import buildx_for, reference_for_nodes
from funker.backends.swarm.install import compose
from funker.backends.swarm.services import components, log_rotation
from funker.images import controller_image, registry
from funker.images.builder import Image, inspect_image
from funker.images.plan import TAG_DIGITS

#: Stands for a digest that is only known after a pull, a build or a push.
_UNKNOWN_DIGEST = "sha256:unknown"


@dataclass(frozen=True, kw_only=True)
class StackImages:
    controller: str
    #: Like `linux/amd64`, if nodes pull a controller image that was built for only that platform.
    platform: str = ""
    #: Empty without `--https`.
    caddy: str = ""
    #: Whether the services need their own log limits. Only a container can show the engine's.
    rotates_logs: bool


class ImageProvider:
    """Pulls, builds and pushes what is missing. `services` are the controller's current ones."""

    def __init__(
        self, engine: Engine, config: ControllerConfig, services: Sequence[Service]
    ) -> None:
        self._engine = engine
        self.config = config
        self.services = services

    def for_stack(self) -> StackImages:
        settings = self.config.settings
        name, platform = (self.config.image, "") if self.config.image else self._own_image()
        controller = self.reference(name)
        caddy = ""
        if "FUNKER_HTTPS" in settings:
            default = compose.default_of(packaged.text("compose.https.yaml"), "FUNKER_CADDY_IMAGE")
            caddy = self.reference(settings.get("FUNKER_CADDY_IMAGE", default))
        return StackImages(
            controller=controller,
            platform=platform,
            caddy=caddy,
            rotates_logs=self.rotates_logs(controller),
        )

    def reference(self, image: str, *, prefer_pullable: bool = False) -> str:
        return reference_for_nodes(
            self._engine, image, self.services, prefer_pullable=prefer_pullable
        )

    def rotates_logs(self, image: str) -> bool:
        return log_rotation.is_needed(self._engine, self.config.settings, image)

    def _own_image(self) -> tuple[str, str]:
        """Return the image of this release, and `StackImages.platform`."""
        image = self._pull_or_build(self.config.settings.get("FUNKER_BASE"))
        if "FUNKER_WITH_REGISTRY" in self.config.settings:
            return self._push(image, components.BUILTIN_REGISTRY), image.platform
        if target := self.config.settings.get("FUNKER_REGISTRY"):
            return self._push(image, target), image.platform
        return image.tag if "@" in image.tag else image.id, ""

    def _pull_or_build(self, base: str | None) -> Image:
        buildx = buildx_for(self._engine)
        return controller_image.pull_or_build(docker=self._engine.client, base=base, buildx=buildx)

    def _push(self, image: Image, target: str) -> str:
        return registry.push(image, target, docker=self._engine.client)


class ImageLookup(ImageProvider):
    """Changes nothing, and records in `steps` what `ImageProvider` would do."""

    def __init__(
        self, engine: Engine, config: ControllerConfig, services: Sequence[Service]
    ) -> None:
        super().__init__(engine, config, services)
        self.steps: list[str] = []

    def reference(self, image: str, *, prefer_pullable: bool = False) -> str:
        if "@" in image or image == _UNKNOWN_DIGEST:
            return image
        if inspect_image(self._engine.client, image):
            return super().reference(image, prefer_pullable=prefer_pullable)
        self.steps.append(f"pull {image}")
        return f"{image}@{_UNKNOWN_DIGEST}"

    def rotates_logs(self, image: str) -> bool:  # noqa: ARG002 - no container is created from it
        """Assume that the engine's own log limits haven't changed since the previous `up`."""
        templates = [service["Spec"]["TaskTemplate"] for service in self.services]
        was_off = self.config.previous.get(log_rotation.VARIABLE) == "0"
        return log_rotation.is_enabled(self._engine, self.config.settings) and (
            was_off or not templates or any(template.get("LogDriver") for template in templates)
        )

    def _pull_or_build(self, base: str | None) -> Image:
        if image := controller_image.find(docker=self._engine.client, base=base):
            return image
        published = "" if base else packaged.controller_image()
        self.steps.append(f"pull {published}" if published else "build the controller's image")
        platform = f"linux/{self._engine.api.info()['Architecture']}"
        return Image(_UNKNOWN_DIGEST, published or "", controller_image.NAME, platform)

    def _push(self, image: Image, target: str) -> str:
        if image.id != _UNKNOWN_DIGEST:
            version = image.id.removeprefix("sha256:")[:TAG_DIGITS]
            docker = self._engine.client
            if pushed := registry.find_pushed(image.name, target, version, docker=docker):
                return pushed
            # The registry may be down, and `up` starts the built-in one before it pushes.
            digests = (inspect_image(docker, image.id) or {}).get("RepoDigests") or ()
            repository = f"{registry.repository_in(image.name, target)}@"
            if known := [digest for digest in digests if digest.startswith(repository)]:
                self.steps.append(f"push the controller's image to {target}, if it lacks it")
                return str(known[0])
        self.steps.append(f"push the controller's image to {target}")
        return f"{target}/{image.name}@{_UNKNOWN_DIGEST}"
