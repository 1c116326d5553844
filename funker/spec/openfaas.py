"""Translates OpenFaaS function definitions into Funker's settings. Pure.

Stack files are first converted to the REST API's `FunctionDeployment`, so that `settings_of`
handles both. docs/guides/openfaas.md documents the mapping.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field
from pydantic.alias_generators import to_camel

from funker.spec.attachments import Value
from funker.spec.function import FunctionConfig
from funker.spec.parse.values import SpecError, check_constraint, parse_size
from funker.spec.policies.triggers import Triggers

Namespace = Literal["", "openfaas-fn"]
#: The directory from which OpenFaaS functions read their secrets.
SECRETS_DIR = "/var/openfaas/secrets"
#: Added to the memory limit for Funker's runtime (measured: 17 MiB), which runs next to the
#: watchdog. An OpenFaaS limit covers only the function, and may be too small for the runtime alone.
RUNTIME_MEMORY_BYTES = 24 * 1024 * 1024
#: Prefix of the OpenFaaS autoscaler's labels.
SCALE_LABEL_PREFIX = "com.openfaas.scale."

_SCALING_ADVICE = "leave it out: functions scale with the load"
_READINESS_ADVICE = "leave it out: replicas report their own readiness"
#: Advice for unsupported annotations and labels, by name prefix. The first match wins.
_ADVICE_BY_PREFIX = {
    "annotations.com.openfaas.retry.": "add the labels funker.retries and, if a call may run "
    "twice, funker.idempotent",
    "annotations.com.openfaas.health.": _READINESS_ADVICE,
    "annotations.com.openfaas.ready.": _READINESS_ADVICE,
    "labels.com.openfaas.scale.": _SCALING_ADVICE,
    "annotations.com.openfaas.": "leave it out: Funker has nothing like it",
    "labels.com.openfaas.": "leave it out: Funker has nothing like it",
}
#: Annotations and labels that are translated into settings.
_TRANSLATED = {
    *(
        f"{field}.{SCALE_LABEL_PREFIX}{name}"
        for field in ("annotations", "labels")
        for name in ("min", "max", "zero", "zero-duration")
    ),
    "annotations.schedule",
    "annotations.topic",
}
#: The topic with which OpenFaaS's cron connector marks scheduled functions.
_CRON_TOPIC = "cron-function"
#: Fields of a stack file that only affect the image build.
_BUILD_FIELDS = {
    "lang",
    "handler",
    "skip_build",
    "build_options",
    "build_args",
    "build_secrets",
    "platforms",
}


class Body(BaseModel):
    """A JSON object of the REST API, with camelCase keys."""

    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True)


class Resources(Body):
    """Resource quantities in Kubernetes syntax: `40Mi`, or `100m` for a tenth of a CPU."""

    memory: str = ""
    cpu: str = ""


class FunctionDeployment(Body):
    """A function in the REST API."""

    service: str = Field(min_length=1)
    image: str = Field(min_length=1)
    namespace: Namespace = ""
    env_process: str = ""
    env_vars: dict[str, str] | None = None
    constraints: list[str] | None = None
    secrets: list[str] | None = None
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None
    limits: Resources | None = None
    requests: Resources | None = None
    read_only_root_filesystem: bool = False


def settings_of(deployment: FunctionDeployment) -> dict[str, Any]:
    """Return unvalidated fields for a `FunctionConfig`.

    Labels and annotations are left to the caller, except those for scaling.
    """
    env = dict(deployment.env_vars or {})
    if deployment.env_process:
        env["fprocess"] = deployment.env_process
    config: dict[str, Any] = {
        "name": deployment.service,
        "image": deployment.image,
        "read_only": deployment.read_only_root_filesystem,
        "env": env,
        "constraints": deployment.constraints or [],
        "secrets": [
            {"source": name, "target": f"{SECRETS_DIR}/{name}"} for name in deployment.secrets or []
        ],
        "scale": _policy((deployment.annotations or {}) | (deployment.labels or {})),
    }
    for timeout in (env.get("exec_timeout"), env.get("write_timeout")):  # watchdog settings
        if timeout not in (None, "", "0", "0s"):  # these mean no timeout
            config.setdefault("timeout", timeout)
    limits = deployment.limits or Resources()
    requests = deployment.requests or Resources()
    resources = {
        "limit_memory": _with_runtime_memory(limits.memory) if limits.memory else None,
        "limit_cpu": _cpus(limits.cpu) if limits.cpu else None,
        "reserve_memory": requests.memory or None,
        "reserve_cpu": _cpus(requests.cpu) if requests.cpu else None,
    }
    config |= {field: amount for field, amount in resources.items() if amount is not None}
    return config


def _policy(labels: Mapping[str, str]) -> dict[str, Any]:
    """Translate the replica range and scale to zero. Funker's autoscaler needs no other labels."""
    policy: dict[str, Any] = {
        key: labels[SCALE_LABEL_PREFIX + key]
        for key in ("min", "max")
        if SCALE_LABEL_PREFIX + key in labels
    }
    if labels.get(f"{SCALE_LABEL_PREFIX}zero", "").lower() == "true":
        policy["min"] = "0"
        if idle := labels.get(f"{SCALE_LABEL_PREFIX}zero-duration"):
            policy["idle"] = idle
    return policy


def _with_runtime_memory(memory: str) -> int | str:
    """Return the memory limit in bytes, plus the overhead of Funker's runtime."""
    try:
        return parse_size(memory) + RUNTIME_MEMORY_BYTES
    except SpecError:
        return memory  # `FunctionConfig` rejects it, and names the field


