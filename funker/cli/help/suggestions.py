"""Chooses the hint for an unknown command or option: by meaning first, then by spelling.

A `path` is a command's words after `funker`, such as `jobs ls`. Each function returns "" if it has
no good suggestion.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping

from funker.cli.help import foreign_words, spelling

_MAX_SUGGESTIONS = 3


def for_command(typed: str, path: str, commands: Collection[str]) -> str:
    """Return the hint for an unknown subcommand of `path`, which has these `commands`."""
    hints = {
        word: row.hint for row in foreign_words.COMMANDS.get(path, ()) for word in row.words.split()
    }
    hints["help"] = f"{path} --help".strip()
    own = {name: f"{path} {name}".strip() for name in commands}
    return _hint(typed.lower(), own, hints, quote=lambda words: f"`funker {words}`")


def for_option(typed: str, path: str, flags: Collection[str]) -> str:
    """Return the hint for an unknown option of `path`, which has these `flags`."""
    hints: dict[str, str] = {}
    for row in foreign_words.OPTIONS:
        if applies(row, path, flags):
            for word in row.words.split():
                hints.setdefault(word, row.hint)
    if typed.startswith("--"):
        typed = typed.lower().replace("_", "-")
    is_foreign = any(typed in row.words.split() for row in foreign_words.OPTIONS)
    if is_foreign and typed not in hints and typed not in flags:
        return ""  # it isn't a typo, and this command has no equivalent
    return _hint(typed, {flag: flag for flag in flags}, hints, quote=str)


def applies(row: foreign_words.Equivalent, path: str, flags: Collection[str]) -> bool:
    """Whether the hint is for this command, and names only options that the command has."""
    if row.commands and path not in row.commands.split(","):
        return False
    return all(flag in flags for flag in re.findall(r"(?:^|`)(--?\w[\w-]*)", row.hint))


def _hint(
    typed: str, own: Mapping[str, str], foreign: Mapping[str, str], *, quote: Callable[[str], str]
) -> str:
    """Return the hint for a word. `own` and `foreign` map the known words to their hints."""
    known = {**foreign, **own}
    hints = [known[word] for word in _intended_words(typed, own, foreign)]
    if not hints or len(hints) > _MAX_SUGGESTIONS:
        return ""
    if _is_sentence(hints[0]):
        return hints[0]
    return f"Did you mean {' or '.join(map(quote, hints))}?"


def _intended_words(typed: str, own: Collection[str], foreign: Mapping[str, str]) -> list[str]:
    if typed in own or typed in foreign:
        return [typed]
    harmless = [word for word in own if word not in foreign_words.DESTRUCTIVE]
    slips = [word for word in own if spelling.is_slip(typed, word)]
    foreign_slips = [
        word
        for word, hint in foreign.items()
        if spelling.is_slip(typed, word) and hint.split()[-1] not in foreign_words.DESTRUCTIVE
    ]
    return slips or foreign_slips[:1] or spelling.corrections(typed, harmless)


def _is_sentence(hint: str) -> bool:
    return hint.endswith(".") or "`" in hint
