"""Determines which hosts and paths a Traefik rule can match. Pure.

The result errs on the side of matching: a negation, a matcher other than `Host`, `Path` and
`PathPrefix`, and a rule that can't be parsed all count as matching every request.
"""

from __future__ import annotations

import re
from collections import deque
from typing import NamedTuple

_MAX_NESTING = 32
_MAX_SCOPES = 1024  # `&&` multiplies the alternatives

_TOKEN = re.compile(r'`[^`]*`|"(?:[^"\\]|\\.)*"|&&|\|\||\w+|\S')
_is_literal_host = re.compile(r"[\w.:-]+").fullmatch


class Scope(NamedTuple):
    """The requests that one alternative of a rule can match."""

    #: In lowercase. None stands for any host.
    host: str | None = None
    path: str = ""
    is_prefix: bool = True

    def intersect(self, other: Scope) -> Scope | None:
        if self.host and other.host and self.host != other.host:
            return None
        for wide, narrow in ((self, other), (other, self)):
            if wide._covers_path(narrow):
                return narrow._replace(host=self.host or other.host)
        return None

    def _covers_path(self, other: Scope) -> bool:
        if self.is_prefix:
            return other.path.startswith(self.path)
        return not other.is_prefix and other.path == self.path


_EVERYTHING = (Scope(),)


class Rule(NamedTuple):
    scopes: tuple[Scope, ...]

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(scope.host for scope in self.scopes if scope.host))

    @property
    def is_anchored(self) -> bool:
        """Whether the rule matches only requests for its `hosts`."""
        return all(scope.host for scope in self.scopes)

    def overlaps(self, other: Rule) -> bool:
        """Whether one request might match both rules."""
        return any(ours.intersect(theirs) for ours in self.scopes for theirs in other.scopes)


def parse_rule(text: str) -> Rule:
    """Parse a rule in the syntax of Traefik 2 or 3."""
    tokens = deque(_TOKEN.findall(text))
    try:
        scopes = _parse_or(tokens, 0)
    except ValueError:
        return Rule(_EVERYTHING)
    return Rule(_EVERYTHING if tokens else scopes)


def _parse_or(tokens: deque[str], depth: int) -> tuple[Scope, ...]:
    scopes = list(_parse_and(tokens, depth))
    while _accept(tokens, "||"):
        scopes += _parse_and(tokens, depth)
    return tuple(scopes)


def _parse_and(tokens: deque[str], depth: int) -> tuple[Scope, ...]:
    scopes = _parse_operand(tokens, depth)
    while _accept(tokens, "&&"):
        others = _parse_operand(tokens, depth)
        if len(scopes) * len(others) > _MAX_SCOPES:
            raise ValueError("too many alternatives")
        intersections = (left.intersect(right) for left in scopes for right in others)
        scopes = tuple(dict.fromkeys(scope for scope in intersections if scope))
    return scopes


def _parse_operand(tokens: deque[str], depth: int) -> tuple[Scope, ...]:
    if not tokens or depth > _MAX_NESTING:
        raise ValueError("incomplete, or nested too deeply")
    first = tokens.popleft()
    if first == "!":
        _parse_operand(tokens, depth + 1)
        return _EVERYTHING
    if first == "(":
        scopes = _parse_or(tokens, depth + 1)
        _expect(tokens, ")")
        return scopes
    return tuple(_scope(first.lower(), argument) for argument in _parse_arguments(tokens))


def _parse_arguments(tokens: deque[str]) -> list[str]:
    _expect(tokens, "(")
    arguments: list[str] = []
    while tokens and len(tokens[0]) > 1 and tokens[0][0] in '`"':
        arguments.append(tokens.popleft()[1:-1])
        if not _accept(tokens, ","):
            break
    _expect(tokens, ")")
    if not arguments:
        raise ValueError("a matcher without arguments")
    return arguments


def _scope(matcher: str, argument: str) -> Scope:
    if matcher in ("host", "hostheader") and _is_literal_host(argument):
        return Scope(host=argument.lower().removesuffix(".") or None)
    if matcher in ("path", "pathprefix"):
        # What follows may be a pattern of Traefik 2, or an escape with another spelling.
        literal = re.split(r"[{\\%]", argument, maxsplit=1)[0]
        return Scope(path=literal, is_prefix=matcher == "pathprefix" or literal != argument)
    return Scope()


def _accept(tokens: deque[str], expected: str) -> bool:
    if not tokens or tokens[0] != expected:
        return False
    tokens.popleft()
    return True


def _expect(tokens: deque[str], expected: str) -> None:
    if not _accept(tokens, expected):
        raise ValueError(f"expected {expected}")
