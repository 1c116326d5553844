"""Reads a function's identity and settings from its Docker service. Pure.

A service may come from `funker deploy` of any release, or from a stack file, which omits
most settings. `service_spec` is the inverse.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from funker.backends.swarm.engine.objects import (
    ContainerSpec,
    SecretReference,
    Service,
    ServiceSpec,
)
from funker.backends.swarm.services.exclusion_label import is_automatic
from funker.backends.swarm.services.network import FUNCTION_NETWORKS, NETWORK, STACK_LABEL
from funker.backends.swarm.services.service_settings import (
    read_constraints,
    read_container,
    read_platform,
    read_resources,
)
from funker.backends.swarm.services.service_spec import CLIENT_SECRET, NANOSECONDS
from funker.images.dockerfiles.runtime_dockerfile import UID
from funker.protocol.defaults import DEFAULT_HANDLER_TIMEOUT_S, SECRET_VARIABLE_PREFIX
from funker.protocol.key_files import CLIENT_FILE
from funker.spec import FunctionSpec, Network, SpecError, parse_duration
from funker.spec.access import Access, OtherVersions
from funker.spec.attachments import Mount
from funker.spec.function import FunctionSettings
from funker.spec.labels import (
    CREATED_LABEL,
    IMAGE_LABEL,
    PRELOADS_LABEL,
    URL_LABEL,
    Policies,
    has_function_label,
    read_policies,
    read_port,
    read_settings,
)
from funker.spec.parse.templates import from_swarm
from funker.spec.replica_env import URL_VARIABLE, settings_of
from funker.spec.reserved_names import is_user_label
from funker.spec.reserved_variables import PORT_VARIABLE
from funker.spec.settings_table import SETTINGS

#: Docker's default for `stop_grace_period`.
_DEFAULT_GRACE_PERIOD_S = 10.0


# -- services --------------------------------------------------------------------------------------


def is_function(service: Service) -> bool:
    return has_function_label(labels_of(service))


def labels_of(service: Service) -> dict[str, str]:
    return service["Spec"].get("Labels") or {}


def stack_of(service: Service) -> str:
    return labels_of(service).get(STACK_LABEL, "")


def container_of(service: Service) -> ContainerSpec:
    return _container(service["Spec"])


def mounted_names(service: Service, kind: str) -> list[str]:
    """Return the names of the service's secrets or configs. `kind` is `Secret` or `Config`."""
    container = container_of(service)
    if kind == "Secret":
        return [secret["SecretName"] for secret in container.get("Secrets") or ()]
    return [config["ConfigName"] for config in container.get("Configs") or ()]


def image_of(service: Service) -> str:
    """Return the image's display name."""
    if name := labels_of(service).get(IMAGE_LABEL):
        return name
    reference = str(container_of(service).get("Image") or "")
    if reference.startswith("sha256:"):
        return reference[len("sha256:") :][:12]
    return reference.partition("@")[0]


def policies_of(service: Service) -> Policies:
    """Return the policies in the labels. Only replicated services can have a scaling policy."""
    policies = read_policies(labels_of(service))
    if policies.scale is None or "Replicated" in service["Spec"]["Mode"]:
        return policies
    mode = ", ".join(service["Spec"]["Mode"]).lower()
    problem = f"it has labels of scaling, but its mode is {mode}; only `replicated` can be scaled"
    return replace(policies, scale=None, pinned=False, problems=(*policies.problems, problem))


def access_of(service: Service) -> Access:
    return Access.from_labels(labels_of(service))


def is_updating(service: Service) -> bool:
    return (service.get("UpdateStatus") or {}).get("State") in ("updating", "rollback_started")


def is_locked(service: Service) -> bool:
    """Whether a write would disturb an update.

    The swarm rolls back to the spec before the last write, and any write resumes a paused update.
    """
    is_unfinished = is_updating(service) or is_update_paused(service)
    return is_unfinished and bool(desired_replicas(service["Spec"]))


def is_update_paused(service: Service) -> bool:
    return (service.get("UpdateStatus") or {}).get("State") in ("paused", "rollback_paused")


def created_at(service: Service) -> str:
    """Return when the function was first deployed, possibly on another swarm, in RFC 3339."""
    restored = labels_of(service).get(CREATED_LABEL, "")
    try:
        unix_time(restored)
    except ValueError:
        return str(service["CreatedAt"])
    return restored


