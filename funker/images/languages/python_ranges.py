"""Parses ranges of Python versions, in the syntax of `requires-python` and of Poetry. Pure."""

from __future__ import annotations

import re

Version = tuple[int, ...]
#: The first version, and the first one after the interval. Each has three numbers.
Interval = tuple[Version, Version]

_LOWEST = (0, 0, 0)
_HIGHEST = (999, 0, 0)
_CONDITION = re.compile(r"([<>!~=]=|[<>^~]|)\s*(\d{1,3}(?:\.\d{1,3}){0,2})(\.\*)?[\w.]*")


def intervals(text: str) -> list[Interval]:
    """Return the versions that a range allows. Text without a condition allows all."""
    allowed = []
    for alternative in re.split(r"\|+", text):
        remaining: list[Interval] = [(_LOWEST, _HIGHEST)]
        for operator, number, wildcard in _CONDITION.findall(alternative):
            version = tuple(map(int, number.split(".")))
            condition = _condition(operator, version, has_wildcard=bool(wildcard))
            remaining = _intersection(remaining, condition)
        allowed += remaining
    return allowed


def allows(text: str, version: Version) -> bool:
    """Whether a range has this release, or for a version like 3.12, any of its releases."""
    return bool(_intersection(intervals(text), [(_padded(version), _after(version))]))


def _condition(operator: str, version: Version, *, has_wildcard: bool) -> list[Interval]:
    first = _padded(version)
    end = _after(version if has_wildcard else first)
    by_operator: dict[str, list[Interval]] = {
        ">=": [(first, _HIGHEST)],
        ">": [(end, _HIGHEST)],
        "<": [(_LOWEST, first)],
        "<=": [(_LOWEST, end)],
        "!=": [(_LOWEST, first), (end, _HIGHEST)],
        "^": [(first, _after(version[:1]))],
        "~": [(first, _after(version[:2]))],
        "~=": [(first, _after(version[:-1] or version))],
    }
    return by_operator.get(operator, [(first, _after(version))])


def _intersection(left: list[Interval], right: list[Interval]) -> list[Interval]:
    pairs = ((max(one[0], other[0]), min(one[1], other[1])) for one in left for other in right)
    return [(first, end) for first, end in pairs if first < end]


def _padded(version: Version) -> Version:
    return (*version, 0, 0)[:3]


def _after(prefix: Version) -> Version:
    return _padded((*prefix[:-1], prefix[-1] + 1))
