"""How a preview's functions differ from production by default. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.project.merge import Fields
from funker.spec.export import with_implied_defaults
from funker.spec.parse.values import is_whole_number
from funker.spec.web_defaults import is_background_worker

#: Default replica limit of a function in a preview. Many previews share production's nodes.
MAX_PREVIEW_REPLICAS = 5


def in_preview(production: Fields) -> dict[str, Any]:
    """Return settings for a function that scales to zero and has no schedule."""
    scale = _section(production, "scale")
    triggers = _section(production, "triggers")
    if is_background_worker(production) and not scale.get("cpu"):  # no call would wake it
        return {**production, "replicas": 1, "triggers": {"subscribe": triggers.get("subscribe")}}
    implied = with_implied_defaults(production)
    max_replicas = str(production.get("replicas") or _section(implied, "scale").get("max"))
    inherited_scale = {name: value for name, value in scale.items() if name != "idle"}
    return {name: value for name, value in production.items() if name != "replicas"} | {
        "scale": inherited_scale
        | {
            "min": 0,
            "max": min(int(max_replicas), MAX_PREVIEW_REPLICAS)
            if is_whole_number(max_replicas)
            else MAX_PREVIEW_REPLICAS,
        },
        "triggers": {"subscribe": triggers.get("subscribe")},
    }


def _section(fields: Fields, name: str) -> Mapping[str, Any]:
    value = fields.get(name)
    return value if isinstance(value, Mapping) else {}
