"""What a key for `funker.fleet:preview` may deploy. Pure.

Such a key runs untrusted code from any branch. Its functions therefore can't take the name of a
key, or the name or host of another function, and can't read production secrets. They may call only
each other, and must expire.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from funker.backends.errors import NameTaken
from funker.backends.models import DeployedFunction
from funker.protocol.key_permissions import Key, preview_grants
from funker.reconciler.api.deploy_permissions import with_operator_settings
from funker.spec import FunctionConfig, SpecError, Triggers, check_name, previews
from funker.spec.environments import PROJECT_LABEL, EnvironmentLabel, read
from funker.spec.function import FunctionSettings

#: Maximum remaining lifetime of a preview, in seconds. Allows for `expires: 90d` being rounded up.
MAX_PREVIEW_TTL_S = 97 * 86_400
_PREVIEW_SETTINGS_HINT = (
    "Change it for previews, below `environments: {preview: ...}` in funker.yaml."
)


def authorize_preview(
    config: FunctionConfig,
    preview_name: str,
    *,
    deployed: Iterable[DeployedFunction],
    keys: Iterable[Key],
    secrets: Collection[str],
    domain: str,
    now: float,
) -> FunctionConfig:
    """Check that a preview key may deploy `config` to `preview_name`, and return the final config.

    `deployed`, `keys` and `secrets` are all those of the backend. `domain` is the value of
    `funker up --preview-host`. Nothing is inherited from the function's current version. Raises
    `NameTaken` or `SpecError`.
    """
    environment = _validated_environment(config, preview_name, now)
    host = config.address.host if config.address else ""
    own_hosts = [previews.placeholder_host(name + environment.suffix) for name in environment.names]
    if len(config.addresses) > 1 or (host and host not in own_hosts):
        raise SpecError(
            "http-host", "the operator chooses a preview's host names", hint=_PREVIEW_SETTINGS_HINT
        )
    for other in deployed:
        owner = other.labels.get(PROJECT_LABEL, "")
        names = (other.name, *other.names)
        hosts = [address.host for address in other.spec.addresses]
        hosts += map(previews.placeholder_host, names)
        has_same_host = host and (host in hosts or previews.with_domain(domain, host) in hosts)
        if owner != preview_name and (config.name in names or has_same_host):
            raise NameTaken(
                f"{config.name} would take the place of {other.name} of {owner or 'no project'}",
                hint="Name previews after their pull request numbers, which never collide.",
            )
    require_no_key(config.name, keys)
    if foreign := {*config.may_call} - {*preview_grants(environment.names)}:
        problem = f"a preview calls only its own functions, not {min(foreign)}"
        raise SpecError("may-call", problem, hint=_PREVIEW_SETTINGS_HINT)
    prefix = f"{environment.project}-preview-"
    for secret in config.secrets:
        if not secret.source.startswith(prefix) or secret.source not in secrets:
            hint = f"Previews get secrets like that of `funker secret create {prefix}NAME`."
            raise SpecError(
                "secrets", f"the secret {secret.source} isn't available to previews", hint=hint
            )
    allowed = FunctionSettings(
        name=config.name,
        may_call=config.may_call,
        triggers=Triggers(subscribe=config.triggers.subscribe),  # to the preview's own events
        **previews.address_settings(config.addresses),
    )
    try:
        return with_operator_settings(
            config.changed(**previews.address_settings(config.addresses)), allowed, secrets
        )
    except SpecError as error:
        raise SpecError(error.field, error.problem, hint=_PREVIEW_SETTINGS_HINT) from None


def require_no_key(name: str, keys: Iterable[Key]) -> None:
    """Raise `NameTaken` if a function with this name would get a user's jobs or calls."""
    hint = "Give the preview another name."
    for key in keys:
        if key.is_function_key:
            continue
        if key.name == name:  # jobs belong to their submitter's name
            raise NameTaken(f"{name} is the name of a key", hint=hint)
        if name in key.serve:
            raise NameTaken(f"{name} is a function that runs outside of Funker", hint=hint)


def _validated_environment(
    config: FunctionConfig, preview_name: str, now: float
) -> EnvironmentLabel:
    """Return the function's environment label. Raises `SpecError` if invalid for the preview."""
    environment = read(config.labels)
    is_preview = (
        environment
        and environment.branch
        and environment.environment.partition("/")[2] == environment.branch
    )
    if environment is None or not is_preview or environment.qualified_name != preview_name:
        hint = "Add `--environment preview/BRANCH`."
        raise SpecError("environment", "this key only deploys previews", hint=hint)
    full_names = [check_name(name) + environment.suffix for name in environment.names]
    check_name(environment.project)
    if (
        not environment.suffix.endswith(f"-{previews.slug(environment.branch)}")
        or config.name not in full_names
    ):
        raise SpecError("name", f"{config.name} isn't a valid name in {environment.environment}")
    if environment.shared:
        raise SpecError(
            "shared",
            "only an operator can share production's functions",
            hint=_PREVIEW_SETTINGS_HINT,
        )
    if not 0 < environment.expires <= now + MAX_PREVIEW_TTL_S:
        raise SpecError(
            "expires",
            "only an operator can keep a preview over 90 days",
            hint=_PREVIEW_SETTINGS_HINT,
        )
    return environment
