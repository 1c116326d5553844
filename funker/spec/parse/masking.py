"""Marks the texts that come from variables, so that output can mask them. Pure.

The mark is a subclass of `str`, so it survives while settings are merged. It is lost once a text is
changed, validated or stored.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from funker.spec.parse.interpolation import interpolate_variables, variable_names
from funker.spec.parse.unset_variables import incomplete
from funker.util.redaction import MASK, MIN_DISTINCT_CHARS, mask_values

#: The settings that name a function or its code. Most commands print them, so they aren't masked.
NAMING_FIELDS = ("name", "suffix", "context", "source", "dockerfile", "image", "base", "registry")
#: Matches a word that is long enough to reveal something of a value.
_WORD = re.compile(r"\w{4,}")


class Hidden(str):
    """A text that may contain a secret."""

    #: The values of the variables in it. The whole text if they aren't known.
    values: tuple[str, ...]


def hidden(text: str, values: Iterable[str] | None = None) -> str:
    """Mark a text that contains `values`, unless there are none. By default it is one value."""
    marked = Hidden(text)
    marked.values = (text,) if values is None else (*values,)
    return marked if marked.values else text


def interpolate_hidden(template: str, variables: Mapping[str, str]) -> str:
    """Interpolate variables, and mark the result if any is set or lacking. Raises `SpecError`."""
    values = [variables[name] for name in variable_names(template) if name in variables]
    unset: list[str] = []
    text = interpolate_variables(template, variables, missing=unset.append)
    return hidden(text, [*values, incomplete("", unset)] if unset else values)


def exported_values_in(text: str, environ: Mapping[str, str]) -> list[str]:
    """Return the values of variables that the shell has probably expanded into an argument."""
    return [
        value for value in environ.values() if len(value) >= MIN_DISTINCT_CHARS and value in text
    ]


def hidden_values(setting: Any) -> Iterator[str]:
    """Yield the values of the marked texts in a setting, which may be a list or a mapping."""
    if isinstance(setting, Hidden):
        yield from setting.values
    elif isinstance(setting, Mapping | list | tuple):
        for item in setting.values() if isinstance(setting, Mapping) else setting:
            yield from hidden_values(item)


def map_texts(setting: Any, change: Callable[[str], str]) -> Any:
    """Return a setting of the same shape, with each text changed."""
    if isinstance(setting, Mapping):
        return {name: map_texts(item, change) for name, item in setting.items()}
    if isinstance(setting, list | tuple):
        return [map_texts(item, change) for item in setting]
    return change(setting) if isinstance(setting, str) else setting


def masked(setting: Any) -> Any:
    """Return a setting of the same shape, with a mask in place of each marked text."""
    return map_texts(setting, lambda text: MASK if isinstance(text, Hidden) else text)


def mask_quotes(message: str, setting: Any) -> str:
    """Mask the hidden values in an error about a setting, even if it quotes only parts of them."""
    values = [*hidden_values(setting)]
    all_values = "\n".join(values).lower()
    words = [word for word in _WORD.findall(message) if word.lower() in all_values]
    return mask_values(message, [*values, *words])
