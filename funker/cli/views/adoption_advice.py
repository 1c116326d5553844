"""Formats the advice of `funker adopt`: a table, the lines to paste, and the swarm's setup."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Iterator
from itertools import groupby

from funker.adoption.advice import Advice, ServiceAdvice
from funker.adoption.finding import Finding
from funker.adoption.inventory import Inventory
from funker.adoption.labels import ROUTES_IN_LABELS, read_labels
from funker.adoption.stack_file import UNKNOWN_STACK
from funker.adoption.traefik.instances import Traefik, find_traefiks
from funker.backends import proxy_setup
from funker.cli import output
from funker.names.lookup import short
from funker.spec.reserved_names import SHARED_VOLUMES

_HEADER = ("SERVICE", "SLEEPS", "MEMORY", "DETAILS")
_COLUMN_GAP = 3
_MIN_DETAILS_WIDTH = 40


class AdviceView:
    """With `stack`, its services have their short names in text. A file has no others."""

    def __init__(
        self, advice: Advice, inventory: Inventory, *, stack: str | None, is_file: bool
    ) -> None:
        self._advice = advice
        self._descriptions = [item.description for item in inventory.items]
        self._is_file = is_file
        #: Those that route to the services that can sleep.
        self._traefiks = [
            traefik
            for traefik in find_traefiks(self._descriptions)
            if not advice.provider_networks.isdisjoint(traefik.networks)
        ]
        self._short_names = {
            service.name: short(service.name, service.stack)
            for service in self._descriptions
            if service.stack == stack
        }

    def names(self) -> list[str]:
        return [self._in_data(service.item.name) for service in self._advice.services]

    def as_data(self) -> dict[str, object]:
        return {
            "services": [self._service_data(service) for service in self._advice.services],
            "freed_memory": {
                "limits": self._advice.memory_limits,
                "reservations": self._advice.memory_reservations,
            },
            "proxy_networks": [*self._advice.proxy_networks],
            "needs_traefik_provider": self._needs_provider(),
            "needs_traefik_api": bool(self._traefiks_without_api()),
        }

    def as_text(self, *, width: int) -> str:
        setup = [*self._setup()]
        if self._is_file and any(f"{UNKNOWN_STACK}_" in line for line in setup):
            setup.append(f"Replace {UNKNOWN_STACK} with the stack's name.")
        sections = (
            self._table(width).splitlines(),
            _wrap([*self._summary(), *self._several_nodes(), *self._missing_apis()], width),
            *self._lines_to_paste(),
            setup,
        )
        return "\n\n".join("\n".join(lines) for lines in sections if lines) + "\n"

    def _service_data(self, service: ServiceAdvice) -> dict[str, object]:
        def findings(items: Iterable[Finding]) -> list[dict[str, str]]:
            return [
                {"problem": self._in_data(problem), "fix": self._in_data(fix)}
                for problem, fix in items
            ]

        item = service.item
        return {
            "name": self._in_data(item.name),
            "stack": None if self._is_file else item.description.stack or None,
            "adopted": service.is_adopted,
            "can_sleep": service.can_sleep,
            "labels": dict(service.labels),
            "needed_by": [*map(self._in_data, service.needed_by)],
            "obstacles": findings(service.obstacles),
            "cautions": findings(service.cautions),
            "on_several_nodes": findings(service.on_several_nodes),
            "replicas": item.description.replicas,
            "memory_limit": item.memory_limit or None,
            "memory_reservation": item.memory_reservation or None,
        }

    def _table(self, width: int) -> str:
        services = sorted(
            self._advice.services,
            key=lambda service: (service.item.description.stack, not service.can_sleep),
        )
        has_memory = any(map(_memory, services))
        header = [name for name in _HEADER if has_memory or name != "MEMORY"]
        cells = [
            [
                self._shorten(service.item.name),
                _verdict(service),
                *([output.size(_memory(service) or None)] if has_memory else []),
            ]
            for service in services
        ]
        columns = zip(header[:-1], *cells, strict=True)
        used = sum(max(map(len, column)) + _COLUMN_GAP for column in columns)
        rows = []
        for service, row in zip(services, cells, strict=True):
            details = map(self._shorten, _details(service))
            first, *others = _wrap(details, max(width - used, _MIN_DETAILS_WIDTH))
            rows += [[*row, first], *([*[""] * len(row), line] for line in others)]
        return output.as_table(header, rows)

    def _summary(self) -> Iterator[str]:
        advice = self._advice
        total = len(advice.services)
        count = sum(service.can_sleep for service in advice.services)
        summary = f"{count} of {total} {'service' if total == 1 else 'services'} can sleep"
        sums = {"limits": advice.memory_limits, "reservations": advice.memory_reservations}
        freed = [f"{output.size(size)} of memory {name}" for name, size in sums.items() if size]
        yield f"{summary}, which frees {' and '.join(freed)}." if freed else f"{summary}."
        if count:
            yield "Sleep stops a service's processes, so it loses what it has only in memory."
            yield "Files outside of volumes keep a service awake. Try it with `funker sleep NAME`."

    def _several_nodes(self) -> Iterator[str]:
        items = [service.item for service in self._advice.services if service.on_several_nodes]
        if not items:
            return
        nodes = {item.only_node for item in items}
        node = (nodes.pop() if len(nodes) == 1 else "") or "NODE"
        names = self._shorten(_enumerate(item.name for item in items))
        pronoun = "its" if len(items) == 1 else "their"
        yield f"First keep {names} with {pronoun} data, even on one node:"
        yield f"- add the placement constraint node.hostname=={node}"
        yield f"- or add the label {SHARED_VOLUMES}=true, if all nodes have the data"

    def _missing_apis(self) -> Iterator[str]:
        for traefik in self._traefiks_without_api():
            fix = "`funker up --traefik` prints the options for the API"
            if traefik.has_api_entry_point and traefik.api_port in traefik.published_ports:
                fix = f"Stop publishing its port {traefik.api_port}, and run `funker up --traefik`"
            yield (
                f"{self._in_data(traefik.name)} has a {traefik.other_providers[0]} provider, and "
                "no API on an unpublished port. Funker can't see those routes, so its services "
                f"stay awake. {fix}. Or add {ROUTES_IN_LABELS}=true to each service that nothing "
                "outside of labels refers to."
            )

    def _traefiks_without_api(self) -> list[Traefik]:
        """Return those that keep a service awake, because Funker can't see all of their routes."""
        networks = {
            network
            for service in self._advice.services
            if service.can_sleep
            and service.kind == "web"
            and not read_labels(service.item.description.labels).has_routes_in_labels
            for network in service.item.description.networks
        }
        return [
            traefik
            for traefik in self._traefiks
            if traefik.other_providers
            and not traefik.has_readable_api
            and not networks.isdisjoint(traefik.networks)
        ]

    def _lines_to_paste(self) -> Iterator[list[str]]:
        """Yield a section for each stack."""

        def stack_of(service: ServiceAdvice) -> str:
            return service.item.description.stack

        proposed = sorted((s for s in self._advice.services if s.labels), key=stack_of)
        for stack, services in groupby(proposed, stack_of):
            if not stack:
                yield ["For the services without a stack, run:", "", *map(_command, services)]
                continue
            file = "the file" if self._is_file else f"the stack file of {stack}"
            lines = [line for service in services for line in self._yaml_lines(service)]
            yield [f"Add these labels to {file}, and deploy it:", "", *lines]

    def _yaml_lines(self, advice: ServiceAdvice) -> Iterator[str]:
        service = advice.item.description
        layout = advice.item.layout
        name_indent, deploy_indent, labels_indent, indent = (" " * n for n in layout.indents)
        caution = "  # see the caution above" if advice.cautions else ""
        yield f"{name_indent}{short(service.name, service.stack)}:{caution}"
        comment = "  # first write out its anchors, aliases or brackets" * layout.needs_rewrite
        yield f"{deploy_indent}deploy:{comment}"
        yield f"{labels_indent}labels:"
        for name, value in advice.labels.items():
            line = f'{name}: "{value}"' if layout.is_mapping else f"- {name}={value}"
            comment = "  # replaces the current value" if name in service.labels else ""
            yield f"{indent}{line}{comment}"

    def _setup(self) -> Iterator[str]:
        advice = self._advice
        networks = [*advice.proxy_networks]
        if self._needs_provider():
            yield from proxy_setup.instructions(self._descriptions, advice.provider_networks)
            # `--traefik` joins these.
            joined = {
                network
                for traefik in self._traefiks
                if not proxy_setup.is_connected(traefik, self._descriptions)
                for network in {*traefik.networks} - {*traefik.socket_networks}
            }
            networks = [name for name in networks if name not in joined]
        if networks:
            is_optional = self._needs_provider() and not self._traefiks
            if is_optional and advice.provider_networks.issuperset(networks):
                yield "Without `--traefik`, connect the gateway to the proxy's network yourself:"
            else:
                yield "Once for the swarm, connect Funker's gateway to the proxy:"
            yield f"    funker up {' '.join(f'--proxy-network {name}' for name in networks)}"

    def _needs_provider(self) -> bool:
        """Whether Traefik has to poll the gateway, and isn't known to do so."""
        is_set_up = bool(self._traefiks) and all(
            proxy_setup.is_connected(traefik, self._descriptions) for traefik in self._traefiks
        )
        return bool(self._advice.provider_networks) and not is_set_up

    def _shorten(self, text: str) -> str:
        return re.sub(r"\w[\w.-]*\w", lambda word: self._short_names.get(word[0], word[0]), text)

    def _in_data(self, text: str) -> str:
        return self._shorten(text) if self._is_file else text


