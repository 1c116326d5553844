"""Who may reach a function over HTTP, and how that changes while versions overlap. Pure.

Access belongs to a version, but the router applies one access to all replicas of a function. While
replicas of two versions run, the function therefore has only what both versions allow.

That restricted access is stored in the function's ordinary settings, so that the controller
enforces it, and so does a restored backup. `LABEL` keeps the version's own access until the
restriction is lifted.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import astuple, dataclass, replace
from itertools import groupby
from typing import Any, NamedTuple, Self, TypeVar

from funker.spec.function import FunctionSettings
from funker.spec.labels import read_http, write_all_policies
from funker.spec.policies import allowed_ips
from funker.spec.policies.http_settings import DEFAULT_HTTP, HttpSettings
from funker.spec.route import NO_ORIGIN
from funker.spec.settings_table import POLICY_SETTINGS, SETTINGS

#: Holds the version's own access while it is restricted.
LABEL = "io.funker.access"
#: Format version of the label.
FORMAT = 1
#: The access settings among the fields of `HttpSettings`, in the order of the fields of `Access`.
FIELDS = (
    "public",
    "public_paths",
    "allow_origins",
    *(row.field for row, policy in POLICY_SETTINGS.items() if policy.canary == "access"),
)
_LABELS = {setting.label for setting in SETTINGS.values() if setting.field in FIELDS}
#: How many values of a repeatable option a message names.
MAX_NAMED_VALUES = 5

H = TypeVar("H", bound=HttpSettings)
S = TypeVar("S", bound=FunctionSettings)


class Exposure(NamedTuple):
    """Something that one access allows."""

    #: The option that causes it, such as `--public-path /hook`.
    option: str
    #: What it means, as a clause about the function.
    effect: str


@dataclass(frozen=True, slots=True)
class Access:
    """The settings that decide what HTTP clients can do, and what the function sees."""

    public: bool = False
    #: Path prefixes that need no token.
    paths: tuple[str, ...] = ()
    origins: tuple[str, ...] = ()
    #: The networks from which clients may come, with or without a token. Empty for all.
    networks: tuple[str, ...] = ()
    #: The only key whose identity headers count.
    login_proxy: str = ""

    @classmethod
    def of(cls, http: HttpSettings) -> Self:
        return cls(*(getattr(http, field) for field in FIELDS))

    @classmethod
    def from_json(cls, http: Mapping[str, Any] | None) -> Self:
        """Read the result of `to_json`, or `FunctionStatus.http`."""
        return cls.of(HttpSettings.from_json(http))

    def to_json(self) -> dict[str, Any]:
        return self.applied_to(DEFAULT_HTTP).to_json()

    def applied_to(self, http: H) -> H:
        return http.changed(**dict(zip(FIELDS, astuple(self), strict=True)))

    def beyond(self, other: Access) -> list[Exposure]:
        """Return what this access allows, and `other` doesn't."""
        exposures = []
        anyone = "any allowed address" if self.networks else "anyone"
        if self.public and not other.public:
            exposures.append(
                Exposure("--public", f"it is public, so {anyone} can call it without a token")
            )
        exposures += [
            Exposure(f"--public-path {path}", f"{path} is public, so {anyone} can request it")
            for path in self.paths
            if not other._allows_path(path)
        ]
        exposures += [
            Exposure(
                f"--allow-origin {origin}", f"scripts of {_sites(origin)} can read its responses"
            )
            for origin in self.origins
            if not other._allows_origin(origin)
        ]
        if (key := self.login_proxy) and key != other.login_proxy:
            exposures.append(
                Exposure(f"--login-proxy {key}", f"it gets the identity headers of the key {key}")
            )
        if other.networks and not self.networks:
            exposures.append(
                Exposure("--allow-ip 0.0.0.0/0,::/0", "it accepts clients from anywhere")
            )
        exposures += [
            Exposure(f"--allow-ip {cidr}", f"it accepts clients from {cidr}")
            for cidr in self.networks
            if cidr not in allowed_ips.NOBODY and not allowed_ips.allows(other.networks, cidr)
        ]
        return exposures

    def limited_to(self, limit: Access) -> Access:
        """Return what both allow."""
        if not self.beyond(limit):
            return self
        paths = (*self.paths, *limit.paths)
        origins = (*self.origins, *limit.origins)
        shared_paths = [p for p in paths if self._allows_path(p) and limit._allows_path(p)]
        shared_origins = [o for o in origins if self._allows_origin(o) and limit._allows_origin(o)]
        if self.origins and limit.origins and not shared_origins:
            shared_origins = [NO_ORIGIN]
        return Access(
            public=self.public and limit.public,
            paths=tuple(dict.fromkeys(shared_paths)),
            origins=tuple(dict.fromkeys(shared_origins)),
            networks=allowed_ips.shared(self.networks, limit.networks),
            login_proxy=self.login_proxy if self.login_proxy == limit.login_proxy else "",
        )

    def _allows_path(self, path: str) -> bool:
        return self.public or any(f"{path}/".startswith(f"{own}/") for own in self.paths)

    def _allows_origin(self, origin: str) -> bool:
        return origin == NO_ORIGIN or origin in self.origins or "*" in self.origins


