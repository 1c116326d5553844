"""Limits the settings that a deploy through `funker.fleet` may change. Pure.

A deployer uses a key for the admin API. An operator has access to the engine, and may set anything.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from funker.protocol.key_permissions import covers
from funker.spec import FunctionConfig, Secret, SpecError, check_name
from funker.spec.derived_labels import DERIVED_LABELS
from funker.spec.environments import LABEL as OWN_NAMES
from funker.spec.environments import PROJECT_LABEL
from funker.spec.function import FunctionSettings
from funker.spec.labels import is_internal_label
from funker.spec.settings_table import SETTINGS
lazy from funker.project.kept_options import Previous
lazy from funker.project.setting_items import Item, items_of, with_items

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
_SETTABLE_FIELDS = {setting.field for setting in SETTINGS.values() if setting.deployers == "set"}
_BUILD_FIELDS = {row.field for row in SETTINGS.values() if row.group == "Source and build"}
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
        is_deployer_label = label.startswith(DEPLOYER_LABEL_PREFIXES) or label in DERIVED_LABELS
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


def readable(previous: Previous, secrets: Collection[str]) -> Previous:
    """Return the settings that a deployer needs in order to keep them: its own, and the build's."""
    return _with_only(
        previous, lambda item: _is_deployers(item, secrets) or item.field in _BUILD_FIELDS
    )


def recorded(requested: Previous, previous: Previous, secrets: Collection[str]) -> Previous:
    """Return the last-applied settings to store for a deployer's deploy.

    An operator's next deploy keeps these settings, and builds with them on the operator's machine.
    So whatever the deployer may not set comes from `previous`.
    """
    own = _with_only(requested, lambda item: _is_deployers(item, secrets))
    others = _with_only(previous, lambda item: not _is_deployers(item, secrets))
    settings = with_items(others.settings, items_of(own.settings).values())
    return Previous(settings, {**others.options, **own.options})


def _with_only(previous: Previous, is_wanted: Callable[[Item], bool]) -> Previous:
    items = {key: item for key, item in items_of(previous.settings).items() if is_wanted(item)}
    options = {key: set_by for key, set_by in previous.options.items() if key in items}
    return Previous(with_items({}, items.values()), options)


def _is_deployers(item: Item, secrets: Collection[str]) -> bool:
    if item.field == "secrets" and item.names:
        return item.names[1] in secrets
    if item.field == "labels" and item.names:
        return item.names[0].startswith(DEPLOYER_LABEL_PREFIXES)
    return item.field in _SETTABLE_FIELDS