def _verdict(service: ServiceAdvice) -> str:
    if not service.can_sleep:
        return "no"
    return "caution" if service.cautions else "yes"


def _memory(service: ServiceAdvice) -> int:
    item = service.item
    return (item.memory_limit or item.memory_reservation) * item.description.replicas


def _details(service: ServiceAdvice) -> list[str]:
    if not service.can_sleep:
        first, *others = map(str, service.obstacles)
        return [f"already adopted, but {first}" if service.is_adopted else first, *others]
    if service.kind == "companion":
        trigger = f"wakes with {_enumerate(service.needed_by)}"
    else:
        trigger = "wakes on request" if service.kind == "web" else "wakes when its query has work"
    prefix = "already adopted; " if service.is_adopted else ""
    return [f"{prefix}{trigger}", *map(str, service.cautions)]


def _command(service: ServiceAdvice) -> str:
    flags = (f"--label-add {name}={value}" for name, value in service.labels.items())
    return f"    docker service update {' '.join(flags)} {service.item.name}"


def _enumerate(names: Iterable[str]) -> str:
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


def _wrap(paragraphs: Iterable[str], width: int) -> list[str]:
    """Wrap text without splitting a label's name."""
    wrapper = textwrap.TextWrapper(width, break_long_words=False, break_on_hyphens=False)
    return [line for paragraph in paragraphs for line in wrapper.wrap(paragraph)]
