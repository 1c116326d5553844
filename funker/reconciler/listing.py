"""Finds the differences between the backend's successive lists of functions. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from funker.backends.models import DeployedFunction
from funker.backends.route_conflicts import with_owners
from funker.names.canaries import function_of_canary
from funker.spec import environments
from funker.spec.access import Access, limited_http
from funker.spec.canary import is_canary, weight_of
from funker.spec.parse.rates import parse_rate
from funker.spec.policies.http_settings import DEFAULT_HTTP, HttpSettings
from funker.spec.settings_table import POLICY_SETTINGS


class Differences(NamedTuple):
    #: The names of the functions that are new or have changed.
    changed: Sequence[str]
    removed: Sequence[str] = ()
    #: Whether the set of functions, or their names, addresses or environments, may have changed.
    is_structural: bool = False


class Listing:
    """The functions that the backend listed last."""

    def __init__(self) -> None:
        self._listed: dict[str, DeployedFunction] = {}
        #: The functions by name, with the addresses and the access that apply.
        self.functions: dict[str, DeployedFunction] = {}

    def update(self, listed: Sequence[DeployedFunction]) -> Differences:
        changed = _changed(listed, self._listed)
        if len(listed) == len(self._listed) and not any(map(self._affects_others, changed)):
            for function in changed:
                self._listed[function.name] = self.functions[function.name] = function
            return Differences([function.name for function in changed])
        previous = self.functions
        resolved = _with_canary_limits(with_owners(listed))
        self._listed = {function.name: function for function in listed}
        self.functions = {function.name: function for function in resolved}
        return Differences(
            [function.name for function in _changed(resolved, previous)],
            sorted(previous.keys() - self.functions.keys()),
            is_structural=True,
        )

    def _affects_others(self, function: DeployedFunction) -> bool:
        previous = self.functions.get(function.name)
        if previous is None or previous.lost_hosts:
            return True
        if previous.access_limits or previous.stricter_policies:
            return True
        return _structure(previous) != _structure(function)


def _with_canary_limits(functions: Sequence[DeployedFunction]) -> list[DeployedFunction]:
    """Limit a function and its canary to the access and the rate that both allow.

    The function is limited because the canary gets some of its calls. The canary is limited because
    it can be called by its own name, although it isn't verified yet.
    """
    by_name = {function.name: function for function in functions}
    for canary in functions:
        if not is_canary(canary.labels):
            continue
        function = by_name.get(function_of_canary(canary.name))
        by_name[canary.name] = _limited(canary, function.http if function else DEFAULT_HTTP)
        if function and weight_of(canary.labels):
            by_name[function.name] = _limited(function, canary.http)
    return [*by_name.values()]


def _limited(function: DeployedFunction, other: HttpSettings) -> DeployedFunction:
    stricter = tuple(
        (row.field, getattr(other, row.field))
        for row, policy in POLICY_SETTINGS.items()
        if policy.canary == "lower_rate"
        and _strictness(getattr(other, row.field)) > _strictness(getattr(function.http, row.field))
    )
    if stricter:
        function = replace(function, stricter_policies=stricter)
    limit = Access.of(other)
    if not Access.of(function.http).beyond(limit):
        return function
    return replace(function, access_limits=(*function.access_limits, limit))


def _strictness(rate_limit: str) -> tuple[float, int, str]:
    """Order limits by their rate, and then by their burst.

    The text decides between `1/m` and `1/60s`, because only equal texts share their budgets.
    """
    if not rate_limit:
        return 0.0, 0, ""
    rate = parse_rate(rate_limit, field="rate-limit")
    return rate.period_s / rate.limit, -rate.limit, rate_limit


def _changed(
    functions: Sequence[DeployedFunction], previous: Mapping[str, DeployedFunction]
) -> list[DeployedFunction]:
    # Backends return the same object for an unchanged function, so few need a full comparison.
    return [
        function
        for function in functions
        if (before := previous.get(function.name)) is not function and before != function
    ]


def _structure(function: DeployedFunction) -> tuple[object, ...]:
    """Return the properties that decide what a name or an address leads to, and for whom."""
    labels = function.labels
    environment = environments.read(labels), labels.get(environments.PROJECT_LABEL)
    access = (
        limited_http(labels),
        function.access_limits,
        is_canary(labels),
        bool(weight_of(labels)),
    )
    return function.names, function.routed, function.created, access, environment