def unix_time(text: str) -> float:
    """Parse an RFC 3339 timestamp. The API's nanoseconds are truncated to microseconds."""
    return datetime.fromisoformat(text).timestamp()


# -- service specs ---------------------------------------------------------------------------------


def desired_replicas(spec: ServiceSpec) -> int | None:
    """Return the desired replica count, or None for modes without one, such as `global`."""
    replicated = spec["Mode"].get("Replicated")
    return None if replicated is None else int(replicated.get("Replicas") or 0)


def variables_of(spec: ServiceSpec) -> dict[str, str]:
    """Return the containers' environment as stored, with Go templates unexpanded."""
    pairs = (item.partition("=") for item in _container(spec).get("Env") or [])
    return {name: value for name, _, value in pairs}


def unescaped_variables(spec: ServiceSpec) -> dict[str, str]:
    """Return the containers' environment as the user wrote it, with braces unescaped."""
    return {name: from_swarm(text) for name, text in variables_of(spec).items()}


def secret_variable_names(spec: ServiceSpec) -> list[str]:
    """Return the names of the variables that the runtime sets from secrets."""
    names = (name for name in variables_of(spec) if name.startswith(SECRET_VARIABLE_PREFIX))
    return [name.removeprefix(SECRET_VARIABLE_PREFIX) for name in names]


def isolation_of(spec: ServiceSpec) -> str:
    """Return FUNKER_ISOLATION. It defaults to `none` for web servers, whose image sets that."""
    default = "container" if read_port(spec.get("Labels") or {}) is None else "none"
    return variables_of(spec).get("FUNKER_ISOLATION") or default


def timeout_of(spec: ServiceSpec) -> float:
    """Return the handler's timeout in seconds."""
    return _duration(spec, "FUNKER_TIMEOUT", DEFAULT_HANDLER_TIMEOUT_S)


def stop_settings(spec: ServiceSpec) -> FunctionSettings:
    """Return the settings that determine `stop_grace`. They aren't validated."""
    durations: dict[str, Any] = {
        setting.field: seconds
        for setting in SETTINGS.values()
        if setting.unit == "duration" and (seconds := _duration(spec, setting.variable, -1.0)) >= 0
    }
    port = read_port(spec.get("Labels") or {})
    return FunctionSettings.model_construct(
        **durations, isolation=isolation_of(spec), port=port, env=variables_of(spec)
    )


def _duration(spec: ServiceSpec, variable: str, default: float) -> float:
    text = variables_of(spec).get(variable, "")
    try:
        return parse_duration(text) if text else default
    except SpecError:
        return default  # the replica rejects the value, and logs why


def grace_period_of(spec: ServiceSpec) -> float:
    """Return the stop grace period: the seconds between SIGTERM and SIGKILL."""
    grace = _container(spec).get("StopGracePeriod")
    return _DEFAULT_GRACE_PERIOD_S if grace is None else grace / NANOSECONDS


def networks_of(spec: ServiceSpec) -> list[str]:
    return list(aliases_by_network(spec))


def aliases_by_network(spec: ServiceSpec) -> dict[str, list[str]]:
    # Older services list their networks outside the task template.
    attachments = (spec.get("TaskTemplate") or {}).get("Networks") or spec.get("Networks") or []
    return {
        str(attachment["Target"]): attachment.get("Aliases") or [] for attachment in attachments
    }


def network_aliases(spec: ServiceSpec) -> set[str]:
    return {alias for aliases in aliases_by_network(spec).values() for alias in aliases}


def aliases_of(spec: ServiceSpec) -> set[str]:
    """Return the network aliases and the names in FUNKER_ALIASES."""
    names = variables_of(spec).get("FUNKER_ALIASES", "").split(",")
    return network_aliases(spec) | {alias.strip() for alias in names if alias.strip()}


def constraints_of(spec: ServiceSpec) -> list[str]:
    placement = (spec.get("TaskTemplate") or {}).get("Placement") or {}
    return [text for text in placement.get("Constraints") or [] if not is_automatic(text)]


def reserves_generic_resources(spec: ServiceSpec) -> bool:
    """Whether replicas reserve generic resources, such as GPUs."""
    resources = (spec.get("TaskTemplate") or {}).get("Resources") or {}
    return bool((resources.get("Reservations") or {}).get("GenericResources"))


def has_key(spec: ServiceSpec) -> bool:
    secrets = _container(spec).get("Secrets") or []
    return any(map(is_key, secrets)) or "FUNKER_KEY_FILE" in variables_of(spec)


