"""The function catalogue that the reconciler reports, and name resolution. Pure.

The body of a SNAPSHOT is a JSON object:

    functions      by full name: {"names": [short names], "calls": a call policy, "scaling": an
                   object or null, "upstream": an `UpstreamReport` if it has one, ...}
    keys           a list of `key_permissions.Key`
    environments   a list of `Environment`
    nat_networks   the addresses and networks with which Docker replaces those of clients
    conditions     a list of `Condition`, apart from those in `functions`
    traefiks       a list of `upstreams.ReportedTraefik`

A function's other fields are copied into its status (`status.REPORTED_FIELDS`). Only `names` is
required, and unknown fields are ignored, so the router and the reconciler can run different
releases.

Instead of the first four fields, a SNAPSHOT may have only changes:

    base           the version of the catalogue that the changes apply to
    changes        like `functions`, for some of the known functions, with the same
                   `_STRUCTURAL_FIELDS` as before
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from hashlib import blake2b
from ipaddress import ip_network
from typing import Any, NamedTuple

from funker.names.environments import Environment, Environments
from funker.names.lookup import FunctionNames
from funker.protocol.conditions import Condition, message_of
from funker.protocol.defaults import CATALOGUE_OVERDUE_S
from funker.protocol.errors import ProtocolError
from funker.protocol.key_permissions import Key, is_reserved
from funker.protocol.messages import Error
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import REPORTED_FIELDS, FunctionStatus, conditions_from_json
from funker.protocol.upstreams import ReportedTraefik, UpstreamReport
from funker.telemetry.admission import POLICIES, admitted_tag

_OVERDUE_HINT = (
    "the reconciler isn't responding, so the router doesn't know newly deployed functions: "
    "try again in a moment, or restart it with `funker up`"
)
#: The fields of a function that only a complete catalogue may change.
_STRUCTURAL_FIELDS = ("names", "routed", "http")
#: The HTTP settings that only select the function. A request that has found it needs them no more.
_ADDRESS_SETTINGS = ("host", "aliases", "path", "redirect")


class Catalogue(NamedTuple):
    """An event that carries the parsed contents of a SNAPSHOT."""

    #: The short names of each function, by full name.
    functions: Mapping[str, Sequence[str]]
    #: Functions whose replicas can't join this router.
    unrouted: Collection[str] = frozenset()
    #: The desired replica count of each function.
    desired_replicas: Mapping[str, int] = {}
    #: Call policies by function. A missing function has the default policy.
    policies: Mapping[str, CallPolicy] = {}
    keys: Collection[Key] = ()
    #: Functions that can be called over HTTP without a token.
    public: Collection[str] = ()
    #: Project environments, within which functions call each other by unsuffixed names.
    environments: Collection[Environment] = ()
    #: Functions whose report has changed, ignoring metrics. An empty name means all functions.
    changed: Collection[str] = ()
    #: Whether the catalogue was cached by a previous router.
    is_cached: bool = False
    #: The error for calls to the job service, if that service can't run.
    jobs_problem: Error | None = None
    #: Functions that have a new version, or whose rollout has just finished.
    redeployed: Collection[str] = ()
    #: Functions with paths that can be requested without a token.
    partly_public: Collection[str] = frozenset()
    #: Functions whose old replicas stop before new ones start.
    stop_first: Collection[str] = frozenset()
    #: The `access_tag` of each function, and the values of `admitted_tags`.
    access_tags: frozenset[str] = frozenset()
    #: The `admitted_tag` of each function that has admission policies.
    admitted_tags: Mapping[str, str] = {}
    #: The names of the adopted services.
    adopted: Collection[str] = frozenset()
    #: The reports on adopted web services that have changed. None if one is gone.
    upstreams: Mapping[str, UpstreamReport | None] = {}
    traefiks: Sequence[ReportedTraefik] = ()
    #: All functions that can't start, because one of their volumes is unavailable.
    without_volume: frozenset[str] = frozenset()
    #: All pairs of a function and a node that isn't the home of its volumes.
    nodes_without_data: frozenset[tuple[str, str]] = frozenset()


class CatalogueChanges(NamedTuple):
    """An event for a SNAPSHOT that lists only some functions. The fields are as in `Catalogue`."""

    desired_replicas: Mapping[str, int]
    policies: Mapping[str, CallPolicy]
    changed: Collection[str]
    jobs_problem: Error | None
    redeployed: Collection[str]
    stop_first: Collection[str]
    upstreams: Mapping[str, UpstreamReport | None] = {}
    traefiks: Sequence[ReportedTraefik] = ()
    without_volume: frozenset[str] = frozenset()
    nodes_without_data: frozenset[tuple[str, str]] = frozenset()


class NameResolver:
    """Resolves the names that callers use to full function names.

    Before the first catalogue, every name is accepted. An unknown name may belong to a function
    that was just created, so its calls wait for the next catalogue. Built-in functions aren't in
    the catalogue, and always exist.
    """

    def __init__(self) -> None:
        self._function_names: FunctionNames | None = None
        self._updated_at = 0.0
        #: Resolves a project's short names for the functions of each environment.
        self.environments = Environments()

    def update(
        self,
        functions: Mapping[str, Sequence[str]],
        now: float,
        environments: Collection[Environment] = (),
    ) -> None:
        self._function_names = FunctionNames(functions)
        self._updated_at = now
        self.environments = Environments(environments)

    def confirm(self, now: float) -> None:
        """Record that the names are still current."""
        self._updated_at = now

    def may_appear(self, name: str, now: float) -> bool:
        """Return whether the name is unknown, but may appear in the next catalogue."""
        if self._function_names is None or self.is_overdue(now):
            return False
        return not self._function_names.candidates(name)

    def may_refer_to(self, name: str, function: str, service: str = "") -> bool:
        """Return whether `name` can refer to `function` for a caller in `service`."""
        if is_reserved(name):
            return name == function
        return self._function_names is None or function in self._function_names.candidates(
            name, service
        )

    def is_in_stack(self, name: str, service: str) -> bool:
        """Return whether `name` refers to a function in the same stack as `service`."""
        return self._function_names is not None and bool(
            self._function_names.in_stack(name, service)
        )

    def is_overdue(self, now: float) -> bool:
        return self._function_names is not None and now >= self._updated_at + CATALOGUE_OVERDUE_S

    def __contains__(self, function: object) -> bool:
        return self._function_names is not None and function in self._function_names

    def resolve(
        self,
        name: str,
        now: float,
        service: str = "",
        may_suggest: Callable[[str], bool] = lambda _: True,
    ) -> str | Error:
        """Return the full name of the function, or an error.

        `service` is the caller's service, or empty if it has none.
        """
        if self._function_names is None or is_reserved(name):
            return name
        candidates = self._function_names.candidates(name, service)
        if len(candidates) == 1:
            return candidates[0]
        if candidates:
            return Error(
                code="ambiguous_function",
                message=f"{name!r} may be {' or '.join(candidates)}",
                hint="call it by its full name",
                function=name,
            )
        error = self._not_found(name, may_suggest)
        if self.is_overdue(now):
            return error.replace(hint="; ".join(filter(None, (_OVERDUE_HINT, error.hint))))
        return error

    def _not_found(self, name: str, may_suggest: Callable[[str], bool]) -> Error:
        assert self._function_names is not None
        if missing := self.environments.missing(name):
            environment, short = missing
            return Error(
                code="function_not_found",
                message=f"the environment {environment} has no function {short}",
                hint=f"`funker deploy {short} --environment {environment}` deploys it; `shared` in "
                "the project file uses the production function instead",
                function=name,
            )
        suggestion = self._function_names.nearest(name)
        return Error(
            code="function_not_found",
            message=f"no function {name!r}",
            hint=f"did you mean {suggestion!r}?" if suggestion and may_suggest(suggestion) else "",
            function=name,
        )


class ReconcilerReports:
    """The reconciler's last reports. `received_at` is None until the first one arrives."""

    def __init__(self, first_version: int = 0) -> None:
        """`first_version` differs between routers, so that changes for another one don't apply."""
        self.received_at: float | None = None
        #: Increases with each SNAPSHOT.
        self.version = self._first_version = first_version
        #: The status fields that come from the reconciler, by function.
        self.functions: dict[str, dict[str, Any]] = {}
        self.environments: list[Mapping[str, Any]] = []
        self.nat_networks: list[str] = []
        #: See `Catalogue.admitted_tags`.
        self.admitted_tags: dict[str, str] = {}
        self._conditions: Sequence[Condition] = ()
        self._without_volume: frozenset[str] = frozenset()
        self._nodes_without_data: frozenset[tuple[str, str]] = frozenset()
        self._upstreams: dict[str, UpstreamReport] = {}
        self._traefiks: Sequence[ReportedTraefik] = ()
        # The members of the complete SNAPSHOT and of its `functions`, each encoded as JSON.
        self._encoded: dict[str, str] = {}
        self._encoded_functions: dict[str, str] = {}
        self._is_saved = True

    @property
    def has_catalogue(self) -> bool:
        """Whether there is a catalogue, from the reconciler or from a previous router."""
        return self.version != self._first_version

    def update(self, body: bytes, now: float) -> Catalogue | CatalogueChanges:
        """Apply a SNAPSHOT. If it is invalid, raises `ProtocolError` and changes nothing."""
        try:
            snapshot = json.loads(body)
            is_complete = "changes" not in snapshot
            reports = snapshot["functions" if is_complete else "changes"]
            keys = [Key.from_json(fields) for fields in snapshot.get("keys", ())]
            functions = {name: _parse_report(name, report) for name, report in reports.items()}
            upstreams = {
                name: UpstreamReport.from_json(report["upstream"])
                for name, report in reports.items()
                if "upstream" in report
            }
            traefiks = tuple(map(ReportedTraefik.from_json, snapshot.get("traefiks", ())))
            environments = list(snapshot.get("environments", ()))
            nat_networks = [str(ip_network(text)) for text in snapshot.get("nat_networks", ())]
            conditions = conditions_from_json(snapshot)
            parsed_environments = tuple(Environment.from_json(fields) for fields in environments)
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise ProtocolError(f"SNAPSHOT: not a catalogue: {error!r}") from None
        if not is_complete:
            self._require_applicable(snapshot.get("base"), functions)
        before = self.functions
        covered = before.keys() | functions.keys() if is_complete else functions.keys()
        changed = [
            name
            for name in covered
            if _without_metrics(before.get(name)) != _without_metrics(functions.get(name))
        ]
        waiting = {
            name for name in functions if message_of(functions[name]["conditions"], "volume")
        }
        self._without_volume = self._without_volume.difference(covered) | waiting
        self._nodes_without_data = frozenset(
            [pair for pair in self._nodes_without_data if pair[0] not in covered]
            + [
                (name, str(node))
                for name in functions
                for node in functions[name]["nodes_without_data"]
            ]
        )
        changes = CatalogueChanges(
            nodes_without_data=self._nodes_without_data,
            without_volume=self._without_volume,
            desired_replicas={name: fields["wanted"] for name, fields in functions.items()},
            policies={name: fields["policy"] for name, fields in functions.items()},
            changed=changed,
            jobs_problem=_jobs_error(conditions),
            redeployed=tuple(
                name
                for name in changed
                if name in before and _is_redeployed(before[name], functions.get(name))
            ),
            stop_first=_with_http_setting(functions, "stop_first"),
            upstreams=self._update_upstreams(covered, upstreams),
            traefiks=traefiks,
        )
        has_new_layout = (environments, nat_networks) != (self.environments, self.nat_networks)
        if is_complete and (self.received_at is None or has_new_layout):
            changed.append("")
        has_new_lists = (conditions, traefiks) != (self._conditions, self._traefiks)
        if is_complete or changed or changes.upstreams or has_new_lists:
            self._is_saved = False
        self.received_at = now
        self.version += 1
        self._conditions = conditions
        self._traefiks = traefiks
        if not is_complete:
            self.functions.update(functions)
            self._encoded |= _encode_members(
                {name: snapshot.get(name, ()) for name in ("conditions", "traefiks")}
            )
            self._encoded_functions |= _encode_members(reports)
            return changes
        self.functions = functions
        self.environments = environments
        self.nat_networks = nat_networks
        self._encoded_functions = _encode_members(snapshot.pop("functions"))
        self._encoded = _encode_members(snapshot)
        self.admitted_tags = {
            name: admitted_tag(fields["access_tag"], policies)
            for name, fields in functions.items()
            if (policies := fields["http"].get(POLICIES))
        }
        access_tags = [fields["access_tag"] for fields in functions.values()]
        return Catalogue(
            {name: fields["names"] for name, fields in functions.items()},
            unrouted=frozenset(name for name, fields in functions.items() if not fields["routed"]),
            keys=keys,
            public=_with_http_setting(functions, "public"),
            partly_public=_with_http_setting(functions, "public_paths"),
            access_tags=frozenset([*access_tags, *self.admitted_tags.values()]),
            admitted_tags=self.admitted_tags,
            environments=parsed_environments,
            adopted=frozenset(name for name, fields in functions.items() if fields["adopted"]),
            **changes._asdict(),
        )

    def _update_upstreams(
        self, covered: Collection[str], reports: Mapping[str, UpstreamReport]
    ) -> dict[str, UpstreamReport | None]:
        """Record the reports on the `covered` functions, and return those that have changed."""
        changed = {
            name: reports.get(name)
            for name in covered
            if reports.get(name) != self._upstreams.get(name)
        }
        for name in changed:
            self._upstreams.pop(name, None)
        self._upstreams.update(reports)
        return changed

    def _require_applicable(self, base: object, changes: Mapping[str, Mapping[str, Any]]) -> None:
        if self.received_at is None or base != self.version:
            raise ProtocolError("SNAPSHOT: the changes apply to another version of the catalogue")
        for name, fields in changes.items():
            before = self.functions.get(name)
            if before is None or any(before[each] != fields[each] for each in _STRUCTURAL_FIELDS):
                raise ProtocolError(f"SNAPSHOT: the change of {name} needs a complete catalogue")

    def take_unsaved(self) -> bytes | None:
        """Return the body of a complete SNAPSHOT, unless nothing changed since the last call."""
        if self._is_saved:
            return None
        self._is_saved = True
        functions = f'"functions":{{{",".join(self._encoded_functions.values())}}}'
        return f"{{{','.join([functions, *self._encoded.values()])}}}".encode()

    def load_cached(self, body: bytes) -> Catalogue:
        """Load a previous router's cached catalogue, to use until the reconciler sends one."""
        catalogue = self.update(body, 0.0)
        assert isinstance(catalogue, Catalogue)  # a new router refuses changes
        self.received_at = None
        return catalogue._replace(is_cached=True, jobs_problem=None, without_volume=frozenset())

    def conditions(self, now: float) -> list[Condition]:
        """Return the reconciler's conditions, with their present ages."""
        return [each.aged_by(now - (self.received_at or now)) for each in self._conditions]

    def add_to(self, functions: Mapping[str, FunctionStatus]) -> None:
        """Fill in the reconciler's fields."""
        for name, status in functions.items():
            vars(status).update(self.functions.get(name, ()))


