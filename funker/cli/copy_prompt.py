"""Completes the entry of a copy in `funker.yaml` on a terminal, and refuses the copy elsewhere."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from funker.cli import output
from funker.cli.exit_codes import UsageError

if TYPE_CHECKING:
    from funker.project.copy_entries import Omission

_LISTS = {"d": "drop", "i": "inherit"}


def complete_entries(omissions: Sequence[Omission], *, may_ask: bool) -> None:
    """Write the user's answers into the file. Raises `FileError` if nobody can be asked."""
    from funker.project import copy_entries

    omissions = copy_entries.distinct(omissions)
    if not (
        may_ask and output.can_ask() and not _is_background_job() and _write_answers(omissions)
    ):
        entries = output.as_yaml(copy_entries.with_placeholders(omissions))
        raise copy_entries.refusal(omissions, entries)


def _write_answers(omissions: Sequence[Omission]) -> bool:
    """Ask about each omission, and add the answers to the file. Raises `UsageError`.

    Return False without asking if the file can't be edited safely.
    """
    from ruamel.yaml import YAML

    file = omissions[0].file
    yaml = YAML()
    yaml.preserve_quotes = True
    yaml.width = sys.maxsize
    if (content := _editable(yaml, omissions)) is None:
        return False
    output.note(f"A copy gets only those settings of production that {file} names for it.")
    for omission in omissions:
        entry = omission.entry_in(content)
        place = ".".join(map(str, omission.path))
        answer = _ask(f"{place}: {omission.description}: [o]wn value, [d]rop or [i]nherit? ")
        if answer == "o":
            value = _ask(f"Its {omission.placeholder} (${{NAME}} reads a variable): ")
            omission.set_value(entry, value)
        elif answer in _LISTS:
            entry[_LISTS[answer]] = [*(entry.get(_LISTS[answer]) or ()), omission.resource.name]
        else:
            raise UsageError("nothing was done", hint="Answer with o, d or i.")
    try:
        file.write_text(_dump(yaml, content), "utf-8")
    except OSError as error:
        raise UsageError(f"can't write {file}: {error.strerror}") from None
    output.note(f"wrote the entry into {file}")
    return True


def _editable(yaml: Any, omissions: Sequence[Omission]) -> Any:
    """Return the file's content, or None if writing it could change more than the entries."""
    from ruamel.yaml.error import YAMLError
    from ruamel.yaml.tokens import AliasToken

    from funker.project.yaml_document import Document

    file = omissions[0].file
    if omissions[0].is_in_decorator:
        return None
    try:
        text = file.read_text("utf-8")
        if any(isinstance(token, AliasToken) for token in yaml.scan(text)):
            return None  # the entry may be shared with production
        content = yaml.load(text)
    except OSError, YAMLError, ValueError:  # such as a text that only looks like a date
        return None
    if Document(file, text=_dump(yaml, content)).content != Document(file, text=text).content:
        return None
    settings = [omission.entry_in(content).get(omission.field, {}) for omission in omissions]
    return content if all(isinstance(setting, dict) for setting in settings) else None  # no lists


def _dump(yaml: Any, content: Any) -> str:
    stream = io.StringIO()
    yaml.indent(mapping=2, sequence=4, offset=2)
    yaml.dump(content, stream)
    return stream.getvalue()


def _ask(prompt: str) -> str:
    print(prompt, end="", file=sys.stderr, flush=True)
    if not (line := sys.stdin.readline()):
        raise UsageError("nothing was done")
    return line.strip()


def _is_background_job() -> bool:
    """Whether reading from the terminal would suspend the command, as after `funker dev &`."""
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) != os.getpgrp()
    except OSError, ValueError:
        return False
