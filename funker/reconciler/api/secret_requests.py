"""The requests of `funker.fleet` that manage secrets."""

from __future__ import annotations

import base64

from pydantic import Field

from funker.reconciler.api.context import FleetContext, FleetRequest
from funker.spec import SpecError
from funker.spec.reserved_names import check_secret_name


class Secrets(FleetRequest):
    """List the secrets created by operators and deployers."""

    do = "secrets"
    requires_remote_deploy = True

    def handle(self, fleet: FleetContext) -> object:
        return fleet.backend.secrets()


class SecretSet(FleetRequest):
    """Store a secret. `value` is base64-encoded. Returns the `outcome` and the `users`."""

    do = "secret_set"
    requires_remote_deploy = True
    name: str = Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")
    value: str = Field(repr=False)
    replace: bool = False

    def handle(self, fleet: FleetContext) -> object:
        check_secret_name(self.name)
        try:
            value = base64.b64decode(self.value, validate=True)
        except ValueError:
            raise SpecError("value", "it isn't base64") from None
        change = fleet.backend.set_secret(
            self.name, value, replace=self.replace, deployer_owned=True
        )
        return {"outcome": change.outcome, "users": [*change.users]}


class SecretRm(FleetRequest):
    """Remove a secret."""

    do = "secret_rm"
    requires_remote_deploy = True
    name: str

    def handle(self, fleet: FleetContext) -> object:
        fleet.backend.remove_secret(self.name)
        return {}
