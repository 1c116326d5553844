"""Parses ulimits for a call's process, and generic resources such as GPUs for a replica."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Literal, get_args

from funker.spec.parse.values import (
    SpecError,
    is_whole_number,
    parse_duration,
    parse_pair,
    parse_size,
)

#: Docker's ulimit names: address space in bytes, CPU time in seconds, file size in bytes, number of
#: open files, and number of processes.
Ulimit = Literal["as", "cpu", "fsize", "nofile", "nproc"]


def parse_ulimits(items: Iterable[str] | Mapping[str, str | int]) -> dict[Ulimit, int]:
    """Parse `NAME=VALUE`. `as` and `fsize` are sizes (`256m`), `cpu` is a duration.

    Raises `SpecError`.
    """
    limits: dict[Ulimit, int] = {}
    names = get_args(Ulimit)
    if not isinstance(items, Mapping):
        items = dict(parse_pair(item, field="ulimit") for item in items)
    for name, value in items.items():
        if name not in names:
            raise SpecError(
                "ulimit", f'there is no limit "{name}"', hint=f"The limits are {', '.join(names)}."
            )
        limits[name] = _limit(name, str(value))  # type: ignore[index]  # not narrowed by `in`
    return limits


def parse_generic_resources(items: Iterable[str] | Mapping[str, int]) -> dict[str, int]:
    """Parse `NAME=N`, the units of a resource that a replica reserves. Raises `SpecError`."""
    field = "generic-resource"
    if not isinstance(items, Mapping):
        pairs = [parse_pair(item, field=field) for item in items]
        for name, text in pairs:
            if not (is_whole_number(text) and int(text)):
                hint = f"Write it like `--{field} gpu=1`."
                raise SpecError(field, f'{name}: "{text}" isn\'t a number of units', hint=hint)
        items = {name: int(text) for name, text in pairs}
    return dict(items)


def _limit(name: str, text: str) -> int:
    field = f"ulimit {name}"
    if ":" in text:
        raise SpecError(
            field, f'"{text}" has a soft and a hard limit', hint="Give only the hard one."
        )
    match name:
        case "as" | "fsize":
            value = parse_size(text, field=field)
        case "cpu":
            seconds = parse_duration(text, field=field)
            value = round(seconds)
            if value != seconds:
                raise SpecError(field, f'"{text}" isn\'t a whole number of seconds')
        case _ if is_whole_number(text):
            value = int(text)
        case _:
            raise SpecError(field, f'"{text}" isn\'t a number', hint=f"Write `--ulimit {name}=64`.")
    if value < 1:
        raise SpecError(field, "must be more than zero", hint="Leave it out for no limit.")
    return value
