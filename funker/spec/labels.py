"""Converts a function's policies to and from service labels. Pure.

Changing a label restarts no replicas. Stack files use the same labels. `funker.spec.settings_table`
lists the label of each setting. The other labels are:

    funker.scale.pinned     `true` if `funker scale` has pinned the number of replicas, which
                            suspends autoscaling
    funker.isolation        informational, for users and filters. Replicas read FUNKER_ISOLATION
                            instead
    funker.preloads         the upgrade from release 0.4.0 sets this in place of FUNKER_PRELOAD,
                            which would restart the replicas. The next deploy replaces it
    funker.format           the version of the label format (1)
    funker.function         `true` marks the service as a function

A service without `funker.schedule` may have `swarm.cronjob.schedule` instead, with
`swarm.cronjob.enable` set to `true`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from funker.protocol.key_permissions import DEFAULT_CALL_GRANTS, GATEWAY
from funker.spec.attachments import Value
from funker.spec.function import DEFAULT_WATCH_S, FunctionSettings, parse_watch
from funker.spec.parse.values import SpecError, is_port
from funker.spec.policies.allowed_ips import NOBODY
from funker.spec.policies.awake_hours import parse_awake_hours
from funker.spec.policies.call_policy import CallPolicy
from funker.spec.policies.http_settings import DEFAULT_HTTP, HTTP_ROWS, HttpSettings
from funker.spec.policies.scale_policy import ScalePolicy
from funker.spec.policies.triggers import Triggers
from funker.spec.route import NO_ORIGIN
from funker.spec.settings_table import SETTINGS

#: Marks a version whose image stayed on one node, because the push to the registry failed.
UNPUSHED_LABEL = "io.funker.unpushed"
#: The URL of a web app, which its replicas get as a variable. Not part of its version.
URL_LABEL = "io.funker.url"
#: The options of the last deploy, as JSON.
LAST_APPLIED_LABEL = "io.funker.said"
#: The version of the label format that this release understands.
FORMAT = "1"
#: The version of a service's label format. If missing, `FORMAT` is assumed.
FORMAT_LABEL = "funker.format"
#: Marks a service as a function.
FUNCTION_LABEL = "funker.function"
#: The function's public key. During a key rotation, the old key follows after a comma. On a config
#: that stores a key, it is the key's name.
KEY_LABEL = "funker.key"
#: The human-readable name of an image deployed by digest or ID.
IMAGE_LABEL = "funker.image"
PRELOADS_LABEL = "funker.preloads"
#: When a function was first deployed, if `funker restore` has created its service since.
CREATED_LABEL = "funker.created"
#: Set by `funker scale`, which pins the number of replicas and suspends autoscaling.
PINNED_LABEL = "funker.scale.pinned"
#: Has the replica count to restore after an unfinished change, such as a `stop-first` update.
STOPPED_LABEL = "funker.stopped-for-update"
#: The port of a web server. In a stack file, the server's image must set the same port.
PORT_LABEL = SETTINGS["port"].label
AWAKE_HOURS_LABEL = SETTINGS["awake_hours"].label
_SCALE_PREFIX = "funker.scale."
_MAY_CALL = "funker.may-call"
_WATCH = SETTINGS["watch"].label
#: Placeholder for an empty list, because engines drop labels with empty values.
_EMPTY_LIST = "-"
_NO_VALUE = (None, "", ())
_UPDATE_ORDER = SETTINGS["update_order"].label
#: By field, what applies if its label is invalid, because a typo must not lift a restriction. The
#: default of any other field is already its strictest value, or it restricts nothing.
_IF_INVALID: dict[str, dict[str, Any]] = {
    "allow_ips": {"allow_ips": NOBODY},
    "rate_limit": {"allow_ips": NOBODY},
    "allow_origins": {"allow_origins": (NO_ORIGIN,)},
    "login_proxy": {"login_proxy": GATEWAY},  # no client has this key
    "max_inflight": {"max_inflight": 1},
    "job_rate": {"job_rate": "1/d"},
    "record": {"record": False},
}
#: The field path of each setting, by label.
_FIELDS = {setting.label: setting.field for setting in SETTINGS.values() if setting.label}
_CRONJOB_PREFIX = "swarm.cronjob."


@dataclass(frozen=True, slots=True, kw_only=True)
class Policies:
    """The policies in a service's labels."""

    #: Also set while the function is pinned.
    scale: ScalePolicy | None = None
    #: Whether `funker scale` has fixed the number of replicas.
    pinned: bool = False
    calls: CallPolicy = field(default_factory=CallPolicy)
    triggers: Triggers = field(default_factory=Triggers)
    #: Seconds of the watch period after a deploy.
    watch: float = DEFAULT_WATCH_S
    #: An error message with a hint for each invalid label. See `_IF_INVALID` for its effect.
    problems: tuple[str, ...] = ()

    @property
    def active_scale(self) -> ScalePolicy | None:
        """The policy that the autoscaler applies. None if the function is pinned or has none."""
        return None if self.pinned else self.scale