def _cpus(text: str) -> float | str:
    """Parse a Kubernetes CPU quantity: `100m` is 0.1."""
    number = text.removesuffix("m")
    try:
        return float(number) / 1000 if number != text else float(text)
    except ValueError:
        return text  # `FunctionConfig` rejects it, and names the field


# Stack files


class Stack(NamedTuple):
    """The functions of a stack file, and the fields that couldn't be translated."""

    functions: list[FunctionConfig]
    #: The untranslated fields, grouped by the advice to show for them.
    unsupported: dict[str, list[str]]


#: An empty YAML section is parsed as null, so these two types accept None.
StringMap = Annotated[
    dict[str, str | None], BeforeValidator(lambda value: value or {}), Field(default_factory=dict)
]
StringList = Annotated[
    list[str], BeforeValidator(lambda value: value or []), Field(default_factory=list)
]


class _Function(Value):
    """A function in a stack file, without the fields for building its image."""

    image: str = Field(default="", min_length=1)
    fprocess: str = ""
    environment: StringMap
    environment_file: StringList
    secrets: StringList
    constraints: StringList
    labels: StringMap
    annotations: StringMap
    limits: StringMap
    requests: StringMap
    readonly_root_filesystem: bool = False


class _Environment(Value):
    """A file named in `environment_file`."""

    environment: StringMap


class _Stack(Value):
    version: str = ""
    provider: Any = None
    configuration: Any = None
    functions: dict[str, dict[str, Any]] = Field(min_length=1)


def read_stack(content: Mapping[str, Any], read: Callable[[str], Mapping[str, Any]]) -> Stack:
    """Return the functions of a stack file. Raises `SpecError`.

    All scalars in `content` must be strings. `read` loads a file listed in `environment_file`.
    """
    stack = Stack([], {})
    sections = {key: value for key, value in content.items() if not key.startswith("x-")}
    for name, fields in _Stack(**sections).functions.items():
        supported = {
            field: value for field, value in fields.items() if field in _Function.model_fields
        }
        try:
            function = _Function(**supported)
            stack.functions.append(_config(name, function, read))
        except SpecError as error:
            raise SpecError(f"functions.{name}", error.message, hint=error.hint) from None
        for field, advice in _unsupported_fields(fields, function):
            stack.unsupported.setdefault(advice, []).append(f"{name}.{field}")
    return stack


def _config(
    name: str, function: _Function, read: Callable[[str], Mapping[str, Any]]
) -> FunctionConfig:
    if not function.image:
        hint = "Name the image that `faas-cli build` makes."
        raise SpecError("image", "missing", hint=hint)
    variables = dict(function.environment)
    for file in function.environment_file:
        variables |= _Environment(**read(file)).environment
    deployment = FunctionDeployment(
        service=name,
        image=function.image,
        env_process=function.fprocess,
        env_vars=_without_nulls(variables),
        constraints=[
            constraint for constraint in function.constraints if _is_constraint(constraint)
        ],
        secrets=function.secrets,
        labels=_without_nulls(function.labels),
        annotations=_without_nulls(function.annotations),
        limits=Resources(**_without_nulls(function.limits)),
        requests=Resources(**_without_nulls(function.requests)),
        read_only_root_filesystem=function.readonly_root_filesystem,
    )
    labels = {
        label: text
        for field, texts in (("annotations", function.annotations), ("labels", function.labels))
        for label, text in _without_nulls(texts).items()
        if f"{field}.{label}" not in _TRANSLATED and not _advice_for(f"{field}.{label}")
    }
    triggers = _triggers(_without_nulls(function.annotations))
    return FunctionConfig(**settings_of(deployment), triggers=triggers, labels=labels)


def _triggers(annotations: Mapping[str, str]) -> Triggers:
    """Translate triggers from a stack file. The REST API leaves triggers to the operator."""
    topics = annotations.get("topic", "").split(",")
    return Triggers(
        schedule=annotations.get("schedule", ""),
        subscribe=tuple(topic for topic in topics if topic.strip() != _CRON_TOPIC),
    )


def _unsupported_fields(
    fields: Mapping[str, Any], function: _Function
) -> Iterator[tuple[str, str]]:
    """Yield each field that can't be translated, with advice on what to do instead."""
    for field in fields:
        if field in _BUILD_FIELDS:
            yield field, "keep building images with `faas-cli build`"
        elif field == "namespace":
            yield field, "deploy each namespace's functions as a separate stack"
        elif field not in _Function.model_fields:
            yield field, "leave it out: stack files have no such field"
    for constraint in function.constraints:
        if not _is_constraint(constraint):
            yield f"constraints {constraint!r}", "write it like a swarm's: node.labels.disk==ssd"
    for field in ("limits", "requests"):
        for name in getattr(function, field):
            if name not in Resources.model_fields:
                yield f"{field}.{name}", "use `generic_resources` of the service"
    for field in ("annotations", "labels"):
        for name in getattr(function, field):
            path = f"{field}.{name}"
            if path not in _TRANSLATED and (advice := _advice_for(path)):
                yield path, advice


def _advice_for(field: str) -> str:
    return next(
        (advice for prefix, advice in _ADVICE_BY_PREFIX.items() if field.startswith(prefix)), ""
    )


def _is_constraint(text: str) -> bool:
    try:
        check_constraint(text)
    except SpecError:
        return False
    return True


def _without_nulls(values: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value or "" for name, value in values.items()}
