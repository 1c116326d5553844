"""How the settings of a temporary function differ from those of a deployed one. Pure."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Mapping, Sequence

from funker.cli.foreground.decisions import Decision, fields_with
from funker.project.reader import DesiredFunction
from funker.spec import FunctionConfig, FunctionSpec, Network, environments, previews
from funker.spec.environments import TEMPORARY_LABEL, EnvironmentLabel
from funker.spec.labels import is_internal_label

#: The environment of functions that run beside deployed ones, and the suffix of their names.
_ENVIRONMENT = "dev"
#: Maximum length of a function name (Docker's limit for service names).
_MAX_NAME_LENGTH = 63
_LOOPBACK = ("127.0.0.1", "::1")

Warn = Callable[[str], object]


def as_temporary(
    function: DesiredFunction, *, owner: str, is_local: bool, warn: Warn
) -> DesiredFunction:
    """Return the function as the command `owner` deploys it.

    It belongs to no project, so that `deploy --prune` ignores it. Smoke tests and automatic
    rollback are off, because the running version must match the source.
    """
    config = function.config
    if not function.settings.keys() & {"replicas", "scale"}:
        config = config.changed(scale=None, replicas=1)
    elif config.scale is None and not config.replicas:
        config = config.changed(replicas=1)
    if is_local:
        config = _without_swarm_settings(config, function.settings, warn)
    config = config.changed(
        watch=0,
        checks=(),
        replay_check=False,
        url_check=False,
        labels=config.labels | {TEMPORARY_LABEL: owner},
    )
    # Otherwise it would share the secrets of deployed functions that have the same value.
    contents = {
        key: content._replace(owner=f"{content.owner}-{_ENVIRONMENT}")
        for key, content in function.contents.items()
    }
    return function._replace(config=config, settings={}, project="", contents=contents)


def _without_swarm_settings(
    config: FunctionConfig, given: Collection[str], warn: Warn
) -> FunctionConfig:
    """Drop what only a swarm can enforce, so that production's file also works on this machine."""
    values = config.non_defaults()
    fields = [field for field in fields_with(Decision.SWARM_ONLY) if field in values]
    named = [field for field in fields if field in given]
    if dropped := [mount for mount in config.mounts if not mount.works_without_docker]:
        named.append(f"the mounts at {', '.join(mount.target for mount in dropped)}")
        config = config.changed(mounts=[mount for mount in config.mounts if mount not in dropped])
    if config.scale and config.scale.cpu:
        named.append("scale.cpu")
        scale = None if config.worker else config.scale.model_copy(update={"cpu": ""})
        config = config.changed(scale=scale)
    if named:
        warn(
            f"{config.name} runs without {', '.join(named)}, which the local backend doesn't "
            "support. `--backend swarm` applies all settings"
        )
    return _with_defaults(config, fields)


def beside_production(
    function: DesiredFunction, flags: Collection[str], warn: Warn
) -> DesiredFunction:
    """Return a function for a run under another name on a swarm, where production may run, too.

    The settings that only production should have are dropped, unless they are in `flags`.
    """
    given = function.config.non_defaults().keys() - flags
    sections = dict.fromkeys(path.partition(".")[0] for path in fields_with(Decision.PRODUCTION))
    dropped = [field for field in sections if field in given]
    config = _with_defaults(function.config, dropped)
    # Docker's DNS, or a proxy that reads labels, would send the copy a share of the requests.
    if "networks" in given and any(network.aliases for network in config.networks):
        dropped.append("network aliases")
        config = config.changed(networks=[Network(name=each.name) for each in config.networks])
    labels = {name: text for name, text in config.labels.items() if is_internal_label(name)}
    if "labels" in given and labels != config.labels:
        dropped.append("labels")
        config = config.changed(labels=labels)
    if dropped:
        warn(
            f"{function.name} runs without these settings of funker.yaml, which are production's: "
            f"{', '.join(dropped)}. Options can set them"
        )
    return function._replace(config=config)


def with_loopback_allowed(function: DesiredFunction, flags: Collection[str]) -> DesiredFunction:
    """Add this machine to the addresses that funker.yaml allows, which would lock its user out."""
    config = function.config
    if not config.allow_ips or "allow_ips" in flags:
        return function
    return function._replace(config=config.changed(allow_ips=[*config.allow_ips, *_LOOPBACK]))


def without_schedule(config: FunctionConfig) -> FunctionConfig:
    return config.changed(triggers=config.triggers.model_copy(update={"schedule": ""}))


def _with_defaults(config: FunctionConfig, fields: Collection[str]) -> FunctionConfig:
    kept = config.model_fields_set.difference(fields)
    return FunctionConfig(**{name: value for name, value in config if name in kept})


def with_suffix(name: str, suffix: str) -> str:
    return f"{name[: _MAX_NAME_LENGTH - len(suffix)]}{suffix}"


def free_suffix(
    functions: Sequence[DesiredFunction], others: Mapping[str, FunctionSpec], current: str
) -> str:
    """Return a suffix with which no function gets a name or an address of `others`.

    That is `current` if possible, so that URLs stay the same. Otherwise it is `-dev`, `-dev2` and
    so on.
    """
    taken_addresses = {address for spec in others.values() for address in spec.addresses}

    def is_free(suffix: str) -> bool:
        return not any(
            function.name in others or taken_addresses.intersection(function.config.addresses)
            for function in on_this_machine(functions, suffix, others)
        )

    numbered = (f"-{_ENVIRONMENT}{number}" for number in range(2, len(others) + 3))
    candidates = itertools.chain((current, f"-{_ENVIRONMENT}"), numbered)
    return next(filter(is_free, candidates), current)


def on_this_machine(
    functions: Sequence[DesiredFunction],
    suffix: str,
    others: Mapping[str, FunctionSpec],
    warn: Warn = str,
) -> list[DesiredFunction]:
    """Return the functions with addresses that lead to this machine.

    With a `suffix`, they run beside the deployed functions `others`: they call each other instead
    of those, and leave them their custom domains and their schedules.
    """
    label = _environment_label(functions, suffix) if suffix else {}
    first_by_host: dict[str, str] = {}
    result = []
    for function in functions:
        config = function.config.changed(
            name=with_suffix(function.name, suffix), labels=function.config.labels | label
        )
        if address := config.address:
            # Functions that share a host keep sharing one, since pages call the others by path.
            alias = previews.placeholder_host(first_by_host.setdefault(address.host, config.name))
            if suffix or not address.host.endswith(previews.PLACEHOLDER_DOMAIN):
                addresses = [address._replace(host=alias), *([] if suffix else config.addresses)]
                config = config.changed(**previews.address_settings(addresses), http_redirect=False)
        deployed = others.get(function.name)
        schedule = config.triggers.schedule
        if schedule and deployed and deployed.triggers.schedule == schedule:
            warn(f"{config.name} runs without its schedule, which {deployed.name} already follows")
            config = without_schedule(config)
        result.append(function._replace(config=config))
    return result


def _environment_label(functions: Sequence[DesiredFunction], suffix: str) -> dict[str, str]:
    """Return the label with which the functions' calls to each other reach the copies."""
    keys = {function.key for function in functions}
    if not functions:
        return {}
    if selected := environments.read(functions[0].config.labels):
        if not keys.issuperset(selected.names):
            return {}  # calls to the environment's other functions must not reach production
        suffix = selected.suffix + suffix
    return EnvironmentLabel("", _ENVIRONMENT, suffix, names=tuple(sorted(keys))).label()
