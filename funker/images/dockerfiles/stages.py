"""Finds the stages of a user's Dockerfile, and what their build takes from outside. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from funker.images.files.dockerfile_instructions import Instruction, parse_instructions
from funker.spec.parse.interpolation import interpolate_variables
from funker.spec.parse.values import SpecError

#: Matches a source of `ADD` that may be remote: a URL, a git address, or a variable.
_MAY_BE_REMOTE = re.compile(r"\w+://|git@|\$")
_MOUNT_SOURCE = re.compile(r"(?:^|,)from=([^,]+)")
#: Matches an argument of `ARG`: the name, and the default, which may be quoted.
_DECLARATION = re.compile(r"""([^\s=]+)(?:=((?:"[^"]*"|'[^']*'|\S)*))?""")


class BaseImage(NamedTuple):
    """An image that `FROM`, `COPY --from` or `RUN --mount` names."""

    reference: str
    #: Empty for the engine's platform.
    platform: str = ""


class Inputs(NamedTuple):
    """What a build reads, besides its context, arguments and secrets."""

    images: tuple[BaseImage, ...]
    #: False if there may be more: a download by `ADD`, or an image whose name can't be expanded.
    is_complete: bool


class _Stage(NamedTuple):
    name: str
    #: Starts with `FROM`.
    instructions: list[Instruction]


def stage_names(dockerfile: str) -> list[str]:
    """Return the names of the stages that have one, in lower case."""
    return [stage.name for stage in _stages(parse_instructions(dockerfile)) if stage.name]


def argument_names(dockerfile: str) -> set[str]:
    """Return the names that `ARG` declares in any stage."""
    return {name for name, _ in _declarations(parse_instructions(dockerfile))}


def instructions_of_image(dockerfile: str, *, target: str) -> list[Instruction]:
    """Return the instructions of the stage that is built, after those of its parent stages."""
    inherited: dict[str, list[Instruction]] = {}
    instructions: list[Instruction] = []
    for stage in _stages(parse_instructions(dockerfile)):
        parent = "".join(stage.instructions[0].arguments()[:1]).lower()
        instructions = [*inherited.get(parent, ()), *stage.instructions]
        if stage.name:
            inherited[stage.name] = instructions
    return inherited.get(target.lower(), instructions)


def inputs_of(dockerfile: str, *, target: str, args: Mapping[str, str], platform: str) -> Inputs:
    """Return the inputs of the stage `target`, or else the last one, and of the stages it needs.

    `platform` is the engine's, like `linux/amd64`.
    """
    instructions = parse_instructions(dockerfile)
    stages = _stages(instructions)
    if not stages:
        return Inputs((), is_complete=False)
    numbers = {stage.name: number for number, stage in enumerate(stages) if stage.name}
    needed = [numbers.get(target.lower(), len(stages) - 1)]
    images: set[BaseImage] = set()
    is_complete = True
    try:
        preamble = instructions[: instructions.index(stages[0].instructions[0])]
        variables = _global_arguments(preamble, args, platform)
        for number in needed:  # grows
            is_complete &= not any(map(_may_download, stages[number].instructions))
            for image, is_parent in _references(stages[number], variables):
                name = image.reference.lower()
                other = int(name) if name.isdecimal() else numbers.get(name)
                # `FROM node AS node` names an image, because a parent must be an earlier stage.
                if other is not None and other < (number if is_parent else len(stages)):
                    needed += [] if other in needed else [other]
                elif name not in ("scratch", ""):
                    images.add(BaseImage(image.reference) if image.platform == platform else image)
    except SpecError:  # an expression that only Docker knows, like `${VERSION%.*}`
        is_complete = False
    return Inputs(tuple(sorted(images)), is_complete)


def _stages(instructions: Sequence[Instruction]) -> list[_Stage]:
    stages: list[_Stage] = []
    for instruction in instructions:
        if instruction.name == "FROM":
            words = instruction.arguments()
            stages.append(_Stage(words[2].lower() if len(words) == 3 else "", []))
        if stages:
            stages[-1].instructions.append(instruction)
    return stages


def _declarations(instructions: Sequence[Instruction]) -> Iterator[tuple[str, str | None]]:
    for instruction in instructions:
        if instruction.name == "ARG":
            yield from ((match[1], match[2]) for match in _DECLARATION.finditer(instruction.rest))


def _global_arguments(
    preamble: Sequence[Instruction], args: Mapping[str, str], platform: str
) -> dict[str, str]:
    """Return the variables that `FROM` lines can use."""
    system, architecture, variant, *_ = [*platform.split("/"), "", ""]
    parts = {"PLATFORM": platform, "OS": system, "ARCH": architecture, "VARIANT": variant}
    variables = {side + part: parts[part] for side in ("BUILD", "TARGET") for part in parts}
    for name, default in _declarations(preamble):
        if name in args:
            variables[name] = args[name]
        elif default is not None:
            variables[name] = _expanded(default, variables)
    return variables


def _references(stage: _Stage, variables: Mapping[str, str]) -> Iterator[tuple[BaseImage, bool]]:
    """Yield the images and stages that a stage names, each with whether it is the parent."""
    start, *steps = stage.instructions
    platform = _expanded(dict(start.flags()).get("platform", ""), variables)
    for parent in start.arguments()[:1]:
        yield BaseImage(_expanded(parent, variables), platform), True
    for step in steps:
        for flag, value in step.flags():
            names = {"from": [value], "mount": _MOUNT_SOURCE.findall(value)}.get(flag, [])
            yield from ((BaseImage(_expanded(name, variables)), False) for name in names)


def _may_download(instruction: Instruction) -> bool:
    return (
        instruction.name == "ADD"
        and "checksum" not in dict(instruction.flags())
        and any(map(_MAY_BE_REMOTE.match, instruction.arguments()[:-1]))
    )


def _expanded(word: str, variables: Mapping[str, str]) -> str:
    return interpolate_variables(re.sub("[\"']", "", word), variables)
