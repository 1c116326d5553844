"""How a preview's functions differ from production by default. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

from funker.project.merge import Fields
from funker.protocol.key_permissions import DEFAULT_CALL_GRANTS, covers, preview_grants
from funker.spec.export import with_implied_defaults
from funker.spec.parse.build_options import ARGS_FIELD
from funker.spec.parse.values import is_whole_number, parse_patterns

#: Default replica limit of a function in a preview. Many previews share production's nodes.
MAX_PREVIEW_REPLICAS = 5
#: Settings that expose or migrate production data. A preview gets them only if the file sets them
#: explicitly.
PRODUCTION_DATA_FIELDS = ("secrets", "mounts", "release_command")
#: Matches the names of environment variables that may give access to production data.
_RISKY = re.compile(r"(URL|URI|DSN|HOST|KEY|TOKEN|SECRET|PASSWORD)$", re.IGNORECASE)


def in_preview(production: Fields, names: Collection[str]) -> dict[str, Any]:
    """Return settings for a function that scales to zero, has no schedule, and calls `names`."""
    scale = _section(production, "scale")
    triggers = _section(production, "triggers")
    implied = with_implied_defaults(production)
    max_replicas = str(production.get("replicas") or _section(implied, "scale").get("max"))
    inherited_scale = {name: value for name, value in scale.items() if name != "idle"}
    allowed = parse_patterns(implied.get("may_call", DEFAULT_CALL_GRANTS), field="may-call")
    return {name: value for name, value in production.items() if name != "replicas"} | {
        "scale": inherited_scale
        | {
            "min": 0,
            "max": min(int(max_replicas), MAX_PREVIEW_REPLICAS)
            if is_whole_number(max_replicas)
            else MAX_PREVIEW_REPLICAS,
        },
        "triggers": {"subscribe": triggers.get("subscribe")},
        "may_call": [name for name in preview_grants(names) if covers(allowed, name)],
    }


def risky_variables(production: Fields, preview: Fields) -> list[str]:
    """Return the variables that may expose production data, and that the preview doesn't set."""
    inherited = [
        *(name for name in _section(production, "env") if name not in _section(preview, "env")),
        *(name for name in _arguments(production) if name not in _arguments(preview)),
    ]
    return [name for name in dict.fromkeys(inherited) if _RISKY.search(name)]


def _arguments(fields: Fields) -> list[str]:
    return [argument.partition("=")[0] for argument in fields.get(ARGS_FIELD) or ()]


def _section(fields: Fields, name: str) -> Mapping[str, Any]:
    value = fields.get(name)
    return value if isinstance(value, Mapping) else {}