def _encode_members(members: Mapping[str, object]) -> dict[str, str]:
    """Encode each member of a JSON object by itself, so that one can be replaced cheaply."""
    return {name: f"{json.dumps(name)}:{json.dumps(value)}" for name, value in members.items()}


def _without_metrics(fields: Mapping[str, Any] | None) -> Mapping[str, Any] | None:
    return fields and {**fields, "scaling": None, "usage": None}  # they differ in every report


def _with_http_setting(functions: Mapping[str, Mapping[str, Any]], key: str) -> frozenset[str]:
    return frozenset(name for name, fields in functions.items() if fields["http"].get(key))


def _is_redeployed(before: Mapping[str, Any], after: Mapping[str, Any] | None) -> bool:
    if after is None or (before["updating"] and not after["updating"]):
        return True
    return any(before[field] != after[field] for field in ("version", "image", "created"))


def _jobs_error(conditions: Sequence[Condition]) -> Error | None:
    for condition in conditions:
        if condition.kind == "jobs":
            return Error(code="router_unavailable", message=condition.message, hint=condition.hint)
    return None


def _parse_names(names: object) -> tuple[str, ...]:
    if type(names) is not list or not all(type(name) is str for name in names):
        raise TypeError("names: not a list of strings")
    return tuple(names)


def _parse_report(function: str, report: dict[str, Any]) -> dict[str, Any]:
    fields = {name: report.get(name, missing) for name, missing in REPORTED_FIELDS.items()}
    for name, missing in REPORTED_FIELDS.items():
        if type(fields[name]) is not type(missing):
            raise TypeError(f"{name}: {fields[name]!r}")
    scaling = report.get("scaling")
    if scaling is not None and type(scaling) is not dict:
        raise TypeError(f"scaling: {scaling!r}")
    policy = CallPolicy.from_json(report.get("calls", {}))
    return fields | {
        "conditions": conditions_from_json(report),
        "names": _parse_names(report["names"]),
        "scaling": scaling,
        "policy": policy._replace(timeout_s=fields["timeout_s"]),
        "access_tag": _access_tag(function, fields["http"]),
    }


def _access_tag(function: str, http: Mapping[str, Any]) -> str:
    settings = sorted(item for item in http.items() if item[0] not in _ADDRESS_SETTINGS)
    return blake2b(json.dumps([function, settings]).encode(), digest_size=6).hexdigest()
