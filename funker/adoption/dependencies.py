"""Finds which services need each other, by their labels, and which call each other by name. Pure.

A connection to a service's DNS name bypasses the gateway: it neither wakes the service nor keeps it
awake. So a service may sleep only if each of its callers is adopted, and has it in `funker.needs`.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence

from funker.adoption.finding import Finding
from funker.adoption.labels import ENABLE, NEEDS, read_needs
from funker.adoption.service import ServiceDescription
from funker.names.lookup import short

#: The place of a host name that is in the entrypoint or the command, and not in a variable.
COMMAND = "its command"

_NAME = r"(?:tasks\.)?([a-z0-9][\w.-]*)"
#: Finds the host in `scheme://[user@]host` and in `host:port`.
_hosts_in_text = re.compile(
    rf"(?:://(?:[^/\s]*@)?{_NAME})|(?:(?<![\w.:/-]){_NAME}:\d{{2,5}}(?![\w.:@-]))", re.IGNORECASE
).findall
#: Finds the host in `-h host`, `--db-host=host`, `host=host` and YAML's `host: host`.
_hosts_in_options = re.compile(
    rf"(?:(?<!\S)-h ?|(?:host|server)=|-host |host: ){_NAME}(?![\w:/])", re.IGNORECASE
).findall
#: Finds the service in `tasks.service`.
_task_lookups = re.compile(r"\btasks\.([\w-]+|\{\{\.Service\.Name\}\})").findall
#: Matches variables whose whole value is a host name, or a list of them.
_is_host_variable = re.compile(
    r"HOST|SERVER|ADDR|ENDPOINT|UPSTREAM|_UR[LI]$|^(?:REDIS|MEMCACHED?)$", re.IGNORECASE
).search
#: Matches the Go template that Swarm replaces with the stack's name.
_STACK_TEMPLATE = re.compile(
    r'\{\{\s*index\s+\.Service\.Labels\s+"com\.docker\.stack\.namespace"\s*\}\}'
)
_is_forward_auth_label = re.compile(
    r"traefik\.http\.middlewares\..*\.forwardauth\.address", re.IGNORECASE
).fullmatch
#: Longer values, such as certificates, aren't searched.
_MAX_VALUE_CHARS = 2048


class Dependencies:
    """The relations among all services of a swarm or a stack file, by full name."""

    def __init__(self, services: Sequence[ServiceDescription], adopted: Collection[str]) -> None:
        self._services = {service.name: service for service in services}
        self._adopted = adopted
        self._by_alias = {
            (service.stack, alias): service.name
            for service in services
            for alias in service.aliases
            if service.stack
        }
        self._named: defaultdict[str, list[ServiceDescription]] = defaultdict(list)
        for service in services:
            for alias in {service.name, *service.aliases}:
                self._named[alias].append(service)
        self._needs = {
            service.name: [
                *filter(None, (self._resolve(name, service) for name in read_needs(service.labels)))
            ]
            for service in services
        }
        self._dependents: defaultdict[str, list[str]] = defaultdict(list)
        self._callers: defaultdict[str, dict[str, str]] = defaultdict(dict)
        for service in services:
            for needed in self._needs[service.name]:
                self._dependents[needed].append(service.name)
            for callee, place in self.callees(service.name).items():
                self._callers[callee][service.name] = place
        self._authenticators = {
            callee.name
            for service in services
            for host in forward_auth_hosts(service)
            for callee in self._with_dns_name(host, service.stack)
        }

    def callees(self, name: str) -> dict[str, str]:
        """Return the services that this one seems to connect to, each with where it says so."""
        caller = self._services[name]
        callees = {}
        for host, place in mentioned_hosts(caller):
            for callee in self._with_dns_name(host, caller.stack):
                if callee is not caller and {*callee.networks} & {*caller.networks}:
                    callees[callee.name] = place
        return callees

    def needs(self, name: str) -> list[str]:
        """Return the existing services in this one's `funker.needs`."""
        return self._needs[name]

    def companions(self, name: str) -> tuple[str, ...]:
        """Return the adopted services that have to wake before this one. Never forms a cycle."""
        return tuple(
            needed
            for needed in self._needs[name]
            if needed in self._adopted and name not in all_needs(self._needs, needed)
        )

    def is_needed(self, name: str) -> bool:
        return bool(self._dependents.get(name))

    def unknown_needs(self, name: str) -> Iterator[Finding]:
        service = self._services[name]
        for needed in read_needs(service.labels):
            if not self._resolve(needed, service):
                problem = f"label {NEEDS}: there is no service {needed}"
                yield Finding(problem, "Name a service of its stack, or give the full name")

    def sleep_obstacles(self, name: str) -> Iterator[Finding]:
        """Yield the reasons why another service may use this one while it is asleep."""
        if name in all_needs(self._needs, name):
            yield Finding(f"it needs itself, through {NEEDS}", "Remove one of these labels")
        if name in self._authenticators:
            yield Finding("Traefik's forwardauth connects to it directly, which wouldn't wake it")
        yield from self.caller_obstacles(name)

    def caller_obstacles(self, name: str) -> Iterator[Finding]:
        """Yield the obstacles that labels on the services that use this one would remove."""
        for dependent in self._dependents.get(name, ()):
            if dependent not in self._adopted:
                yield Finding(f"{dependent} needs it, and lacks {ENABLE}")
        for caller, place in self._callers.get(name, {}).items():
            if name not in all_needs(self._needs, caller):
                needed = short(name, self._services[caller].stack) or name
                yield Finding(
                    f"{caller} connects to it directly ({place}), which wouldn't wake it",
                    f"Give {caller} the labels {ENABLE}=true and {NEEDS}={needed}, if that service "
                    "can sleep, too",
                )

    def _with_dns_name(self, host: str, stack: str) -> list[ServiceDescription]:
        """Return the services that `host` may mean in a stack. Aliases work across stacks, too."""
        named = self._named.get(host, [])
        return [service for service in named if service.stack == stack] or named

    def _resolve(self, name: str, user: ServiceDescription) -> str:
        """Return the full name of the service that `user` means, or "" if there is none."""
        in_stack = self._by_alias.get((user.stack, name), f"{user.stack}_{name}")
        return next((each for each in (in_stack, name) if each in self._services), "")


