"""The services that `funker adopt` examines, from a swarm or from stack files. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

from funker.adoption.docker_check import DockerCheck
from funker.adoption.service import ServiceDescription

#: Matches the constraints that are likely to select a single node.
selects_node = re.compile(r"\s*(?!node\.(?:role|platform))[^=!]+==").match


class LabelLayout(NamedTuple):
    """How a service's labels are written in its stack file."""

    is_mapping: bool = False
    #: The indentation of the service's name, `deploy:`, `labels:` and each label.
    indents: tuple[int, int, int, int] = (2, 4, 6, 8)
    #: Whether the place for new labels is in an anchor, an alias or brackets.
    needs_rewrite: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class InventoryItem:
    """A service, with the properties that matter for advice but not for the reconciler."""

    description: ServiceDescription
    #: In bytes for each replica. 0 if there is none.
    memory_limit: int = 0
    memory_reservation: int = 0
    #: `any`, `on-failure` or `none`.
    restart_condition: str = "any"
    #: The full names in `depends_on`, which only a file has.
    depends_on: tuple[str, ...] = ()
    #: The networks that its own stack defines.
    private_networks: tuple[str, ...] = ()
    #: The paths of the image's `VOLUME`s without a mount. Empty if the image isn't available.
    unmounted_volumes: tuple[str, ...] = ()
    #: Some files that a container has written since its start. Empty if none could be checked.
    written_files: tuple[str, ...] = ()
    #: Why the search for such files has failed.
    check_error: str = ""
    #: False for functions, the controller's components, and stand-ins for other stacks.
    is_adoptable: bool = True
    #: Whether no constraint keeps it from a node that is unknown, or that joins later.
    may_have_more_nodes: bool = False
    #: The host name of the only node that can run it now. Empty if there isn't exactly one.
    only_node: str = ""
    docker_check: DockerCheck = DockerCheck()  # noqa: RUF009  # immutable
    layout: LabelLayout = LabelLayout()  # noqa: RUF009  # immutable

    @property
    def name(self) -> str:
        return self.description.name


@dataclass(frozen=True, slots=True)
class Inventory:
    items: tuple[InventoryItem, ...]
    #: Empty if there is no gateway, or if its networks are unknown.
    gateway_networks: frozenset[str] = frozenset()
    #: The middlewares that a file uses, and that are assumed to be defined in another stack.
    assumed_middlewares: tuple[str, ...] = ()