def _sites(origin: str) -> str:
    return "any site" if origin == "*" else origin


def options_of(exposures: list[Exposure]) -> str:
    return ", ".join(f"`{exposure.option}`" for exposure in _abridged(exposures))


def effects_of(exposures: list[Exposure]) -> str:
    return "; ".join(exposure.effect for exposure in _abridged(exposures))


def _abridged(exposures: list[Exposure]) -> Iterator[Exposure]:
    """Replace the values of each option after the first few with their number."""
    for flag, group in groupby(exposures, lambda exposure: exposure.option.partition(" ")[0]):
        values = [*group]
        yield from values[:MAX_NAMED_VALUES]
        if more := len(values[MAX_NAMED_VALUES:]):
            yield Exposure(f"{flag} ({more} more)", f"likewise for {more} more of `{flag}`")


@dataclass(frozen=True, slots=True)
class AccessState:
    """The access of a deployed function."""

    #: What the function's version allows.
    own: Access
    #: What applies now. Never wider than `own`.
    current: Access
    #: Whether a deploy has restricted the access for a version that it has yet to write. Only a
    #: deploy lifts such a restriction, so an interrupted one leaves the function closed.
    is_pending: bool = False

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Self:
        """Read a function's labels, including those of its policies."""
        return cls._read(Access.of(read_http(labels)), labels)

    @classmethod
    def from_stored(cls, spec: FunctionSettings) -> Self:
        """Read the result of `to_stored`."""
        return cls._read(Access.of(spec), spec.labels)

    @classmethod
    def _read(cls, current: Access, labels: Mapping[str, str]) -> Self:
        try:
            fields = json.loads(labels[LABEL])
            own = Access.from_json(fields["own"])
            if fields["format"] == FORMAT and not current.beyond(own):
                return cls(own, current, bool(fields["pending"]))
        except KeyError, ValueError, TypeError, AttributeError:
            pass  # unrestricted, or edited by hand
        return cls(current, current)

    @property
    def withheld(self) -> list[Exposure]:
        """What the version allows, but doesn't apply now."""
        return self.own.beyond(self.current)

    def prepared_for(self, upcoming: Access) -> AccessState:
        """Return the state in which replicas of a version with this access may start."""
        if not self.own.beyond(upcoming):
            return self
        return AccessState(self.own, self.current.limited_to(upcoming), is_pending=True)

    def with_version(self, own: Access) -> AccessState:
        """Return the state after a version with this access is written. It is never wider."""
        if own == self.own:
            return self
        if own.beyond(self.current):
            return AccessState(own, self.current.limited_to(own))
        return AccessState(own, own)

    def without_pending(self) -> AccessState:
        """Return the state once no deploy is about to write a version."""
        return replace(self, is_pending=False)

    def lifted(self) -> AccessState:
        return AccessState(self.own, self.own)

    def to_stored(self, spec: S) -> S:
        """Return the spec in the form in which it is stored."""
        labels = {name: text for name, text in spec.labels.items() if name != LABEL}
        return self.current.applied_to(spec).changed(labels=labels | self._label())

    def to_labels(self, labels: Mapping[str, str]) -> dict[str, str]:
        """Return a function's labels with this state. Labels that already have it are unchanged."""
        if self == AccessState.from_labels(labels):
            return dict(labels)
        policies = write_all_policies(self.current.applied_to(FunctionSettings()))
        others = {name: text for name, text in labels.items() if name not in {*_LABELS, LABEL}}
        return others | {name: policies[name] for name in _LABELS & {*policies}} | self._label()

    def _label(self) -> dict[str, str]:
        if self.own == self.current:
            return {}
        fields = {"format": FORMAT, "own": self.own.to_json(), "pending": self.is_pending}
        return {LABEL: json.dumps(fields, separators=(",", ":"))}


def with_own_access[S: FunctionSettings](stored: S) -> S:
    """Return the version that a stored spec belongs to, without any restriction."""
    if LABEL not in stored.labels:
        return stored
    return AccessState.from_stored(stored).lifted().to_stored(stored)