def has_function_label(labels: Mapping[str, str]) -> bool:
    """Whether `funker.function` is set to any value but false, 0 and no."""
    return labels.get(FUNCTION_LABEL, "false").lower() not in ("false", "0", "no")


def is_internal_label(label: str) -> bool:
    """Whether a label is one that Funker sets under `io.funker.`, among the user's labels."""
    return label.startswith("io.funker.")


def write_policies(spec: FunctionSettings) -> dict[str, str]:
    """Return the labels for a spec's policies. Defaults are omitted, except those of `scale`."""
    return _labels(spec.given_values())


def write_all_policies(spec: FunctionSettings) -> dict[str, str]:
    """Like `write_policies`, with the defaults, so that a new default changes no stored function.

    A setting that has no value has no label.
    """
    values = {field: value for field, value in spec.all_values().items() if value not in _NO_VALUE}
    return _labels(values | spec.given_values())


def _labels(values: Mapping[str, Any]) -> dict[str, str]:
    return {
        setting.label: _text(values[setting.field], seconds=setting.unit == "duration")
        for setting in SETTINGS.values()
        if setting.label and setting.field in values
    }


def read_http(labels: Mapping[str, str], problems: list[str] | None = None) -> HttpSettings:
    """Return the settings that the gateway needs. Adds each invalid label to `problems`."""
    fields: dict[str, Any] = {"port": read_port(labels)}
    if stops_first(labels):
        fields["update_order"] = "stop-first"
    checked: dict[str, str] = {}
    for row in HTTP_ROWS.values():
        if (text := labels.get(row.label)) is None:
            continue
        if row.unit == "switch":
            fields[row.field] = text.lower() in ("true", "1", "yes")
        elif row.option in ("http_host", "http_path"):  # a stack's may have capitals or a port
            fields[row.field] = text
        else:
            checked[row.label] = row.field
    fields |= _read_each(HttpSettings, labels, checked, [] if problems is None else problems)
    return DEFAULT_HTTP.changed(**fields)


def _read_awake_hours(labels: Mapping[str, str], problems: list[str]) -> str:
    try:
        return parse_awake_hours(labels.get(AWAKE_HOURS_LABEL, ""))
    except SpecError as error:
        problems.append(f"label {AWAKE_HOURS_LABEL}: {error.problem}. {error.hint}")
        return ""


def stops_first(labels: Mapping[str, str]) -> bool:
    """Whether a function's old replicas must exit before new ones start. True after a typo."""
    return labels.get(_UPDATE_ORDER, "start-first") != "start-first"


