"""Splits nested settings into the items that a deploy can name one by one. Pure.

Variables, labels, secrets, mounts and the like are items by their name or target, as with the merge
keys of `kubectl apply`. Any other setting is one item, also if it is a list.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from funker.project.merge import ITEM_TYPES, PAIR_PARSERS, Fields, merged, parse_item
from funker.spec import Config, Mount, Network, Secret, SpecError
from funker.spec.parse.build_options import KEYED_LISTS
from funker.spec.settings_table import SETTINGS

#: The settings whose items have names.
KEYED_FIELDS = (*PAIR_PARSERS, *ITEM_TYPES, *KEYED_LISTS)
_FLAGS = {setting.field: setting.flag for setting in SETTINGS.values()}


class Item(NamedTuple):
    #: The setting's path, such as `scale.min` or `env`.
    field: str
    value: Any
    #: Its name in one of `KEYED_FIELDS`, and for an attachment also its source.
    names: tuple[str, ...] = ()
    #: Whether it is a secret that sets a variable.
    is_variable: bool = False

    @property
    def key(self) -> str:
        """Such as `timeout`, `env.TZ` or `mounts./data`. One item replaces another with its key."""
        return ".".join(("env" if self.is_variable else self.field, *self.names[:1]))

    @property
    def option(self) -> str:
        """The argument of `--unset` that removes it, such as `timeout` or `env=TZ`."""
        return "=".join((_FLAGS.get(self.field, self.field).removeprefix("--"), *self.names[:1]))


class Unset(NamedTuple):
    """An argument of `--unset`."""

    field: str
    #: Empty for the whole setting.
    name: str = ""

    def matches(self, item: Item) -> bool:
        fields = (item.field, "env") if item.is_variable and self.name else (item.field,)
        return self.field in fields and (not self.name or self.name in item.names)

    def __str__(self) -> str:
        return f"--unset {Item(self.field, None, (self.name,) if self.name else ()).option}"


def parse_unset(text: str) -> Unset:
    """Parse `timeout`, `env=TZ` or `mount=/data`. Raises `SpecError`."""
    option, has_name, name = text.removeprefix("--").partition("=")
    setting = SETTINGS.get(option.replace("-", "_"))
    if setting is None or setting.unit == "files":
        hint = "Name an option, as in `--unset timeout`, or a variable: `--unset env=NAME`."
        raise SpecError("unset", f"{option} isn't an option that a function keeps", hint=hint)
    if has_name and setting.field not in KEYED_FIELDS:
        hint = f"Write `--unset {option}`, or pass `{setting.flag}` with the values that stay."
        raise SpecError("unset", f"{setting.flag} is removed as a whole", hint=hint)
    if setting.field in KEYED_FIELDS and not name:
        hint = f"Write `--unset {option}=NAME` for each."
        raise SpecError("unset", f"which {option} should be removed?", hint=hint)
    return Unset(setting.field, name)


def items_of(settings: Fields) -> dict[str, Item]:
    """Return the items by key, except invalid ones, which the config's validation reports."""
    return {item.key: item for field, value in settings.items() for item in _items(field, value)}


def with_items(settings: Fields, items: Iterable[Item]) -> dict[str, Any]:
    """Return the settings with further items, which come last in their lists."""
    added: dict[str, Any] = {}
    for item in items:
        group, _, field = item.field.rpartition(".")
        if field in PAIR_PARSERS:
            added.setdefault(field, {})[item.names[0]] = item.value
        elif field in KEYED_FIELDS:
            added.setdefault(field, _as_list(settings.get(field))).append(item.value)
        else:
            (added.setdefault(group, {}) if group else added)[field] = item.value
    return merged({name: _by_name(name, value) for name, value in settings.items()}, added)


def is_among(item: Item, keys: Collection[str]) -> bool:
    """Whether the keys have the item, or the whole setting that it is a part of."""
    return item.key in keys or item.field.partition(".")[0] in keys


def _items(field: str, value: Any) -> Iterator[Item]:
    value = _by_name(field, value)
    if isinstance(value, Mapping) and field in PAIR_PARSERS:
        yield from (Item(field, entry, (name,)) for name, entry in value.items())
    elif isinstance(value, Mapping) and field not in KEYED_FIELDS:
        yield from (Item(f"{field}.{name}", entry) for name, entry in value.items())
    elif isinstance(value, list) and field in (*ITEM_TYPES, *KEYED_LISTS):
        for entry in value:
            with contextlib.suppress(SpecError):
                yield _list_item(field, entry)
    else:
        yield Item(field, value)


def _list_item(field: str, entry: Any) -> Item:
    if field in KEYED_LISTS:
        return Item(field, entry, (KEYED_LISTS[field](entry),))
    parsed = ITEM_TYPES[field].model_validate(entry)
    if isinstance(parsed, Network):
        return Item(field, entry, (parsed.name,))
    assert isinstance(parsed, Secret | Config | Mount)
    is_variable = isinstance(parsed, Secret) and parsed.is_variable
    return Item(field, entry, (parsed.target, parsed.source), is_variable)


def _by_name(field: str, value: Any) -> Any:
    """Return a mapping in place of the list of `NAME=VALUE` that an option gives."""
    if field not in PAIR_PARSERS or not isinstance(value, list):
        return value
    pairs = (parse_item(field, entry) for entry in value)
    return {name: entry for pair in pairs for name, entry in pair.items()}


def _as_list(value: Any) -> list[Any]:
    if value is None:
        return []
    return [*value] if isinstance(value, list | tuple) else [value]
