"""Gives all versions of a function the project's secrets that are live. Pure.

Up to release 0.4.0, each value of a project's secret is a revision of its own, such as `token.2`,
and a version names the one that it was deployed with. The live revision now is the secret, so no
replica has to restart. The others are pruned once nothing names them.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from funker.spec.content import StoredContent


class LiveFunction(NamedTuple):
    #: The project and environment. Empty if the project has no name.
    project: str
    #: The names of the secrets that the function has now.
    secrets: Collection[str]


def replacements(
    function: LiveFunction,
    versions: Sequence[Any],
    functions: Iterable[LiveFunction],
    revisions: Collection[StoredContent],
) -> dict[str, str]:
    """Return the name of the live revision for each revision that a function's versions may name.

    For a secret that the function no longer has, it is the revision in the project's other
    functions, or else in its newest version. `versions` are JSON, newest first.
    """
    in_project = {
        name
        for other in functions
        if function.project and other.project == function.project
        for name in other.secrets
    }
    live: dict[str, str] = {}
    for names in (function.secrets, in_project, *map(secret_names, versions)):
        for revision in sorted(revisions, key=lambda revision: revision.number, reverse=True):
            if revision.name in names:
                live.setdefault(revision.of, revision.name)
    return {revision.name: live.get(revision.of, revision.name) for revision in revisions}


def secret_names(holder: Any) -> set[str]:
    """Return the secrets in the field `spec` of a version or of a local function's file."""
    with contextlib.suppress(KeyError, TypeError):  # it has none, or was edited by hand
        return {secret["source"] for secret in holder["spec"]["secrets"]}
    return set()


def with_replacements(version: Any, names: Mapping[str, str]) -> Any:
    """Return a version's JSON with other names for its secrets."""
    if not secret_names(version):
        return version
    secrets = []
    for secret in version["spec"]["secrets"]:
        source = secret["source"]
        secrets.append({"target": source, **secret, "source": names.get(source, source)})
    return {**version, "spec": {**version["spec"], "secrets": secrets}}
