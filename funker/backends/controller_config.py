"""Parses the options, variables and saved settings of a `funker up` into one configuration."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from funker.backends.controller_settings import (
    OFF,
    SECRETS,
    BackendName,
    effective_settings,
    given_settings,
    kept_on_reset,
    split_names,
)
from funker.backup.scheduled import settings as backup_settings
from funker.backup.scheduled.settings import LOGIN, BackupSettings, Login
from funker.notifications import urls
from funker.spec.parse.values import SpecError

_TRAEFIK = "FUNKER_TRAEFIK"
#: Let's Encrypt refuses the email addresses of these domains.
_REFUSED_DOMAINS = ("@example.com", "@example.net", "@example.org")


@dataclass(frozen=True)
class SecretValue:
    content: bytes = field(repr=False)
    #: Public text that completes the secret's description. A swarm stores it as the label's value.
    detail: str = "true"


#: Validates the text of a setting, and returns the secret to store.
Encoder = Callable[[str], SecretValue]


@dataclass(frozen=True, kw_only=True)
class ControllerConfig:
    """What the user wants the controller to be."""

    #: The settings to save and to pass to the processes, by variable, without defaults and secrets.
    settings: Mapping[str, str] = field(repr=False)
    #: The settings of the previous `up`.
    previous: Mapping[str, str] = field(repr=False)
    #: The variables of the settings that this command sets, even if to their default.
    given: frozenset[str]
    #: New secrets by variable, with None for one to remove. The others stay as they are.
    secrets: Mapping[str, SecretValue | None]
    #: The URLs and the login among the new secrets, which have to be tested.
    notification_urls: Mapping[urls.UrlOption, Sequence[str]] = field(repr=False)
    backup_login: Login | None
    backups: BackupSettings | None
    move_jobs: bool
    new_jobs: bool

    # The other fields are empty on the local backend.
    #: The controller's image, or empty to pull or build the one of this release.
    image: str = ""
    #: The subnet that an option demands. A saved one only applies to a new network.
    required_subnet: str = ""
    #: The proxy networks that this command names, and the saved ones that stay.
    new_proxy_networks: tuple[str, ...] = ()
    kept_proxy_networks: tuple[str, ...] = ()
    #: FUNKER_STORE, or None if that is unset.
    store_url: str | None = field(default=None, repr=False)

    @property
    def mtu(self) -> int:
        """The MTU of new networks, or 0 for that of the swarm's other overlay networks."""
        return int(self.settings.get("FUNKER_MTU", 0))

    @property
    def required_mtu(self) -> int:
        """The MTU that an option demands of existing networks, too, or else 0."""
        return self.mtu if "FUNKER_MTU" in self.given else 0

    def require_usable_email(self) -> None:
        """Raise `SpecError` if Let's Encrypt would refuse the address, and issue no certificate."""
        email = self.settings.get("FUNKER_EMAIL", "")
        has_https = self.settings.get("FUNKER_HTTPS") == "1"
        is_example = email.lower().endswith(_REFUSED_DOMAINS)
        if has_https and is_example and not self.settings.get("FUNKER_ACME"):
            raise SpecError(
                "--email",
                f"Let's Encrypt refuses {email}, so no function would get a certificate",
                hint="Pass your own address with `--email`.",
            )


def parse_config(
    backend: BackendName,
    *,
    saved: Mapping[str, str],
    environ: Mapping[str, str],
    overrides: Mapping[str, str],
    reset: bool = False,
    encoders: Mapping[str, Encoder] | None = None,
) -> ControllerConfig:
    """Return the configuration. Raises `SpecError`, `InvalidUrl` or `BadDestination`.

    The arguments are as for `effective_settings`. `encoders` adds the backend's own, by variable.
    """
    kept = kept_on_reset(saved) if reset else saved
    settings = effective_settings(backend, saved=kept, environ=environ, overrides=overrides)
    given = given_settings(backend, environ=environ, overrides=overrides)
    backups = backup_settings.parse(settings)
    secrets = _parse_secrets(settings, backups, {**_ENCODERS, **(encoders or {})}, reset=reset)
    proxies = given.get("FUNKER_PROXY_NETWORK", "").split()
    kept_proxies = [] if OFF in proxies else kept.get("FUNKER_PROXY_NETWORK", "").split()
    settings.pop(_TRAEFIK, None)
    if traefiks := _accumulated(kept.get(_TRAEFIK, ""), given.get(_TRAEFIK, "")):
        settings[_TRAEFIK] = ",".join(traefiks)
    is_swarm = backend == "swarm"
    return ControllerConfig(
        settings={
            name: value
            for name, value in settings.items()
            if name not in SECRETS and name not in _FOR_ONE_RUN
        },
        previous=saved,
        given=frozenset(given),
        secrets=secrets,
        notification_urls={
            option: urls.parse(option, settings[option.variable])
            for option in urls.OPTIONS
            if secrets.get(option.variable)
        },
        backup_login=Login.parse(settings[LOGIN]) if secrets.get(LOGIN) else None,
        backups=backups,
        move_jobs="FUNKER_MOVE_JOBS" in settings,
        image=settings.get("FUNKER_IMAGE", ""),
        required_subnet=overrides.get("FUNKER_SUBNET", "") if is_swarm else "",
        new_proxy_networks=tuple(name for name in proxies if name != OFF),
        kept_proxy_networks=tuple(kept_proxies),
        new_jobs="FUNKER_NEW_JOBS" in settings,
        store_url=environ.get("FUNKER_STORE") if is_swarm else None,
    )


def _accumulated(saved: str, given: str) -> list[str]:
    """Return the names in both lists, sorted. `off` discards the saved ones."""
    names = {*split_names(given)}
    return sorted(names - {OFF} if OFF in names else {*names, *split_names(saved)})


def _parse_secrets(
    settings: Mapping[str, str],
    backups: BackupSettings | None,
    encoders: Mapping[str, Encoder],
    *,
    reset: bool,
) -> dict[str, SecretValue | None]:
    secrets: dict[str, SecretValue | None] = {}
    for name in SECRETS:
        text = settings.get(name, "")
        if name == LOGIN:  # it has no option of its own
            is_removed = not backup_settings.needs_login(backups)
        else:
            is_removed = {*text.split()} == {OFF} if text else reset
        if is_removed:
            secrets[name] = None
        elif text:
            secrets[name] = encoders.get(name, _encode_text)(text)
    return secrets


def _encode_text(text: str) -> SecretValue:
    return SecretValue(text.encode())


def _encode_urls(option: urls.UrlOption, text: str) -> SecretValue:
    return SecretValue(urls.encode(urls.parse(option, text)))


#: The secrets that aren't stored as they are given.
_ENCODERS: dict[str, Encoder] = {
    **{option.variable: partial(_encode_urls, option) for option in urls.OPTIONS},
    LOGIN: lambda text: SecretValue(Login.parse(text).encode()),
}
#: The settings that aren't saved with the others. All but the image apply to one `up` only.
_FOR_ONE_RUN = ("FUNKER_IMAGE", "FUNKER_NEW_JOBS", "FUNKER_MOVE_JOBS")
