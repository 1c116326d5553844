"""Finds the secret values that differ between two versions, and copies them. Pure.

A value from `funker secret create` belongs to no version, so it never differs.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from funker.project import last_applied, origins
from funker.spec import FunctionSpec, Secret
from funker.spec.export import differences, export_settings
from funker.spec.parse.masking import Hidden, hidden_values
from funker.spec.versions import Version
from funker.util.redaction import is_credential_name, passwords_in

#: The other settings that may hand a password to a running function.
_TEXT_FIELDS = ("command", "labels", "mounts")


def rollback_warnings(
    name: str, target: Version, replaced: Version, command: str = "funker rollback"
) -> Iterator[str]:
    """Name the values that a rollback takes back, and how to get the current ones."""
    if target.spec is None or replaced.spec is None:
        yield f"can't tell whether secrets of {name} go back: that needs a later funker"
        return
    if secrets := differing(target.spec, replaced.spec):
        yield (
            f"{name} goes back to the old value of {', '.join(secrets)}. To run version "
            f"{target.number} with the current value: "
            f"`{command} {name} {target.number} --secrets-from {replaced.number}`"
        )
    if paths := differing_settings(target.spec, replaced.spec):
        yield (
            f"{name} goes back to the old value of its hidden setting {', '.join(paths)}. For "
            "the current value, check out the earlier code, and deploy it"
        )


def differing(spec: FunctionSpec, other: FunctionSpec) -> list[str]:
    """Describe the secrets and hidden variables of `spec` that have another value in `other`."""
    return [
        f"the {'variable' if name in spec.env else 'secret'} {name}"
        for name, _ in _replacements(spec, other)
    ]


def differing_settings(spec: FunctionSpec, other: FunctionSpec) -> list[str]:
    """Return the paths of the hidden settings that differ, and that `copied` leaves alone."""
    changes = differences(origins.last_settings(spec), origins.last_settings(other))
    return [
        path
        for path, *values in changes
        if path.partition(".")[0] in _TEXT_FIELDS and all(values) and any(hidden_values(values))
    ]


def copied(spec: FunctionSpec, other: FunctionSpec) -> FunctionSpec:
    """Return `spec` with the values that `other` has for its secrets and hidden variables."""
    values = _values(spec)
    for name, value in _replacements(spec, other):
        values[name] = value
    result = spec.changed(
        env={name: str(value) for name, value in values.items() if isinstance(value, str)},
        secrets=[value for value in values.values() if isinstance(value, Secret)],
    )
    if [*map(_stem, result.secrets)] == [*map(_stem, spec.secrets)]:
        return result
    # Otherwise `deploy --keep` would attach the replaced secrets again.
    kept = {"secrets": export_settings(result).get("secrets"), "env": dict.fromkeys(result.env)}
    return result.changed(labels=last_applied.updated(result.labels, kept))


def _values(spec: FunctionSpec) -> dict[str, Secret | str]:
    """Return the variables and secrets, by the name or path at which the function reads them."""
    values: dict[str, Secret | str] = dict(origins.marked({"env": dict(spec.env)}, spec)["env"])
    for secret in spec.secrets:
        is_complete = secret.is_variable or secret.target.startswith("/")
        values[secret.target if is_complete else f"/run/secrets/{secret.target}"] = secret
    return values


def _replacements(spec: FunctionSpec, other: FunctionSpec) -> Iterator[tuple[str, Secret | str]]:
    others = _values(other)
    by_stem = {_stem(secret): secret for secret in other.secrets}
    for name, old in _values(spec).items():
        new = others.get(name)
        if isinstance(old, Secret):
            new = by_stem.get(_stem(old)) if new is None else new  # its target may have changed
            if isinstance(new, Secret):
                new = old.model_copy(update={"source": new.source})
        if new is not None and new != old and (_is_secret(name, old) or _is_secret(name, new)):
            yield name, new


def _is_secret(name: str, value: Secret | str) -> bool:
    if isinstance(value, Secret | Hidden):
        return True
    return bool(is_credential_name(name) or any(passwords_in(value)))


def _stem(secret: Secret) -> str:
    """Return a secret's name without the revision number that a project's secret has."""
    return re.sub(r"\.\d+$", "", secret.source)
