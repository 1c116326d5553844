"""Describes which functions get a value from `funker secret create`, and which don't. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence

from funker.backends.models import SecretChange
from funker.spec import FunctionSpec, Secret
from funker.spec.environments import PROJECT_LABEL

#: Matches the stored name of a project's secret, and captures it without the revision's number.
_REVISION = re.compile(r"(.+)\.\d+")


def describe_change(name: str, change: SecretChange) -> str:
    users = f"It is used by {', '.join(change.users)}" if change.users else "No function uses it"
    return f"{change.outcome} the secret {name}. {users}"


def old_value_warning(name: str, functions: Sequence[str]) -> str:
    return (
        f"the old value of {name} may still be in use by {', '.join(functions)}: old replicas run "
        f"until new ones have started and their own calls have ended. See `funker ls`, or stop "
        f"them: `funker scale {' '.join(f'{function}=0' for function in functions)}`"
    )


def project_secret_users(
    name: str, functions: Iterable[FunctionSpec], created: Collection[str]
) -> list[str]:
    """Return the functions whose secret `name` has its value from their project.

    `created` names the secrets of `funker secret create`.
    """
    return sorted(
        function.name
        for function in functions
        if any(
            secret.source not in created and name in _names_in_project(secret, function)
            for secret in function.secrets
        )
    )


def _names_in_project(secret: Secret, function: FunctionSpec) -> set[str]:
    """Return the names by which users know a project's secret. Empty for any other secret."""
    revision = _REVISION.fullmatch(secret.source)
    if revision is None:
        return set()
    # The base name is `PROJECT[-ENVIRONMENT]_NAME`, or `NAME` in a project without a name.
    base_name = revision[1]
    names = {secret.source, base_name, secret.target.rpartition("/")[2]}
    if owner := function.labels.get(PROJECT_LABEL):
        names.add(base_name.removeprefix(owner.partition("/")[0]).partition("_")[2])
    return names
