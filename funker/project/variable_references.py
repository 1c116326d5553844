"""Replaces hidden values with references to variables, for a file that belongs in git. Pure.

A reference is `${NAME:?}`, so a deploy without the variable fails instead of erasing the value.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Mapping
from typing import Any

from funker.spec.parse.masking import Hidden
from funker.spec.parse.templates import without_swarm


def with_references(functions: Mapping[str, Any], variables: Mapping[str, str]) -> dict[str, Any]:
    """Return the functions' settings as a file has them. Texts that aren't hidden are escaped.

    No reference names one of `variables` that has another value, or stands for two values.
    """
    values = dict(variables)

    def written(setting: Any, path: tuple[str, ...]) -> Any:
        if isinstance(setting, Mapping):
            return {key: written(item, (*path, key)) for key, item in setting.items()}
        if isinstance(setting, list):
            return [written(item, path) for item in setting]
        if isinstance(setting, Hidden) and setting:
            value = without_swarm(setting)
            name = _variable_for(path, value, values)
            values[name] = value
            return f"${{{name}:?}}"
        return setting.replace("$", "$$") if isinstance(setting, str) else setting

    return {name: written(settings, (name,)) for name, settings in functions.items()}


def unset_references(text: str, variables: Collection[str]) -> list[str]:
    """Return the variables that a file's text requires, and that aren't among `variables`."""
    return sorted({*re.findall(r"(?<!\$)\$\{(\w+):\?\}", text)}.difference(variables))


def _variable_for(path: tuple[str, ...], value: str, taken: Mapping[str, str]) -> str:
    """Return `TOKEN` or `MAIL_TOKEN` for `mail.env.TOKEN`, and `MAIL_USER` for `mail.user`."""
    function, field, *keys = path
    qualified = "_".join((function, *keys) if field == "env" else path).upper()
    numbered = (f"{qualified}_{number}" for number in itertools.count(2))
    candidates = itertools.chain(keys if field == "env" else (), [qualified], numbered)
    names = (re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII) for name in candidates)
    return next(name for name in names if taken.get(name, value) == value)
