"""Replaces the secrets whose value has changed in a project's files.

A project's secret is an ordinary secret, with the digest of the value that the last deploy has read
from its file. A deploy replaces it in three steps:

1. The new value is stored as a staged secret, and the deploy's functions start with that. So their
   release commands and checks run with the new code and the new value together.
2. If all of them have succeeded, the secret itself gets the new value, as with `--replace`.
3. In any case, the functions switch back to the secret itself. After a failure, that is how they
   get the old value again.

No version names a staged secret. If a deploy is killed, the digest is still the old one, so the
next deploy repeats these steps.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from funker.backends.interfaces.combined import DeployBackend
from funker.backends.labelled_store import item_name
from funker.deploy.deployed_environment import contents_of
from funker.names.canaries import function_of_canary
from funker.progress_log import report_note
from funker.spec import FunctionSpec
from funker.spec.canary import main_function
from funker.spec.content import (
    MAX_SECRET_BASE_CHARS,
    Kind,
    StoredContent,
    digest,
    is_digest_of,
    staged_base_name,
    unstaged_name,
    without_staged_secrets,
)


class ProjectSecrets:
    """The secrets of one deploy. `deployed` are the functions as they were before it."""

    def __init__(
        self,
        backend: DeployBackend,
        deployed: Mapping[str, FunctionSpec],
        functions: Collection[str],
    ) -> None:
        self._backend = backend
        self._deployed = deployed
        #: The project's functions. Without any, no secret is replaced.
        self._functions = functions
        #: The new values, by the names of their secrets.
        self.changed: dict[str, bytes] = {}
        self._staged_names: set[str] = set()

    def store(
        self, kind: Kind, base_name: str, content: bytes, *, create: bool = True
    ) -> tuple[str, bool]:
        """Like `ContentStore.store_content`, but a changed secret of the project is staged."""
        if kind == "secret" and len(base_name) > MAX_SECRET_BASE_CHARS:
            base_name = item_name(base_name, "", max_chars=MAX_SECRET_BASE_CHARS)
        secret = self._own_secret(base_name) if kind == "secret" and self._functions else None
        if secret is None:
            return self._backend.store_content(kind, base_name, content, create=create)
        if is_digest_of(secret.digest, content):
            return secret.name, False
        self.changed[secret.name] = content
        name, is_new = self._backend.store_content(
            kind, staged_base_name(secret.name), content, create=create
        )
        self._staged_names.add(name)
        return name, is_new

    def commit(self) -> None:
        """Give the secrets their new values. Raises like `SecretStore.set_secret`."""
        for name, value in sorted(self.changed.items()):
            self._backend.set_secret(name, value, replace=True, digest=digest(value))
            report_note(f"replaced the secret {name}")

    def staged_functions(self) -> list[str]:
        """Return the functions that have one of this deploy's staged secrets."""
        deployed = self._backend.deployed() if self._staged_names else {}
        return [name for name, spec in deployed.items() if self._is_staged(spec)]

    def unstage(self, name: str) -> None:
        """Switch a function back to the secrets themselves. Raises like `FunctionWriter.deploy`."""
        with self._backend.operations.lock("deploy", function_of_canary(name) or name):
            spec = self._backend.deployed_spec(name)
            if spec and self._is_staged(spec):
                self._backend.deploy(without_staged_secrets(spec))

    def prune(self) -> None:
        """Remove the staged secrets, and all other contents that nothing uses."""
        self._backend.prune_contents(self._staged_names)

    def _is_staged(self, spec: FunctionSpec) -> bool:
        return any(secret.source in self._staged_names for secret in spec.secrets)

    def _own_secret(self, base_name: str) -> StoredContent | None:
        """Return the secret that the project's functions use, or else have used.

        Projects without a name have the same base names, so a secret that another function uses,
        too, is never replaced.
        """
        own = {
            name: spec
            for name, spec in self._deployed.items()
            if main_function(name, spec.labels) in self._functions
        }
        foreign = _secret_names([spec for name, spec in self._deployed.items() if name not in own])
        secrets = [
            secret
            for secret in self._backend.stored_contents("secret")
            if secret.of == base_name and secret.name not in foreign
        ]
        names = _secret_names(own.values())
        if secrets and names.isdisjoint(secret.name for secret in secrets):
            names = contents_of(self._backend, own)
        used = (secret for secret in secrets if secret.name in names)
        return max(used, key=lambda secret: secret.number, default=None)


def _secret_names(specs: Collection[FunctionSpec]) -> set[str]:
    return {unstaged_name(secret.source) for spec in specs for secret in spec.secrets}
