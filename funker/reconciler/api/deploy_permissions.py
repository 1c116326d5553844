"""Limits the settings that a deploy through `funker.fleet` may change. Pure.

A deployer uses a key for the admin API. An operator has access to the engine, and may set anything.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from funker.spec import FunctionConfig, Secret, SpecError, check_name
from funker.spec.environments import LABEL as OWN_NAMES
from funker.spec.environments import PROJECT_LABEL
from funker.spec.function import FunctionSettings
from funker.spec.labels import is_own
from funker.spec.settings_table import SETTINGS
from funker.spec.signature import LABEL as SIGNATURE

#: The config fields that deployers may set.
DEPLOYERS = {"name", "image", "checks"} | {
    each.field.partition(".")[0] for each in SETTINGS.values() if each.deployers != "keep"
}
#: Prefixes of the labels that deployers may set.
LABELS = ("com.openfaas.",)
#: Operator-only fields. They keep the values of the running function.
OPERATORS = FunctionSettings.model_fields.keys() - DEPLOYERS
#: Operator-only subfields of fields that deployers may set, such as `("calls", "record")`.
_PARTS = [
    (group, part)
    for each in SETTINGS.values()
    if each.deployers == "keep"
    for group, _, part in [each.field.partition(".")]
    if part and group in DEPLOYERS
]
_BY_HAND = "An operator can change it with `funker deploy`."


def with_operators(
    config: FunctionConfig, runs: FunctionSettings | None, secrets: Collection[str]
) -> FunctionConfig:
    """Return a deployer's config with the operator-only settings copied from `current`.

    The config may repeat these values, but not change them. `secrets` names the secrets that
    deployers have created. Raises `SpecError`.
    """
    check_name(config.name)
    if config.image is None:
        raise SpecError("source", "images can't be built here", hint="Give an `image`.")
    # A new function may call nothing until an operator allows it.
    runs = runs or FunctionSettings(name=config.name, may_call=())
    kept: dict[str, Any] = {field: getattr(runs, field) for field in OPERATORS}
    said = config.model_dump(exclude_defaults=True)
    for field in sorted(said.keys() - DEPLOYERS):
        if field not in OPERATORS or getattr(config, field) != kept[field]:
            raise SpecError(field, "only an operator can set this", hint=_BY_HAND)
    for group, part in _PARTS:
        policy = getattr(config, group)
        value = getattr(getattr(runs, group), part)
        if part in said.get(group, ()) and getattr(policy, part) != value:
            raise SpecError(f"{group}.{part}", "only an operator can set this", hint=_BY_HAND)
        kept[group] = kept.get(group, policy).model_copy(update={part: value})
    for label, text in config.labels.items():
        is_theirs = label.startswith(LABELS) or label in (OWN_NAMES, SIGNATURE)
        if not is_theirs and runs.labels.get(label) != text:
            raise SpecError(
                "labels",
                f"only an operator can set {label}: deployers' labels begin with {LABELS[0]}",
                hint=_BY_HAND,
            )
    for secret in config.secrets:
        if secret.source not in secrets and secret not in runs.secrets:
            raise SpecError(
                "secrets",
                f"the secret {secret.source} isn't available to this key",
                hint="If an operator has made the secret, deploy the function once without a key. "
                "Or store the value again with `secret_set` of funker.fleet.",
            )
    labels = {
        name: text
        for name, text in runs.labels.items()
        if name in (OWN_NAMES, PROJECT_LABEL) or not (name.startswith(LABELS) or is_own(name))
    }
    theirs = [
        each for each in runs.secrets if each.source not in secrets and each not in config.secrets
    ]
    return config.changed(
        **kept,
        labels=labels | config.labels,
        secrets=(*config.secrets, *theirs),
    )


def settings_said(
    said: Mapping[str, Any], before: Mapping[str, Any], config: FunctionConfig
) -> dict[str, Any]:
    """Return the last-applied settings to store for a deployer's deploy.

    Deployer fields come from `requested`, and operator-only fields from `previous`. An operator's
    next `funker deploy --keep` reapplies these settings, so they must not contain anything that the
    deployer may not set. `config` is the result of `with_operator_settings`.
    """
    found = {name: value for name, value in said.items() if name in DEPLOYERS}
    found |= {name: value for name, value in before.items() if name in OPERATORS}
    for group, part in _PARTS:
        options = {**(found.get(group) or {})}
        options.pop(part, None)
        if part in (earlier := before.get(group) or {}):
            options[part] = earlier[part]
        found[group] = options
    listed = [*(said.get("secrets") or ()), *(before.get("secrets") or ())]
    found["secrets"] = [
        each
        for index, each in enumerate(listed)
        if Secret.model_validate(each) in config.secrets and each not in listed[:index]
    ]
    return {name: value for name, value in found.items() if value not in ({}, [])}
