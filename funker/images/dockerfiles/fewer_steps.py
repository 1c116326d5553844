"""Removes needless steps from a generated Dockerfile. Pure.

With containerd's image store, the classic builder compares the whole file system after each step,
even after `USER` or `ENV`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.images.files.dockerfile_instructions import parse_instructions
from funker.images.plan import join_lines


def with_fewer_steps(dockerfile: str, parent: Mapping[str, Any]) -> str:
    """Drop the steps that set what is already set, and join consecutive `ENV` steps.

    `parent` is the configuration of the image that all stages start from.
    """
    lines: list[str] = []
    settings: dict[str, str] = {}
    for _, name, rest in parse_instructions(dockerfile):
        if name == "FROM":
            settings = _settings_of(parent)
        elif settings.get(name) == rest:
            continue
        elif name in settings:
            settings[name] = rest
        # A variable that is used in the step that sets it still has its old value.
        if name == "ENV" and lines[-1].startswith("ENV ") and "$" not in rest:
            lines[-1] += f" {rest}"
        else:
            lines.append(f"{name} {rest}")
    return join_lines(*lines)


def _settings_of(config: Mapping[str, Any]) -> dict[str, str]:
    """Return the instructions that wouldn't change an image with this configuration."""
    if config.get("OnBuild"):  # these run first, and may set anything
        return {}
    return {
        "USER": config.get("User") or "root",
        "WORKDIR": config.get("WorkingDir") or "/",
        "STOPSIGNAL": config.get("StopSignal") or "SIGTERM",
        "HEALTHCHECK": " ".join((config.get("Healthcheck") or {}).get("Test") or ["NONE"]),
    }
