"""Finds Traefik labels of a function that conflict with the gateway. Pure.

Traefik sends the requests of a service's routers straight to its tasks, and drops these routers and
their middlewares while the service has no tasks. The gateway applies no middlewares.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from funker.adoption.traefik.service_labels import (
    ServiceLabels,
    label_name,
    names_gateway,
)
from funker.spec import FunctionSpec, SpecError
from funker.spec.labels import read_http, read_policies, write_policies
from funker.spec.policies.http_settings import POLICY_ROWS

#: What to do about any conflict.
FIX = "Move its Traefik routers to funker_gateway, as in docs/guides/https.md#traefik"


def require_no_conflicts(spec: FunctionSpec) -> None:
    """Raise `SpecError` if a function that is about to be deployed has a conflict."""
    if problems := "; ".join(conflicts(spec.labels | write_policies(spec))):
        raise SpecError("label", problems, hint=f"{FIX}.")


def conflicts(service_labels: Mapping[str, str]) -> Iterator[str]:
    """Yield a description of each conflict between Funker's and Traefik's labels."""
    labels = ServiceLabels("", service_labels)
    if not labels.root.children:
        return
    access = read_http(service_labels)
    scale = read_policies(service_labels).active_scale
    direct = _direct_protocols(labels) if labels.is_enabled else set()
    if direct and scale is not None:
        yield (
            "its Traefik labels lead around the gateway, so the autoscaler sees no load, and stops "
            "replicas that are serving requests"
        )
    if "http" in direct and not access.public:
        yield "its Traefik labels lead around the gateway, so these requests need no token"
    if "http" in direct and access.policies:
        flags = " and ".join(f"`{POLICY_ROWS[key].flag}`" for key in access.policies)
        yield f"its Traefik labels lead around the gateway, so these requests bypass {flags}"
    if labels.is_enabled and not direct and scale is not None and not scale.min:
        yield "Traefik drops the routers and middlewares in its labels while it has no replicas"
    if (middlewares := _middlewares(labels)) and (access.public or access.public_paths):
        yield (
            "the gateway serves it to anyone, without the middlewares in its Traefik labels: "
            f"{', '.join(middlewares)}"
        )


def _direct_protocols(labels: ServiceLabels) -> set[str]:
    """Return the protocols for which a router leads to the service's own tasks."""
    direct = {protocol for protocol in ("tcp", "udp") if labels.root.below(f"{protocol}.routers")}
    targets = [router.node.text("service") for router in labels.routers]
    if not direct and not targets:
        targets = [""]  # without a router of its own, the service gets a default one for HTTP
    if any(_leads_to_tasks(target.strip().lower(), labels) for target in targets):
        direct.add("http")
    return direct


def _leads_to_tasks(target: str, labels: ServiceLabels) -> bool:
    urls = {name.lower(): balancer.url.strip() for name, balancer in labels.balancers.items()}
    if target:
        name = label_name(target)
        # Any other is defined elsewhere, like the gateway's.
        return name in urls and not names_gateway(urls[name])
    return not urls or not all(map(names_gateway, urls.values()))


def _middlewares(labels: ServiceLabels) -> list[str]:
    """Return the names of the middlewares that the service's HTTP routers use."""
    return sorted({name for router in labels.routers for name in router.middlewares} - {""})
