"""Keeps the `--image` of an earlier `funker up`, until Funker itself is upgraded.

If the image stayed for longer, `funker up` would no longer upgrade the controller. It is saved
beside the settings and not among them, because it depends on Funker's version.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from funker.backends.controller_config import ControllerConfig
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.install import saved_settings
from funker.images.runtime import program_version
from funker.progress_log import report_warning

_FIELD = "image"
#: Giving one of these settings chooses the image anew.
_REPLACED_BY = ("FUNKER_IMAGE", "FUNKER_REGISTRY")


def load(engine: Engine) -> dict[str, str] | None:
    """Return the image's `name`, and the version of the `program` that it was given to."""
    return saved_settings.load(engine).get(_FIELD)


def restore(engine: Engine, saved: Mapping[str, str] | None) -> None:
    """Save what `load` has returned on another swarm."""
    saved_settings.save(engine, {_FIELD: saved})


def with_kept_image(engine: Engine, config: ControllerConfig) -> ControllerConfig:
    """Return the configuration with the saved image, if that still applies."""
    saved = load(engine)
    if not saved or not config.given.isdisjoint(_REPLACED_BY):
        return config
    if saved["program"] == program_version():
        return replace(config, image=saved["name"])
    report_warning(
        f"--image {saved['name']} was given to another version of Funker, so this version's image "
        "replaces it. To use your own, give --image again"
    )
    return config


def save(engine: Engine, config: ControllerConfig) -> None:
    """Save the image of a controller that is ready, or discard an earlier one."""
    if config.image:
        saved_settings.save(engine, {_FIELD: {"name": config.image, "program": program_version()}})
    elif load(engine):
        saved_settings.save(engine, {_FIELD: None})
