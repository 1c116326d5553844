"""Keeps a function's hash seed in the variables of its service. See `backends.hash_seed`."""

from __future__ import annotations

from funker.backends import hash_seed
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.service_reader import variables_of
from funker.backends.swarm.services.service_spec import specs_equal
from funker.names.canaries import canary_of, function_of_canary
from funker.spec.reserved_variables import HASH_SEED_VARIABLE


def add(engine: Engine, spec: ServiceSpec, before: Service | None) -> None:
    """Give a function's next spec its seed. `before` is the current service."""
    seed = variables_of(before["Spec"]).get(HASH_SEED_VARIABLE) if before else None
    if before and not seed and specs_equal(before["Spec"]["TaskTemplate"], spec["TaskTemplate"]):
        return  # a service up to release 0.4.0 isn't restarted only for this
    seed = seed or _of_other_version(engine, spec["Name"]) or hash_seed.new()
    variables = hash_seed.variables(seed) | variables_of(spec)
    environment = [f"{name}={value}" for name, value in sorted(variables.items())]
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = environment


def _of_other_version(engine: Engine, name: str) -> str:
    """Return the seed of a function's canary, or of a canary's function, or ""."""
    other = function_of_canary(name) or canary_of(name)
    for service in engine.api.services(filters={"name": other}):
        if service["Spec"]["Name"] == other:
            return variables_of(service["Spec"]).get(HASH_SEED_VARIABLE, "")
    return ""
