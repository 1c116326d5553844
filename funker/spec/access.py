"""Who may reach a function over HTTP, and how that changes while versions overlap. Pure.

Access belongs to a version, but the router applies one access to all replicas of a function. While
replicas of two versions run, the function therefore has only what both versions allow.

A function's settings always are its version's own. `OtherVersions` records what the overlapping
versions allow, and the reconciler computes the access that applies from both.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import astuple, dataclass, field
from itertools import groupby
from typing import Any, NamedTuple, Self, TypeVar

from funker.spec.function import FunctionSettings
from funker.spec.labels import read_http, write_all_policies
from funker.spec.policies import allowed_ips
from funker.spec.policies.http_settings import DEFAULT_HTTP, HttpSettings
from funker.spec.route import NO_ORIGIN
from funker.spec.settings_table import POLICY_SETTINGS, SETTINGS

#: Holds `OtherVersions`.
LABEL = "io.funker.other-versions"
#: Format version of the label.
FORMAT = 1
#: The access settings among the fields of `HttpSettings`, in the order of the fields of `Access`.
FIELDS = (
    "public",
    "public_paths",
    "allow_origins",
    *(row.field for row, policy in POLICY_SETTINGS.items() if policy.canary == "access"),
)
#: How many values of a repeatable option a message names.
MAX_NAMED_VALUES = 5

H = TypeVar("H", bound=HttpSettings)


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
        return cls(*(getattr(http, name) for name in FIELDS))

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Self:
        """Return the access of the version with these labels, including those of its policies."""
        return cls.of(read_http(labels))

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
class OtherVersions:
    """The access of the versions before and after the one that a function has."""

    #: That of a version which is about to be written. It applies until the next write of a version,
    #: so a killed deploy and an aborted canary leave the function closed.
    upcoming: Access | None = None
    #: That of replaced versions, by the revision of their replicas. Each applies as long as one of
    #: these can get a call. Only those that are narrower than the function's own are listed.
    replaced: Mapping[str, Access] = field(default_factory=dict)

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Self:
        """A label that can't be read closes the function."""
        if LABEL not in labels:
            return cls()
        with contextlib.suppress(KeyError, ValueError, TypeError, AttributeError):
            fields = json.loads(labels[LABEL])
            if fields["format"] == FORMAT:
                return cls(
                    None if fields["upcoming"] is None else _read(fields["upcoming"]),
                    {key: _read(http) for key, http in fields["replaced"].items()},
                )
        return cls(Access(networks=allowed_ips.NOBODY))

    def applied_to(self, labels: Mapping[str, str]) -> dict[str, str]:
        """Return the labels with these versions in place of any others."""
        labels = {name: text for name, text in labels.items() if name != LABEL}
        if self.upcoming is not None or self.replaced:
            fields = {
                "format": FORMAT,
                "upcoming": None if self.upcoming is None else self.upcoming.to_json(),
                "replaced": {key: access.to_json() for key, access in self.replaced.items()},
            }
            labels[LABEL] = json.dumps(fields, separators=(",", ":"), sort_keys=True)
        return labels

    def limit(self, own: Access) -> Access:
        """Return what a version with this access allows once its old replicas have stopped."""
        return own if self.upcoming is None else own.limited_to(self.upcoming)

    def replaced_by(
        self, own: Access, new: Access, old_revisions: Callable[[], Iterable[str]]
    ) -> dict[str, Access]:
        """Return `replaced` for a write that replaces the access `own` with `new`.

        `old_revisions` returns those that may have replicas after the write, except the new one.
        """
        own = self.limit(own)
        if not any(map(new.beyond, (own, *self.replaced.values()))):
            return {}
        # An earlier version that isn't listed allows at least what `own` does.
        accesses = {revision: self.replaced.get(revision, own) for revision in old_revisions()}
        return {revision: access for revision, access in accesses.items() if new.beyond(access)}


def _read(http: Mapping[str, Any]) -> Access:
    access = Access.from_json(http)
    access.beyond(access)  # raises for values of the wrong type
    return access


def limited_http(labels: Mapping[str, str]) -> HttpSettings:
    """Return a function's HTTP settings, within the access of an upcoming version."""
    http = read_http(labels)
    if LABEL not in labels:
        return http
    return OtherVersions.from_labels(labels).limit(Access.of(http)).applied_to(http)


def with_access(labels: Mapping[str, str], access: Access) -> dict[str, str]:
    """Return a function's labels with this access. Labels that already have it are unchanged."""
    if access == Access.from_labels(labels):
        return dict(labels)
    names = {setting.label for setting in SETTINGS.values() if setting.field in FIELDS}
    policies = write_all_policies(access.applied_to(FunctionSettings()))
    kept = {name: text for name, text in labels.items() if name not in names}
    return kept | {name: text for name, text in policies.items() if name in names}
