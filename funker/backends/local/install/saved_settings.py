"""Saves the options of `funker up` for the next `up`, in the state directory's `options.json`.

Options are flags, and environment variables for the controller's processes. An option that isn't
passed to `up` keeps its saved value. An empty variable restores the default.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field

from funker import __version__
from funker.backends.controller_settings import (
    CONTROLLER_SETTINGS,
    effective_settings,
)
from funker.backends.local.state import StateDirectory
from funker.spec.parse.values import parse_address

#: The gateway's default address, the same as in OpenFaaS.
DEFAULT_HTTP = "127.0.0.1:8080"
#: The value of `--http` that disables the gateway.
OFF = "off"

#: Boolean settings that have their own field in the file, with their variables.
_FIELDS = {"https": "FUNKER_HTTPS", "remote_deploy": "FUNKER_REMOTE_DEPLOY"}


@dataclass(frozen=True, kw_only=True)
class UpOptions:
    #: The gateway's address HOST:PORT, `off`, or empty for the default.
    http: str = ""
    #: The other settings by variable, without empty ones.
    settings: Mapping[str, str] = field(default_factory=dict)

    @property
    def address(self) -> str:
        """The gateway's address HOST:PORT, or empty without a gateway."""
        return "" if self.http == OFF else self.http or DEFAULT_HTTP

    @property
    def https(self) -> bool:
        """Whether Caddy runs in front of the gateway."""
        return "FUNKER_HTTPS" in self.settings

    def environment(self, environ: Mapping[str, str]) -> dict[str, str]:
        """Return the agent's environment, based on the command's `environ`."""
        setting_names = {name for name, row in CONTROLLER_SETTINGS.items() if row.only != "swarm"}
        inherited = {name: value for name, value in environ.items() if name not in setting_names}
        # FUNKER_HTTP_ADDRESS is for functions that start before the gateway does.
        return {**inherited, **self.settings, "FUNKER_HTTP_ADDRESS": self.address}

    @property
    def variables(self) -> dict[str, str]:
        """All settings, including the gateway's address."""
        return {**self.settings, "FUNKER_HTTP": self.http}

    @classmethod
    def temporary(cls, http: str, environ: Mapping[str, str]) -> UpOptions:
        """Return the options of a controller that lasts for one command. Raises `SpecError`."""
        overrides = {"FUNKER_HTTP": http}
        settings = effective_settings("local", saved={}, environ=environ, overrides=overrides)
        return cls().with_variables(settings)

    def with_variables(self, variables: Mapping[str, str]) -> UpOptions:
        """Replace all `variables`. Raises `SpecError` for an invalid address."""
        settings = dict(variables)
        http = _normalize_address(settings.pop("FUNKER_HTTP", ""))
        return UpOptions(http=http, settings=settings)


def _normalize_address(http: str) -> str:
    if http in ("", OFF):
        return http
    host, port = parse_address(http, field="http")
    return f"[{host}]:{port}" if ":" in host else f"{host or '127.0.0.1'}:{port}"


def read(state: StateDirectory) -> UpOptions:
    """Return the stored options. Raises `StateUnusable`."""
    try:
        with state.translate_errors():
            fields = json.loads(state.options.read_bytes()) if state.options.exists() else None
    except ValueError:
        fields = None  # edited by hand
    if not isinstance(fields, dict):
        return UpOptions()
    variables = fields.get("variables")
    settings = dict(variables) if isinstance(variables, dict) else {}
    settings |= {name: "1" for key, name in _FIELDS.items() if fields.get(key) is True}
    return UpOptions(
        http=str(fields.get("http") or ""),
        settings=settings,
    )


def write(state: StateDirectory, options: UpOptions) -> None:
    fields = {
        # The `up` of an earlier release reads no other number, and must not take over.
        "format": state.stored_format(),
        "funker": __version__,
        "http": options.http,
        **{key: name in options.settings for key, name in _FIELDS.items()},
        "variables": {
            name: value for name, value in options.settings.items() if name not in _FIELDS.values()
        },
    }
    state.write(state.options, json.dumps(fields, indent=2) + "\n")
