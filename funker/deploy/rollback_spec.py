"""Decides what a rollback restores of a version. Pure.

It restores the code and the settings, with two exceptions. Access is never wider than it is now,
and a credential keeps its current value, because the earlier one may have leaked or been revoked.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from funker.spec import FunctionSpec, Secret
from funker.spec.access import Access, Exposure, options_of
from funker.spec.content import without_staged_secrets
from funker.spec.versions import Version
from funker.util.redaction import is_credential_name, passwords_in


def restorable(target: Version, history: Sequence[Version], limit: Access) -> Version:
    """Return the version as a rollback deploys it. `limit` is the access that applies now."""
    if target.spec is None:
        return target
    spec = _with_current_credentials(without_staged_secrets(target.spec), history)
    return replace(target, spec=with_access_limit(spec, limit))


def describe_kept(target: Version, restored: Version) -> list[str]:
    """Say what `restorable` has left as it is."""
    if target.spec is None or restored.spec is None:
        return []
    notes = describe_withheld(Access.of(target.spec).beyond(Access.of(restored.spec)))
    values = _values(restored.spec)
    if names := [name for name, old in _values(target.spec).items() if values[name] != old]:
        notes.append(f"the current value of {', '.join(names)} stays")
    return notes


def describe_withheld(withheld: list[Exposure]) -> list[str]:
    return [f"the narrower access stays, without {options_of(withheld)}"] if withheld else []


def with_access_limit(spec: FunctionSpec, limit: Access) -> FunctionSpec:
    """Return the spec without what `limit` forbids."""
    return Access.of(spec).limited_to(limit).applied_to(spec)


def _with_current_credentials(spec: FunctionSpec, history: Sequence[Version]) -> FunctionSpec:
    """Take each credential from the newest version that has one of that name or path."""
    newest: dict[str, Secret | str] = {}
    for version in reversed(history):
        if version.spec:
            newest |= _values(without_staged_secrets(version.spec))
    values = _values(spec)
    for name, old in values.items():
        new = newest.get(name, old)
        if isinstance(old, Secret) and isinstance(new, Secret):
            new = old.model_copy(update={"source": new.source})
        if _is_credential(name, old) or _is_credential(name, new):
            values[name] = new
    if values == _values(spec):
        return spec
    return spec.changed(
        env={name: value for name, value in values.items() if isinstance(value, str)},
        secrets=[value for value in values.values() if isinstance(value, Secret)],
    )


def _values(spec: FunctionSpec) -> dict[str, Secret | str]:
    """Return the variables and secrets, by the name or path at which the function reads them."""
    values: dict[str, Secret | str] = dict(spec.env)
    for secret in spec.secrets:
        is_complete = secret.is_variable or secret.target.startswith("/")
        values[secret.target if is_complete else f"/run/secrets/{secret.target}"] = secret
    return values


def _is_credential(name: str, value: Secret | str) -> bool:
    return isinstance(value, Secret) or is_credential_name(name) or any(passwords_in(value))
