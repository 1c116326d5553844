"""Limits the settings that a deploy through `funker.fleet` may change. Pure.

A deployer uses a key for the admin API. An operator has access to the engine, and may set anything.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from funker.protocol.key_permissions import covers
from funker.spec import FunctionConfig, Secret, SpecError, check_name
from funker.spec.environments import LABEL as OWN_NAMES
from funker.spec.environments import PROJECT_LABEL
from funker.spec.function import FunctionSettings
from funker.spec.labels import is_internal_label
from funker.spec.settings_table import SETTINGS
from funker.spec.signature import LABEL as SIGNATURE

#: The config fields that deployers may set.
DEPLOYER_FIELDS = {"name", "image", "checks"} | {
    setting.field.partition(".")[0] for setting in SETTINGS.values() if setting.deployers != "keep"
}
#: Prefixes of the labels that deployers may set.
DEPLOYER_LABEL_PREFIXES = ("com.openfaas.",)
#: Operator-only fields. They keep the values of the running function.
OPERATOR_FIELDS = FunctionSettings.model_fields.keys() - DEPLOYER_FIELDS
#: Operator-only subfields of fields that deployers may set, such as `("calls", "record")`.
_OPERATOR_SUBFIELDS = [
    (group, subfield)
    for setting in SETTINGS.values()
    if setting.deployers == "keep"
    for group, _, subfield in [setting.field.partition(".")]
    if subfield and group in DEPLOYER_FIELDS
]
_OPERATOR_HINT = "An operator can change it with `funker deploy`."


def with_operator_settings(
    config: FunctionConfig, current: FunctionSettings | None, secrets: Collection[str]
) -> FunctionConfig:
    """Return a deployer's config with the operator-only settings copied from `current`.

    The config may repeat these values, but not change them. `secrets` names the secrets that
    deployers have created. Raises `SpecError`.
    """
    check_name(config.name)
    if config.image is None:
        raise SpecError("source", "images can't be built here", hint="Give an `image`.")
    # A new function may call nothing until an operator allows it.
    current = current or FunctionSettings(name=config.name, may_call=())
    preserved: dict[str, Any] = {field: getattr(current, field) for field in OPERATOR_FIELDS}
    if OWN_NAMES in config.labels:  # an environment lists its functions, which may only narrow it
        preserved["may_call"] = tuple(
            name for name in config.may_call if covers(current.may_call, name)
        )
        config = config.changed(may_call=preserved["may_call"])
    explicit = config.model_dump(exclude_defaults=True)
    for field in sorted(explicit.keys() - DEPLOYER_FIELDS):
        if field not in OPERATOR_FIELDS or getattr(config, field) != preserved[field]:
            raise SpecError(field, "only an operator can set this", hint=_OPERATOR_HINT)
    for group, subfield in _OPERATOR_SUBFIELDS:
        policy = getattr(config, group)
        value = getattr(getattr(current, group), subfield)
        if subfield in explicit.get(group, ()) and getattr(policy, subfield) != value:
            raise SpecError(
                f"{group}.{subfield}", "only an operator can set this", hint=_OPERATOR_HINT
            )
        preserved[group] = preserved.get(group, policy).model_copy(update={subfield: value})
    for label, text in config.labels.items():
        is_deployer_label = label.startswith(DEPLOYER_LABEL_PREFIXES) or label in (
            OWN_NAMES,
            SIGNATURE,
        )
        if not is_deployer_label and current.labels.get(label) != text:
            raise SpecError(
                "labels",
                f"only an operator can set {label}: deployers' labels "
                f"begin with {DEPLOYER_LABEL_PREFIXES[0]}",
                hint=_OPERATOR_HINT,
            )
    for secret in config.secrets:
        if secret.source not in secrets and secret not in current.secrets:
            raise SpecError(
                "secrets",
                f"the secret {secret.source} isn't available to this key",
                hint="If an operator has made the secret, deploy the function once without a key. "
                "Or store the value again with `secret_set` of funker.fleet.",
            )
    labels = {
        name: text
        for name, text in current.labels.items()
        if name in (OWN_NAMES, PROJECT_LABEL)
        or not (name.startswith(DEPLOYER_LABEL_PREFIXES) or is_internal_label(name))
    }
    operator_secrets = [
        secret
        for secret in current.secrets
        if secret.source not in secrets and secret not in config.secrets
    ]
    if OWN_NAMES in config.labels:
        _require_named(config, current, operator_secrets)
    return config.changed(
        **preserved,
        labels=labels | config.labels,
        secrets=(*config.secrets, *operator_secrets),
    )


def _require_named(
    copy: FunctionConfig, current: FunctionSettings, operator_secrets: Collection[Secret]
) -> None:
    """Raise `SpecError` if an environment would keep a resource that its entry doesn't name."""
    targets = {secret.target for secret in copy.secrets}
    fields = ("configs", "mounts", "networks", "http_host")
    kept = [field for field in fields if getattr(current, field) and not getattr(copy, field)]
    kept += ["secrets" for secret in operator_secrets if secret.target not in targets]
    if kept:
        problem = f"{copy.name} has more than its entry names, and only an operator can remove that"
        raise SpecError(kept[0], problem, hint="Deploy the environment once without a key.")


def last_applied_settings(
    requested: Mapping[str, Any], previous: Mapping[str, Any], config: FunctionConfig
) -> dict[str, Any]:
    """Return the last-applied settings to store for a deployer's deploy.

    Deployer fields come from `requested`, and operator-only fields from `previous`. An operator's
    next `funker deploy --keep` reapplies these settings, so they must not contain anything that the
    deployer may not set. `config` is the result of `with_operator_settings`.
    """
    settings = {name: value for name, value in requested.items() if name in DEPLOYER_FIELDS}
    settings |= {name: value for name, value in previous.items() if name in OPERATOR_FIELDS}
    for group, subfield in _OPERATOR_SUBFIELDS:
        options = {**(settings.get(group) or {})}
        options.pop(subfield, None)
        if subfield in (previous_options := previous.get(group) or {}):
            options[subfield] = previous_options[subfield]
        settings[group] = options
    listed = [*(requested.get("secrets") or ()), *(previous.get("secrets") or ())]
    settings["secrets"] = [
        secret
        for index, secret in enumerate(listed)
        if Secret.model_validate(secret) in config.secrets and secret not in listed[:index]
    ]
    return {name: value for name, value in settings.items() if value not in ({}, [])}
