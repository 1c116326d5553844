"""Decides what a copy gets of production. Pure.

A copy is `dev`, `run`, a preview, or an environment with a suffix.

- Its entry must give each resource of production another value, `drop` it, or `inherit` it. A
  resource that the entry doesn't name never reaches the copy, and the command refuses.
- It gets volumes of its own in place of production's.
- It may call only its own functions and the shared ones, unless its entry sets `may_call`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Sequence
from typing import Any, NamedTuple

from funker.project.merge import ITEM_TYPES, Fields, merged
from funker.protocol.key_permissions import covers, preview_grants
from funker.spec import Config, FunctionConfig, Mount, Network, Secret, SpecError
from funker.spec.parse.build_options import ARGS_FIELD, KEYED_LISTS, SECRETS_FIELD
from funker.spec.parse.masking import hidden, hidden_values
from funker.spec.parse.unset_variables import Incomplete
from funker.spec.route import split_list

#: A command is a resource if `${NAME}` has put a value into it, such as a database's URL.
COMMAND_FIELDS = ("command", "release_command", "build_command")
#: The settings that can hold resources.
RESOURCE_FIELDS = ("env", *ITEM_TYPES, *KEYED_LISTS, "http_host", *COMMAND_FIELDS)
VARIABLE = "variable"


class Resource(NamedTuple):
    """A value that may lead to production's data or traffic."""

    #: Such as `variable` or `bind mount`. A secret that sets a variable is a variable.
    kind: str
    #: The name for `inherit` and `drop`.
    name: str
    #: The setting that holds it, and its value or item there.
    field: str
    item: Any
    #: Another name for `inherit` and `drop`: the secret of a variable, or the source of a mount.
    alias: str = ""

    def is_in(self, names: Collection[str]) -> bool:
        return self.name in names or self.alias in names


class Entry(NamedTuple):
    """A section of a file that applies to a copy, or the command's options."""

    settings: Fields
    inherit: Collection[str] = ()
    drop: Collection[str] = ()
    #: Variables without a value. They are read from the shell or `.env`, as production's are.
    bare_variables: Collection[str] = ()


class Copy(NamedTuple):
    settings: dict[str, Any]
    #: The resources that no entry names. `settings` lacks them.
    unnamed: tuple[Resource, ...]


def decide(production: Fields, entries: Sequence[Entry], *, harmless: Collection[str] = ()) -> Copy:
    """Return a copy's settings. Later entries win.

    `harmless` are the fields that this kind of copy replaces or ignores, so they need no name.
    """
    resources = [*resources_of(production)]
    variables = {resource.name for resource in resources if resource.kind == VARIABLE}
    overrides = [_own_settings(entry, variables) for entry in entries]
    own = {(resource.kind, resource.name) for resource in resources_of(overridden({}, overrides))}
    inherit = {name for entry in entries for name in entry.inherit}
    drop = {name for entry in entries for name in entry.drop}
    inherited: list[Resource] = []
    unnamed: list[Resource] = []
    for resource in resources:
        if (resource.kind, resource.name) in own or resource.is_in(drop):
            continue
        is_replaced = any(_replaces(override, resource.field) for override in overrides)
        if resource.is_in(inherit):
            inherited.append(resource)
        elif not is_replaced:
            (inherited if resource.field in harmless else unnamed).append(resource)
    settings = overridden(_without(production, resources), overrides)
    for resource in inherited:
        _add(settings, resource)
    if production.get("http_host") and not settings.get("http_host"):
        settings.pop("http_path", None)
        settings.pop("http_redirect", None)
    return Copy(settings, tuple(unnamed))


def overridden(settings: Fields, overrides: Sequence[Fields]) -> dict[str, Any]:
    """Merge the settings. A variable replaces a secret that sets it, and the other way round."""
    result = dict(settings)
    for override in overrides:
        result = merged(_without_replaced_variables(result, override), override)
    return result


def _without_replaced_variables(before: Fields, override: Fields) -> dict[str, Any]:
    """Drop the `env` entries and secrets whose variable the override sets in either way."""
    names = {*(override.get("env") or ()), *(name for _, name in _secret_variables(override))}
    replaced = [item for item, name in _secret_variables(before) if name in names]
    kept = dict(before)
    if env := before.get("env"):
        kept["env"] = {name: value for name, value in env.items() if name not in names}
    if replaced:
        kept["secrets"] = [item for item in before["secrets"] if item not in replaced]
    return {name: value for name, value in kept.items() if value or value == before[name]}


def _secret_variables(settings: Fields) -> list[tuple[Any, str]]:
    secrets = _attachments(settings, "secrets")
    return [(item, secret.target) for item, secret in secrets if secret.is_variable]


