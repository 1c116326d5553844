"""Describes the result of a deploy or a rollback in one line. Pure."""

from __future__ import annotations

from funker.backends.models import Deployment
from funker.spec.function import FunctionSettings


def describe_deployment(deployment: Deployment, function: FunctionSettings) -> str:
    count = deployment.replicas
    scale = function.scale
    cpu = f", at {cores:.3g} cores per replica" if (cores := function.cpu_target) else ""
    scaling = f" (scales from {scale.min} to {scale.max}{cpu})" if scale else ""
    return (
        f"{deployment.name} {deployment.outcome}: {count} replica{'' if count == 1 else 's'}"
        f" of {deployment.image}{scaling}{_access(function)}"
    )


def _access(function: FunctionSettings) -> str:
    if function.worker:  # it gets no requests
        return ""
    if function.public:
        return ", public"
    return ", partly public" if function.public_paths else ", private"
