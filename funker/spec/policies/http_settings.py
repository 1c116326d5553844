"""The settings of a function that the gateway applies, and their JSON form. Pure.

They are one value from the labels (`funker.spec.labels.read_http`), through the router's status, to
the gateway. A field's label is in its row of the settings table, and its JSON key follows from that
label.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Self

from pydantic import BeforeValidator, Field

from funker.spec.attachments import Value
from funker.spec.parse.rates import parse_rate
from funker.spec.parse.values import SpecError, check_name
from funker.spec.policies.allowed_ips import parse_allowed_ips
from funker.spec.policies.no_wake import parse_no_wake_agents, parse_no_wake_paths
from funker.spec.route import (
    Address,
    host_name,
    parse_hosts,
    parse_origins,
    parse_public_paths,
    split_list,
)
from funker.spec.settings_table import SETTINGS, UpdateOrder
from funker.telemetry.admission import POLICIES

_LABEL_PREFIX = "funker.http."
#: The rows of all fields but `port` and `update_order`, by JSON key.
HTTP_ROWS = {
    row.label.removeprefix(_LABEL_PREFIX).replace("-", "_"): row
    for row in SETTINGS.values()
    if row.label.startswith(_LABEL_PREFIX)
}
POLICY_ROWS = {key: row for key, row in HTTP_ROWS.items() if row.policy}
_FIELD_OF_KEY = {key: row.field for key, row in HTTP_ROWS.items()} | {"port": "port"}


def _check_rate(value: object) -> str:
    if value != "":
        parse_rate(str(value), field="rate-limit")
    return str(value)


def _check_key_name(value: object) -> str:
    try:
        return "" if value == "" else check_name(value if isinstance(value, str) else "")
    except SpecError:
        hint = "Give the name that `funker keys ls` shows, and not the token."
        raise SpecError("login-proxy", "it isn't the name of a key", hint=hint) from None


class HttpSettings(Value):
    """The part of `FunctionSettings` that the gateway needs. Raises `SpecError`."""

    #: The port on which a web server receives calls as HTTP requests. None if not a web server.
    port: int | None = Field(default=None, ge=1, le=65535)
    #: With `stop-first`, replicas of two versions never run at the same time.
    update_order: UpdateOrder = "start-first"
    #: Whether anyone may call the function over HTTP without a token.
    public: bool = False
    #: Path prefixes that anyone may request, as the function sees them.
    public_paths: Annotated[tuple[str, ...], BeforeValidator(parse_public_paths)] = ()
    #: The networks from which the function accepts HTTP clients. Empty for all.
    allow_ips: Annotated[tuple[str, ...], BeforeValidator(parse_allowed_ips)] = ()
    #: The requests that each client may make, such as `100/m`. Empty for no limit.
    rate_limit: Annotated[str, BeforeValidator(_check_rate)] = ""
    #: Custom domains, separated by commas. The first is the main one.
    http_host: Annotated[str, BeforeValidator(parse_hosts)] = ""
    #: Whether the gateway redirects the other domains to the main one.
    http_redirect: bool = False
    #: Path prefix that restricts the route of `http_host`.
    http_path: str = ""
    #: Whether the function sees the whole path, including `http_path` or /function/NAME.
    keep_prefix: bool = False
    #: Whether a cookie ties each client to one replica (session affinity).
    sticky: bool = False
    #: The key with whose token the function gets `X-Forwarded-User` and similar headers.
    login_proxy: Annotated[str, BeforeValidator(_check_key_name)] = ""
    #: Origins that may send CORS requests to the function.
    allow_origins: Annotated[tuple[str, ...], BeforeValidator(parse_origins)] = ()
    #: Path prefixes, as a web app sees them, whose requests neither wake it nor keep it awake.
    no_wake_paths: Annotated[tuple[str, ...], BeforeValidator(parse_no_wake_paths)] = ()
    #: Parts of the `User-Agent` of such requests.
    no_wake_agents: Annotated[tuple[str, ...], BeforeValidator(parse_no_wake_agents)] = ()

    @property
    def address(self) -> Address | None:
        """The main host name and the path at which the gateway serves the function."""
        return next(iter(self.addresses), None)

    @property
    def addresses(self) -> list[Address]:
        """All addresses at which the gateway serves the function, starting with the main one."""
        hosts = dict.fromkeys(map(host_name, split_list(self.http_host))) if self.http_host else ()
        return [Address(host, self.http_path.rstrip("/")) for host in hosts if host]

    @property
    def restricts_clients(self) -> bool:
        """Whether the gateway decides who may connect, or who may name the user."""
        return not self.public or bool(self.allow_ips or self.login_proxy)

    @property
    def stops_first(self) -> bool:
        return self.update_order == "stop-first"

    @property
    def policies(self) -> list[str]:
        """The JSON keys of the admission policies that are set."""
        return [key for key, row in POLICY_ROWS.items() if getattr(self, row.field)]

    def changed(self, **fields: Any) -> Self:
        """Return a copy with the given fields replaced."""
        return self.model_copy(update=fields)

    def to_json(self) -> dict[str, Any]:
        """Return the settings that are set, for `FunctionStatus.http`."""
        values = {key: getattr(self, field) for key, field in _FIELD_OF_KEY.items()}
        host, *aliases = split_list(self.http_host) or [""]
        values |= {"host": host, "aliases": aliases, "stop_first": self.stops_first}
        values[POLICIES] = self.policies
        return {
            key: [*value] if isinstance(value, tuple) else value
            for key, value in values.items()
            if value
        }

    @staticmethod
    def from_json(http: Mapping[str, Any] | None) -> HttpSettings:
        """Read the result of `to_json` of any release. The values aren't validated again."""
        if not http:
            return DEFAULT_HTTP
        fields = {
            _FIELD_OF_KEY[key]: tuple(value) if isinstance(value, list) else value
            for key, value in http.items()
            if value and key in _FIELD_OF_KEY
        }
        if aliases := http.get("aliases"):
            fields["http_host"] = ",".join([http["host"], *aliases])
        if http.get("stop_first"):
            fields["update_order"] = "stop-first"
        return DEFAULT_HTTP.changed(**fields)


DEFAULT_HTTP = HttpSettings.model_construct()