def all_needs(needs: Mapping[str, Sequence[str]], name: str) -> set[str]:
    """Return the services that one needs, directly or through others."""
    reached: set[str] = set()
    pending = [*needs[name]]
    while pending:
        if (needed := pending.pop()) not in reached:
            reached.add(needed)
            pending += needs[needed]
    return reached


def forward_auth_hosts(service: ServiceDescription) -> Iterator[str]:
    """Yield the host names in the addresses of the forwardauth middlewares that it defines."""
    for label, address in (*service.labels.items(), *service.container_labels.items()):
        if _is_forward_auth_label(label):
            for in_url, with_port in _hosts_in_text(address[:_MAX_VALUE_CHARS]):
                host = in_url or with_port
                yield host
                if host.count(".") == 1:  # Docker also resolves NAME.NETWORK
                    yield host.partition(".")[0]


def looks_up_peers(service: ServiceDescription) -> bool:
    """Whether it names `tasks.NAME` of itself, which is how the members of a cluster meet."""
    own_names = {service.name, *service.aliases, "{{.Service.Name}}"}
    return any(not own_names.isdisjoint(_task_lookups(text)) for _, text in _texts(service))


def mentioned_hosts(service: ServiceDescription) -> Iterator[tuple[str, str]]:
    """Yield the host names in a service's variables and command, each with its place."""
    for place, text in _texts(service):
        if _is_host_variable(place):
            for host in text.split(","):
                yield host.strip().removeprefix("tasks."), place
        for host in _hosts_in_options(text):
            yield host, place
        for in_url, with_port in _hosts_in_text(text):
            yield in_url or with_port, place


def _texts(service: ServiceDescription) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each variable, and then the command."""
    command = " ".join(word for word in service.arguments if len(word) <= _MAX_VALUE_CHARS)
    variables = [item for item in service.environment.items() if len(item[1]) <= _MAX_VALUE_CHARS]
    for place, template in (*variables, (COMMAND, command)):
        yield place, _STACK_TEMPLATE.sub(lambda _: service.stack, template)
