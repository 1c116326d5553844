"""Finds the features of BuildKit in a Dockerfile, which the classic builder lacks. Pure.

The classic builder shares BuildKit's parser. So it accepts whichever flags the engine's release of
BuildKit knows, and ignores most of them: `COPY --exclude=.env` copies `.env`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from funker.images.files.dockerfile_instructions import Instruction, parse_instructions

#: By instruction, the flags that give the same files as with BuildKit. `--link` only changes the
#: caching, and `--keep-git-dir` only applies to repositories, which are refused.
_SUPPORTED_FLAGS = {
    "COPY": ("chown", "from", "link"),
    "ADD": ("chown", "keep-git-dir", "link"),
    "RUN": (),
}
_REMEDIES = {
    "checksum": "Check the download in a later step: `RUN echo 'SUM  FILE' | sha256sum -c`.",
    "chmod": "Set the mode in a later step: `RUN chmod MODE FILE`.",
    "exclude": "List the files in `.dockerignore`, or in `Dockerfile.dockerignore` if that exists.",
    "parents": "Copy each file to its full path instead.",
    "unpack": "Use COPY to keep a local archive packed, or `RUN tar -xf` to unpack a download.",
}
#: The build arguments that only BuildKit sets.
_PLATFORM_ARGUMENT = re.compile(r"(?:BUILD|TARGET)(?:PLATFORM|OS|ARCH|VARIANT)")
_URL = re.compile(r"https?://")
_GIT_URL = re.compile(r"git@\S+:|git://|ssh://|https?://\S+\.git(?:[#?]|$)")
#: Matches an instruction with a here-document (heredoc), through to its closing delimiter.
_HERE_DOCUMENT = re.compile(
    r"""^[ \t]*(?i:RUN|COPY|ADD)\b(?:.*\\\r?\n)*.*(?<!<)<<-?["']?(\w+)(?s:.*)^\t*\1\r?$""",
    re.MULTILINE,
)


class Feature(NamedTuple):
    """A use of a BuildKit feature."""

    line: int
    name: str
    #: What to write instead, if there is an equivalent.
    remedy: str = ""


def unsupported_feature(dockerfile: str) -> Feature | None:
    """Return a feature that the classic builder would ignore or reject, or None."""
    if match := _HERE_DOCUMENT.search(dockerfile):
        return Feature(dockerfile.count("\n", 0, match.start()) + 1, "a here-document")
    instructions = _executed(parse_instructions(dockerfile))
    defaults = {
        argument.partition("=")[0]
        for instruction in instructions
        if instruction.name == "ARG"
        for argument in instruction.arguments()
        if "=" in argument
    }
    for instruction in instructions:
        if feature := next(_features(instruction, defaults), None):
            return feature
    return None


def empty_platform_arguments(dockerfile: str) -> list[Feature]:
    """Return the declarations of arguments like TARGETARCH, which stay empty without BuildKit.

    They aren't errors, because `GOARCH=$TARGETARCH` and `${TARGETARCH:-amd64}` still work.
    """
    empty: dict[str, Feature | None] = {}
    for instruction in parse_instructions(dockerfile):
        for argument in instruction.arguments() if instruction.name == "ARG" else ():
            name, has_default, _ = argument.partition("=")
            if _PLATFORM_ARGUMENT.fullmatch(name):
                remedy = f"Give it a default: `ARG {name}=VALUE`"
                feature = None if has_default else Feature(instruction.line, name, remedy)
                empty.setdefault(name, feature)  # a stage inherits the default of a global ARG
    return [feature for feature in empty.values() if feature]


def _executed(instructions: Sequence[Instruction]) -> list[Instruction]:
    """Replace each ONBUILD that a later stage may trigger with its instruction."""
    last_stage = max((entry.line for entry in instructions if entry.name == "FROM"), default=0)
    return [
        Instruction.parse(entry.line, entry.rest)
        if entry.name == "ONBUILD" and entry.line < last_stage
        else entry
        for entry in instructions
    ]


def _features(instruction: Instruction, defaults: set[str]) -> Iterator[Feature]:
    """Yield an instruction's unsupported features. `defaults` are the ARGs that have a value."""
    line, name, _ = instruction
    if name == "FROM":
        platform = dict(instruction.flags()).get("platform", "")
        variable = platform.strip("${}")
        if _PLATFORM_ARGUMENT.fullmatch(variable) and variable not in defaults:
            yield Feature(line, f"`FROM --platform={platform}`", "Remove the flag.")
    if name not in _SUPPORTED_FLAGS:
        return
    sources = instruction.arguments()[:-1]
    for flag, value in instruction.flags():
        if flag not in _SUPPORTED_FLAGS[name] and not _is_default(flag, value, sources):
            yield Feature(line, f"`{name} --{flag}`", _REMEDIES.get(flag, ""))
    if name == "ADD" and any(_GIT_URL.match(source) for source in sources):
        # The classic builder would download the repository's web page.
        yield Feature(line, "`ADD` of a git repository", "Use `RUN git clone` instead.")


def _is_default(flag: str, value: str, sources: Sequence[str]) -> bool:
    """Return whether a flag asks for what happens without it."""
    if flag == "unpack":  # by default, local archives are unpacked, and downloads aren't
        defaults = {"false" if _URL.match(source) else "true" for source in sources}
        return defaults == {value.lower()}
    return (flag, value.lower()) == ("parents", "false")