def read_policies(labels: Mapping[str, str]) -> Policies:
    """Read the policies of any service, including those of stack files."""
    scale = {
        label: label.removeprefix(_SCALE_PREFIX)
        for label in labels
        if label.startswith(_SCALE_PREFIX) and label != PINNED_LABEL
    }
    calls = _fields("calls.", labels)
    triggers = _fields("triggers.", labels)
    if (
        "funker.schedule" not in labels
        and labels.get(f"{_CRONJOB_PREFIX}enable", "").lower() == "true"
    ):
        triggers |= (
            {f"{_CRONJOB_PREFIX}schedule": "schedule"}
            if f"{_CRONJOB_PREFIX}schedule" in labels
            else {}
        )
    problems: list[str] = []
    if (version := labels.get(FORMAT_LABEL, FORMAT)) != FORMAT:
        problems.append(
            f"label {FORMAT_LABEL}: {version} needs a later release of Funker: "
            f"this one supports {FORMAT}"
        )
    if PORT_LABEL in labels and read_port(labels) is None:
        problems.append(
            f"label {PORT_LABEL}: {labels[PORT_LABEL]!r} isn't a port. Write it as 3000"
        )
    if stops_first(labels) and labels[_UPDATE_ORDER] != "stop-first":
        problems.append(f"label {_UPDATE_ORDER}: it is neither start-first nor stop-first")
    read_http(labels, problems)
    _read_awake_hours(labels, problems)
    try:
        watch = parse_watch(labels.get(_WATCH, DEFAULT_WATCH_S))
    except SpecError as error:
        watch = DEFAULT_WATCH_S
        problems.append(f"label {_WATCH}: {error.problem}. Write it as 5m, or off")
    policy = _read(ScalePolicy, labels, scale, problems) if scale else None
    is_pinned = labels.get(PINNED_LABEL, "false").lower() not in ("false", "0")
    return Policies(
        scale=policy,
        pinned=policy is not None and is_pinned,
        calls=CallPolicy(**_read_each(CallPolicy, labels, calls, problems)),
        triggers=_read(Triggers, labels, triggers, problems) or Triggers(),
        watch=watch,
        problems=tuple(problems),
    )


def read_port(labels: Mapping[str, str]) -> int | None:
    """Return the port of a web server, or None if the label is missing or invalid."""
    text = labels.get(PORT_LABEL, "").strip()
    return int(text) if is_port(text) else None


def read_may_call(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return patterns of the functions that the service may call."""
    if _MAY_CALL not in labels:
        return DEFAULT_CALL_GRANTS
    return tuple(name for name in labels[_MAY_CALL].split(",") if name not in ("", _EMPTY_LIST))


def read_settings(labels: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields of a spec that belong to no policy, except `port`."""
    return {
        **{name: value for name, value in read_http(labels) if name != "port"},
        "may_call": read_may_call(labels),
        "release_command": labels.get(SETTINGS["release_command"].label, ""),
        "awake_hours": _read_awake_hours(labels, []),
    }


def _fields(policy: str, labels: Mapping[str, str]) -> dict[str, str]:
    """Map the labels that are present to their fields in the policy with this path prefix."""
    return {
        label: field.removeprefix(policy)
        for label, field in _FIELDS.items()
        if label in labels and field.startswith(policy)
    }


def _read_each[P: Value](
    policy_class: type[P], labels: Mapping[str, str], fields: Mapping[str, str], problems: list[str]
) -> dict[str, Any]:
    """Parse labels one by one, so that an invalid one doesn't lift the others' restrictions."""
    values: dict[str, Any] = {}
    closed: dict[str, Any] = {}
    for label, name in fields.items():
        if policy := _read(policy_class, labels, {label: name}, problems):
            values[name] = getattr(policy, name)
        else:
            closed |= _IF_INVALID.get(name, {})
    return values | closed


def _read[P: Value](
    policy_class: type[P], labels: Mapping[str, str], fields: Mapping[str, str], problems: list[str]
) -> P | None:
    """Parse a policy. If it is invalid, append a message to `problems` and return None."""
    try:
        return policy_class(**{field: labels[label].strip() for label, field in fields.items()})
    except SpecError as error:
        # The error has the name of a field or flag. Report the corresponding label instead.
        label_by_name = {
            setting.flag.strip("-"): setting.label for setting in SETTINGS.values() if setting.label
        }
        label_by_name |= {field: label for label, field in fields.items()}
        label = label_by_name.get(error.field, error.field)
        problems.append(f"label {label}: {error.problem}. {error.hint}".strip())
        return None


def _text(value: float | bool | str | tuple[str, ...] | None, *, seconds: bool) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, tuple):
        return ",".join(value) or _EMPTY_LIST
    if isinstance(value, bool):
        return "true" if value else "false"
    # Fixed-point with nanosecond precision, because 1e-05 isn't a valid duration.
    text = f"{value:.9f}".rstrip("0").rstrip(".")
    return f"{text}s" if seconds else text
