"""Matches requests to API Gateway's routes, such as `GET /orders/{id}` and `/{proxy+}`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import unquote

#: The route for requests that match no other.
DEFAULT_ROUTE = "$default"

_ROUTE = re.compile(
    r"(?:(?P<method>[A-Za-z]+) +)?"
    r"(?P<path>/|(?=/)(?:/(?:[^/{}\s]+|\{[\w.-]+\}))*(?:/\{[\w.-]+\+\})?)"
)


class Match(NamedTuple):
    #: The method and the path of the route, or `$default`.
    key: str
    #: The path of the route, with its placeholders.
    resource: str
    #: The values of the placeholders, still percent-encoded.
    parameters: dict[str, str]


class Routes:
    """A set of routes. Raises `ValueError` for an invalid one."""

    def __init__(self, texts: Iterable[str]) -> None:
        self._has_default = False
        self._routes: list[tuple[str, str]] = []
        for text in texts:
            if text == DEFAULT_ROUTE:
                self._has_default = True
            elif isinstance(text, str) and (route := _ROUTE.fullmatch(text)):
                self._routes.append(((route["method"] or "ANY").upper(), route["path"]))
            else:
                raise ValueError(
                    f"{text!r} isn't a route such as 'GET /orders/{{id}}' or '/files/{{path+}}'"
                )
        self._routes.sort(key=_precedence)

    def match(self, method: str, path: str) -> Match | None:
        """Return the most specific route for a request, or None."""
        for route_method, resource in self._routes:
            if route_method not in (method, "ANY"):
                continue
            if (parameters := _parameters(resource, path)) is not None:
                return Match(f"{route_method} {resource}", resource, parameters)
        if not self._has_default:
            return None
        return Match(DEFAULT_ROUTE, path, {})


def _precedence(route: tuple[str, str]) -> tuple[list[int], bool]:
    """Order literal segments before placeholders, greedy ones last, and a method before ANY."""
    method, resource = route
    ranks = [part.startswith("{") + part.endswith("+}") for part in resource.split("/")]
    return ranks, method == "ANY"


def _parameters(resource: str, path: str) -> dict[str, str] | None:
    """Return the values of the placeholders, or None if the path doesn't match."""
    patterns = resource.split("/")
    is_greedy = resource.endswith("+}")
    segments = path.split("/", len(patterns) - 1) if is_greedy else path.split("/")
    if len(segments) != len(patterns):
        return None
    parameters = {}
    for pattern, segment in zip(patterns, segments, strict=True):
        if pattern.startswith("{") and segment:
            parameters[pattern.strip("{+}")] = segment
        elif pattern != unquote(segment):
            return None
    return parameters
