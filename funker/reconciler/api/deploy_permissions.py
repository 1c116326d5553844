"""The settings that a key for `funker.fleet` may change. The rest needs an operator. Pure."""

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

DEPLOYERS = {"name", "image", "checks"} | {
    each.field.partition(".")[0] for each in SETTINGS.values() if each.deployers != "keep"
}
#: Prefixes of deployers' labels.
LABELS = ("com.openfaas.",)
#: Fields that keep the running function's values.
OPERATORS = FunctionSettings.model_fields.keys() - DEPLOYERS
#: The same within fields that deployers may set: `record` in `calls`.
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
    """Return a deployer's config, with the running function's values for all operators' settings.

    The config may repeat these values, but not change them. `secrets` names the deployers' own.
    Raises `SpecError`.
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
                f"there is no {secret.source} for you",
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
    """Return the options of a deployer's deploy, with the operators' of the deploy `before`.

    An operator's next `funker deploy --keep` repeats these options, so they must not contain more
    than the deployer may set. `config` is the result of `with_operators`.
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
