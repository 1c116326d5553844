"""Describes the swarm's Traefik services to the gateway, and to the owners of services. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from funker.adoption.traefik.instances import Traefik
from funker.backends.proxy_setup import missing_options
from funker.backends.swarm.adopted.reader import SwarmLayout
from funker.backends.swarm.engine.objects import Task
from funker.backends.swarm.services.tasks import TERMINAL_STATES, addresses_of, state_of
from funker.protocol.upstreams import ReportedTraefik


def reported_traefik(
    traefik: Traefik, tasks: Sequence[Task], layout: SwarmLayout, *, is_trusted: bool
) -> ReportedTraefik:
    addresses = (
        address
        for task in tasks
        if state_of(task) not in TERMINAL_STATES  # the swarm reuses the address of an ended task
        for address in addresses_of(task, traefik.networks)
    )
    may_have_api = traefik.may_have_file or (traefik.has_api and traefik.has_api_entry_point)
    return ReportedTraefik(
        name=traefik.name,
        addresses=sorted(addresses),
        subnets=sorted(layout.subnets(traefik.networks)),
        is_trusted=is_trusted,
        required_labels=list(traefik.required_labels),
        label_provider=traefik.label_provider,
        has_only_labels=traefik.has_only_labels,
        api_port=traefik.api_port if may_have_api else 0,
        api_base_path=traefik.options.get("api.basepath", "").rstrip("/"),
        is_api_port_published=traefik.api_port in traefik.published_ports,
        has_entry_point_middlewares=bool(traefik.entry_point_middlewares),
        unqualified_middlewares=traefik.unqualified_middlewares,
    )


def missing_setup(traefiks: Sequence[Traefik], networks: Collection[str]) -> str:
    """Return what to do if no Traefik on these networks has the gateway in its options."""
    nearby = _on_networks(traefiks, networks)
    if not nearby or any(traefik.polls_gateway or traefik.may_have_file for traefik in nearby):
        return ""
    traefik = nearby[0]
    return (
        f"Run `funker up --traefik {traefik.name}`, and keep these lines in its stack file: "
        f"{' '.join(missing_options(traefik))}"
    )


def setups_by_traefik(
    traefiks: Sequence[Traefik], networks: Collection[str], labels: Mapping[str, str]
) -> dict[str, str]:
    """Return the name of each Traefik that may route to a service, with its `missing_setup`."""
    return {
        traefik.name: missing_setup([traefik], networks)
        for traefik in _on_networks(traefiks, networks)
        if traefik.may_select(labels)
    }


def has_hidden_selection(traefiks: Sequence[Traefik], networks: Collection[str]) -> bool:
    """Whether a Traefik on these networks may ignore services by rules that Funker can't apply."""
    nearby = _on_networks(traefiks, networks)
    return not nearby or any(
        traefik.other_constraints or traefik.may_have_file for traefik in nearby
    )


def _on_networks(traefiks: Sequence[Traefik], networks: Collection[str]) -> list[Traefik]:
    return [traefik for traefik in traefiks if not {*traefik.networks}.isdisjoint(networks)]
