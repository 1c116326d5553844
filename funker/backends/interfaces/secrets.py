"""The backend interface for `funker secret`."""

from __future__ import annotations

from typing import Protocol

from funker.backends.models import (
    SecretChange,
)


class SecretStore(Protocol):
    """Stores secrets for functions."""

    def secrets(self, *, deployer_owned: bool = False) -> list[str]:
        """Return the sorted names of the secrets, also of projects: all, or only deployer-owned."""

    def set_secret(
        self,
        name: str,
        value: bytes,
        *,
        replace: bool = False,
        force: bool = False,
        deployer_owned: bool = False,
        url_check: bool = True,
        digest: str = "",
    ) -> SecretChange:
        """Store a secret for functions. Raises `NameTaken` unless `replace` allows a new value.

        A new value reaches functions through a rolling restart, after each has passed a preflight
        with it. On failure the old value is kept, and this raises the same errors as `deploy`.
        `force` skips the preflights, keeps the new value even if replicas fail with it, and waits
        a limited time for the old replicas to exit. With `url_check`, an app whose deploys have
        the URL check must pass it, or gets a warning with `force`.

        `deployer_owned` means that the value was set with a key for `funker.fleet`, so such keys
        may attach the secret to any function. A `digest` replaces that of a project's secret.
        """

    def remove_secret(self, name: str) -> None:
        """Remove a secret that no function uses. Raises `MissingResource`."""