def resources_of(settings: Fields) -> Iterator[Resource]:
    for name, value in (settings.get("env") or {}).items():
        yield Resource(VARIABLE, name, "env", value)
    for field in ITEM_TYPES:
        for item, parsed in _attachments(settings, field):
            match parsed:
                case Secret(is_variable=True):
                    yield Resource(VARIABLE, parsed.target, field, item, parsed.source)
                case Secret():
                    yield Resource("secret", parsed.source, field, item)
                case Config():
                    yield Resource("config", parsed.source, field, item)
                case Network():
                    yield Resource("network", parsed.name, field, item)
                # The options of an anonymous volume can name a directory or a server.
                case Mount(is_named=False) if parsed.source or parsed.volume_options:
                    yield Resource("bind mount", parsed.target, field, item, parsed.source)
    for field, kind in ((ARGS_FIELD, "build argument"), (SECRETS_FIELD, "build secret")):
        for item in settings.get(field) or ():
            yield Resource(kind, KEYED_LISTS[field](item), field, item)
    for host in split_list(settings.get("http_host") or ""):
        yield Resource("host name", host, "http_host", host)
    for field in COMMAND_FIELDS:
        if any(hidden_values(settings.get(field))):
            yield Resource("value of a variable in", field, field, settings[field])


def volumes_of(settings: Fields) -> list[Mount]:
    """Return the named volumes, except those that a template names after each service."""
    mounts = [mount for _, mount in _attachments(settings, "mounts")]
    return [mount for mount in mounts if mount.is_named and ".Service.Name" not in mount.source]


def with_own_volumes(
    settings: Fields, production: Collection[Mount], suffix: str
) -> dict[str, Any]:
    """Return the settings with a suffix on each volume that is one of production's."""
    taken = {mount.source for mount in production}
    mounts = []
    for item, mount in _attachments(settings, "mounts"):
        if mount.is_named and mount.source in taken:
            # Without the driver's options, which would lead to the same data.
            unset = [value for value in hidden_values(item) if isinstance(value, Incomplete)]
            own = {"source": hidden(mount.source + suffix, unset), "target": mount.target}
            mounts.append(own | ({"read_only": True} if mount.read_only else {}))
        else:
            mounts.append(item)
    return {**settings, "mounts": mounts} if mounts else dict(settings)


def with_own_calls(
    config: FunctionConfig, entries: Sequence[Entry], names: Collection[str]
) -> FunctionConfig:
    """Return the config of a function that may call only `names`, unless an entry says more."""
    if any(entry.settings.get("may_call") is not None for entry in entries):
        return config
    return config.changed(
        may_call=[name for name in preview_grants(names) if covers(config.may_call, name)]
    )


def _attachments(settings: Fields, field: str) -> Iterator[tuple[Any, Any]]:
    """Yield each item of a list, as written and parsed."""
    items = settings.get(field)
    for item in items if isinstance(items, list) else ():
        with contextlib.suppress(SpecError):  # an error only if no entry replaces the list
            yield item, ITEM_TYPES[field].model_validate(item)


def _own_settings(entry: Entry, production_variables: set[str]) -> Fields:
    """Return an entry's settings, without the variables that would get production's values."""
    if not (same := production_variables.intersection(entry.bare_variables)):
        return entry.settings
    variables = {name: text for name, text in entry.settings["env"].items() if name not in same}
    return {**entry.settings, "env": variables}


def _replaces(override: Fields, field: str) -> bool:
    """Whether the override leaves nothing of production's setting."""
    if field not in override:
        return False
    if field == "env":
        return override[field] is None
    return not (field in KEYED_LISTS and override[field])


def _without(production: Fields, resources: Collection[Resource]) -> dict[str, Any]:
    fields = {resource.field for resource in resources}
    settings = {name: value for name, value in production.items() if name not in fields}
    if "mounts" in fields:
        binds = [resource.item for resource in resources if resource.field == "mounts"]
        settings["mounts"] = [item for item in production["mounts"] if item not in binds]
    return settings


def _add(settings: dict[str, Any], resource: Resource) -> None:
    field = resource.field
    if field == "env":
        settings[field] = {**settings.get(field, {}), resource.name: resource.item}
    elif field in COMMAND_FIELDS:
        settings.setdefault(field, resource.item)
    elif field == "http_host":
        settings[field] = [*split_list(settings.get(field) or ""), resource.item]
    elif field == "networks":  # with its aliases, the copy would get production's requests
        settings[field] = [*settings.get(field, ()), {"name": resource.name}]
    else:
        settings[field] = [*settings.get(field, ()), resource.item]