def is_key(secret: SecretReference) -> bool:
    """Whether a secret reference is the key with which replicas authenticate to the router."""
    return (secret.get("File") or {}).get("Name") in (CLIENT_SECRET, CLIENT_FILE)


def is_routed(spec: ServiceSpec, networks: Collection[str]) -> bool:
    """Whether replicas can join the router. `networks` are the IDs of `FUNCTION_NETWORKS`."""
    is_direct = variables_of(spec).get("FUNKER_ROUTER") == "direct"
    return has_key(spec) and bool(set(networks_of(spec)) & set(networks)) and not is_direct


def _container(spec: ServiceSpec) -> ContainerSpec:
    return (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}


# -- function specs --------------------------------------------------------------------------------


def spec_of(service: Service, networks: Mapping[str, str]) -> FunctionSpec:
    """Return the function spec that would deploy to this service. `networks` maps IDs to names.

    Omits what a deploy adds automatically: the key, Funker's network, the node constraint for a
    local image, the default user, and the access of other versions. Raises `SpecError` if no deploy
    could create the service.
    """
    image = str(container_of(service).get("Image") or "")
    attachments = []
    for network_id, aliases in aliases_by_network(service["Spec"]).items():
        name = networks.get(network_id, network_id)
        if name not in FUNCTION_NETWORKS:
            attachments.append(Network(name=name, aliases=tuple(aliases)))
        elif aliases:  # in a spec, `funker` stands for whichever of them the function is on
            attachments.append(Network(name=NETWORK, aliases=tuple(aliases)))
    return FunctionSpec(
        **_settings(service),
        # A stack file may refer to the image by tag, without a digest.
        image=image if "sha256:" in image else f"{image}@sha256:",
        image_name=image_of(service),
        platform=read_platform(service["Spec"]["TaskTemplate"].get("Placement") or {}),
        networks=tuple(attachments),
    )


def valid_settings(service: Service) -> FunctionSettings:
    """Return the service's settings, omitting networks and invalid values."""
    fields = _settings(service)
    try:
        return FunctionSettings(**fields)
    except SpecError:
        accepted = FunctionSettings()
        for field, value in fields.items():
            with contextlib.suppress(SpecError):
                accepted = accepted.changed(**{field: value})
        return accepted


def _settings(service: Service) -> dict[str, Any]:
    template = service["Spec"]["TaskTemplate"]
    labels = OtherVersions().applied_to(labels_of(service))
    container = container_of(service)
    port = read_port(labels)
    policies = policies_of(service)
    without_key: ContainerSpec = {
        "Secrets": [secret for secret in container.get("Secrets") or [] if not is_key(secret)]
    }
    is_local = "@" not in str(container.get("Image") or "")
    settings: dict[str, Any] = {
        "name": service["Spec"]["Name"],
        "replicas": desired_replicas(service["Spec"]) or 0,
        "scale": policies.scale,
        "watch": policies.watch,
        "calls": policies.calls,
        "triggers": policies.triggers,
        "labels": {name: text for name, text in labels.items() if is_user_label(name)},
        "preload": PRELOADS_LABEL in labels,
        **read_settings(labels),
        **read_container(container | without_key, port=port),
        **read_resources(template.get("Resources") or {}),
        "constraints": read_constraints(template.get("Placement") or {}, is_local=is_local),
    }
    # Not validated here, because `valid_settings` must be able to omit an invalid mount.
    mounts = [Mount.model_construct(**fields) for fields in settings["mounts"]]
    settings |= settings_of(unescaped_variables(service["Spec"]), mounts)
    for name in secret_variable_names(service["Spec"]):
        del settings["env"][SECRET_VARIABLE_PREFIX + name]
        settings["env"].pop(name, None)  # the secret replaces it
    if URL_LABEL in labels and settings["env"].get(URL_VARIABLE) == labels[URL_LABEL]:
        del settings["env"][URL_VARIABLE]
    if settings["user"] == f"{UID}:{UID}":
        settings["user"] = ""
    if port is not None:
        settings |= {"port": port, "isolation": isolation_of(service["Spec"])}
    elif "port" in settings:  # an ordinary variable that the user has set
        settings["env"][PORT_VARIABLE] = settings.pop("port")
    if settings.get("writable"):  # then Landlock protects the other paths, not a read-only root
        settings["read_only"] = True
    return settings
