"""Describes what `funker secret create` has changed, or what it may have been meant for. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from funker.backends.models import SecretChange
from funker.spec.content import StoredContent


def describe_change(name: str, change: SecretChange) -> str:
    users = f"It is used by {', '.join(change.users)}" if change.users else "No function uses it"
    return f"{change.outcome} the secret {name}. {users}"


def old_value_warning(name: str, functions: Sequence[str]) -> str:
    return (
        f"the old value of {name} may still be in use by {', '.join(functions)}: old replicas run "
        f"until new ones have started and their own calls have ended. See `funker ls`, or stop "
        f"them: `funker scale {' '.join(f'{function}=0' for function in functions)}`"
    )


def project_secrets_called(name: str, secrets: Iterable[StoredContent]) -> list[str]:
    """Return the full names of the secrets that may be called `name` in a project's file."""
    return sorted(secret.name for secret in secrets if f"_{secret.of}".endswith(f"_{name}"))
