"""The plan of a `funker up` on the local backend. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from funker.backends.controller_config import ControllerConfig
from funker.backends.controller_plan import OptionsPlan, StoredSecret, plan_options
from funker.backends.controller_settings import SECRETS, SecretFile
from funker.backends.local.agent_api import Status
from funker.backends.local.install.lifecycle import needs_restart
from funker.backends.local.install.saved_settings import UpOptions


@dataclass(frozen=True, kw_only=True)
class Plan:
    options: OptionsPlan
    saved: UpOptions
    #: Names the files of the secrets, so that their content reaches no process's environment.
    new: UpOptions

    def restarts(self, status: Status, *, has_new_store: bool) -> bool:
        """Whether the running agent is replaced, with all processes of the controller."""
        return has_new_store or needs_restart(status, self.saved, self.new)

    def describe(self, status: Status | None, *, has_new_store: bool) -> Iterator[str]:
        """Yield the steps. `status` is the running agent's."""
        yield from self.options.describe(self.new.variables)
        if status is None:
            yield "start the local controller"
        elif self.restarts(status, has_new_store=has_new_store):
            yield "restart the local controller"
        address = (status.get("http") or {}).get("address", "") if status else ""
        if self.new.address != address:
            yield f"serve HTTP at {self.new.address}" if self.new.address else "stop serving HTTP"


def plan_up(
    config: ControllerConfig, saved: UpOptions, root: Path, backup_key: Callable[[], str]
) -> Plan:
    """Plan for the state directory `root`. Raises `SpecError` or `BackupError`."""

    def setting_for(file: SecretFile, content: bytes) -> str:
        path = Path(file.local_path.format(hashlib.sha256(content).hexdigest()[:12]))
        # Funker resolves a relative path, so that the state directory can be moved. Caddy doesn't.
        return str(root / path.parent if file.is_in_directory else path)

    stored = {
        name: [StoredSecret(saved.settings[file.variable])]
        for name, file in SECRETS.items()
        if file.variable in saved.settings
    }
    options = plan_options(config, stored, setting_for, backup_key)
    variables = dict(config.settings)
    for secret in options.secrets.values():
        variables.pop(secret.file.variable, None)
        if secret.after:
            variables[secret.file.variable] = secret.after.name
    return Plan(options=options, saved=saved, new=saved.with_variables(variables))
