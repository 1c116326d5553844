"""The entries of `funker.yaml` that copies lack, and the refusal that prints them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from funker.project.copies import COMMAND_FIELDS, VARIABLE, Resource
from funker.project.merge import ITEM_TYPES
from funker.project.yaml_document import FileError, Path_
from funker.spec.parse.build_options import ARGS_FIELD, SECRETS_FIELD
from funker.util.elision import elide_middle

#: The key of the settings that only `dev` and `run` use. No deploy reads them.
DEV = "dev"


class Omission(NamedTuple):
    """A resource of production that a copy's entry doesn't name."""

    file: Path
    #: The entry's place in the file. It may not exist yet.
    path: Path_
    resource: Resource

    @property
    def is_in_decorator(self) -> bool:
        return self.file.suffix == ".py"

    @property
    def description(self) -> str:
        return f"the {self.resource.kind} {self.resource.name}"

    @property
    def field(self) -> str:
        """The setting for an own value. On a developer's machine, a variable needs no secret."""
        is_plain = self.resource.kind == VARIABLE and self.path[-1] == DEV
        return "env" if is_plain else self.resource.field

    @property
    def placeholder(self) -> str:
        words = {"secrets": "secret", "configs": "config", "mounts": "directory"}
        words |= {"networks": "network", "http_host": "host", SECRETS_FIELD: "file"}
        words |= dict.fromkeys(COMMAND_FIELDS, "command")
        return words.get(self.field, "value")

    def entry_in(self, content: dict[Any, Any]) -> dict[str, Any]:
        """Return the entry in a file's content, after adding it if it is missing."""
        for key in self.path:
            if content.get(key) is None:
                content[key] = {}
            content = content[key]
        return content

    def set_value(self, entry: dict[str, Any], value: str) -> None:
        """Give the resource a value of its own in the entry."""
        field, name = self.field, self.resource.name
        if field in ("env", ARGS_FIELD):
            entry.setdefault(field, {})[name] = value
        elif field == SECRETS_FIELD:
            entry.setdefault(field, {})[name] = {"file": value}
        elif field in COMMAND_FIELDS:
            entry[field] = value
        elif field in ("networks", "http_host"):
            entry.setdefault(field, []).append(value)
        else:
            item = ITEM_TYPES[field].model_validate(self.resource.item).non_defaults()
            item.pop("volume_options", None)
            if "mode" in item:
                item["mode"] = f"{item['mode']:04o}"
            entry.setdefault(field, []).append(item | {"source": value})


def distinct(omissions: Iterable[Omission]) -> list[Omission]:
    """Return each omission once. The processes of a Procfile share an entry."""
    return [*{(omission.path, omission.description): omission for omission in omissions}.values()]


def with_placeholders(omissions: Sequence[Omission]) -> dict[str, Any]:
    """Return the content to add to the file."""
    content: dict[str, Any] = {}
    for omission in omissions:
        omission.set_value(omission.entry_in(content), f"<{omission.placeholder}>")
    return content


def refusal(omissions: Sequence[Omission], entries: str) -> FileError:
    """Return the error for these omissions. `entries` is the YAML of `with_placeholders`."""
    file, path, _ = omissions[0]
    copy = f"the environment {path[1]}" if path[0] == "environments" else "`dev` and `run`"
    listed = dict.fromkeys(omission.description for omission in omissions)
    lines = [f"{file}: the entry for {copy} doesn't name these settings of production:", *listed]
    addition = "Add this to the file, with values of its own:"
    if omissions[0].is_in_decorator:
        addition = "Add this to `@funker.function`, with values of its own:"
        entries = f"{DEV}={with_placeholders(omissions)[DEV]!r}"
    lines += ["", addition, *entries.splitlines()]
    return FileError(
        "\n".join(map(elide_middle, lines)),
        hint="To go without a setting, list its name in the entry under `drop`. To share it with "
        "production, list it under `inherit`.",
    )
