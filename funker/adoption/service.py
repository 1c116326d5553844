"""The properties of a swarm service that matter for adopting it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from funker.spec.attachments import bind_holds_data

#: The label in which `docker stack deploy` names the image. `docker service update` keeps it.
STACK_IMAGE = "com.docker.stack.image"


class DataMount(NamedTuple):
    """A volume or a bind mount."""

    target: str
    #: The volume's name or the host's path. Empty for an anonymous volume.
    source: str = ""
    is_bind: bool = False
    is_read_only: bool = False
    #: Whether it is a cluster volume, which the swarm itself brings to a task's node.
    is_shared: bool = False
    #: The option `type` of a volume's driver.
    file_system: str = ""

    @property
    def is_written_by_all(self) -> bool:
        """Whether several replicas would write to the same files."""
        is_data = not self.is_bind or bind_holds_data(self.source, read_only=False)
        return bool(self.source) and is_data and not (self.is_read_only or ".Task." in self.source)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceDescription:
    #: The full name, like `shop_web`.
    name: str
    stack: str = ""
    image: str = ""
    #: The labels of the service, which a stack file has under `deploy:`.
    labels: Mapping[str, str] = field(default_factory=dict)
    container_labels: Mapping[str, str] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict)
    #: The entrypoint and the command.
    arguments: tuple[str, ...] = ()
    #: False for global services and jobs.
    is_replicated: bool = True
    #: The count that its owner has written.
    replicas: int = 1
    #: Whether `funker scale NAME=0` has stopped it.
    is_stopped: bool = False
    #: In cores.
    cpu_limit: float | None = None
    mounts: tuple[DataMount, ...] = ()
    #: The paths at which it mounts configs and secrets.
    files: tuple[str, ...] = ()
    #: The target ports that are published on the nodes.
    published_ports: tuple[int, ...] = ()
    #: False with `endpoint_mode: dnsrr`.
    has_virtual_ip: bool = True
    #: The full names of its networks.
    networks: tuple[str, ...] = ()
    #: Its other DNS names, including the short name in its stack.
    aliases: tuple[str, ...] = ()
    #: The number of nodes that satisfy its placement constraints.
    node_count: int = 1
