"""Adapts archived services, versions and settings to the new swarm. Pure.

Every Docker object has a new ID there. A node is matched by its host name. What the restore writes
to this node's disk, such as images and certificates, ties its users to this node.
"""

from __future__ import annotations

import base64
import copy
import json
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any, cast

from funker.backends.labelled_store import ALERTS_LABEL
from funker.backends.swarm.backup.swarm_state import SwarmState, is_version
from funker.backends.swarm.engine.objects import Node, ServiceSpec, TaskTemplate
from funker.backends.swarm.services.home_label import home_constraints, set_home_constraints
from funker.backends.swarm.services.network import DEFAULT_MTU
from funker.backends.swarm.services.placement import eligible_nodes, hostname
from funker.backends.swarm.services.service_reader import constraints_of, desired_replicas
from funker.backends.swarm.volumes.rule import Homes, governed_mounts
from funker.notifications import stored_state

_NODE_CONSTRAINT = "node.id=="


class Relocation:
    """`image_ids` has the loaded images' new IDs, by their IDs in the archive."""

    def __init__(
        self,
        state: SwarmState,
        nodes: Sequence[Node],
        local_node: Node,
        image_ids: Mapping[str, str],
        saved_volumes: Collection[str] = (),
    ) -> None:
        self._saved_volumes = saved_volumes
        self._state = state
        self._nodes = nodes
        self._local_node = local_node
        ids_by_name = {hostname(node): str(node["ID"]) for node in nodes}
        node_ids = {
            id: ids_by_name[name] for id, name in state.nodes.items() if name in ids_by_name
        }
        self._replacements = {**node_ids, **image_ids}
        #: What the operator should know about the results so far.
        self.warnings: list[str] = []

    def config(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Return a config's spec. A stored version gets the new IDs, so that a rollback works."""
        if is_version(spec):
            content = self._with_new_ids(base64.b64decode(spec["Data"]).decode()).encode()
        elif ALERTS_LABEL in (spec.get("Labels") or {}):
            content = stored_state.restored(base64.b64decode(spec["Data"]), time.time())
        else:
            return dict(spec)
        return {**spec, "Data": base64.b64encode(content).decode()}

    def service(
        self, archived: Mapping[str, Any], ids: Mapping[str, Mapping[str, str]]
    ) -> ServiceSpec:
        """Return a service's spec. `ids` has the IDs of each `Secret`, `Config` and `Network`."""
        spec: ServiceSpec = json.loads(self._with_new_ids(json.dumps(archived)))
        template = spec["TaskTemplate"]
        for secret in template["ContainerSpec"].get("Secrets") or ():
            secret["SecretID"] = ids["Secret"][secret["SecretName"]]
        for config in template["ContainerSpec"].get("Configs") or ():
            config["ConfigID"] = ids["Config"][config["ConfigName"]]
        self._attach(spec, ids["Network"])
        homes = home_constraints(spec)
        image = archived["TaskTemplate"]["ContainerSpec"]["Image"]
        if image.startswith("sha256:") or image in self._state.images:
            self._pin_to_local_node(spec)
        set_home_constraints(spec, homes)
        if homes and not governed_mounts(spec).keys() <= {*self._saved_volumes}:
            self.warnings.append(
                f"{spec['Name']} waits unless its node still has the data that the archive lacks. "
                "After you have restored that, run `funker volume home NAME NODE`"
            )
        if not eligible_nodes({}, Homes(nodes=self._nodes).allowed(spec)):
            requirements = " and ".join(constraints_of(spec)) or "its platform"
            self.warnings.append(f"{spec['Name']} can't run until a node matches {requirements}")
        return spec

    def gateway(self, network_ids: Mapping[str, str]) -> ServiceSpec | None:
        """Return an operator's changes of the gateway, with at most one replica for each node."""
        if self._state.gateway is None:
            return None
        spec = cast(ServiceSpec, copy.deepcopy(self._state.gateway))
        self._attach(spec, network_ids)
        replicas = min(desired_replicas(spec) or 0, len(eligible_nodes({}, self._nodes)))
        return {**spec, "Mode": {"Replicated": {"Replicas": replicas}}}

    def settings(self) -> dict[str, str]:
        """Return the settings for `funker up`, with the pause."""
        settings = {name: self._with_new_ids(text) for name, text in self._state.settings.items()}
        settings.pop("FUNKER_DOCKER_SOCKET", None)
        if int(settings.get("FUNKER_MTU", 0)) > DEFAULT_MTU:  # these links may lack jumbo frames
            del settings["FUNKER_MTU"]
        settings.pop("FUNKER_REGISTRY_PLACEMENT", None)  # its data is restored on this node
        for name in (
            "FUNKER_PLACEMENT",
            "FUNKER_ANCHOR_PLACEMENT",
            "FUNKER_JOBS_PLACEMENT",
            "FUNKER_CADDY_PLACEMENT",
        ):
            placement: TaskTemplate = {"Placement": {"Constraints": [settings.get(name, "")]}}
            if not eligible_nodes(placement, [self._local_node]):
                constraint = settings.pop(name, "")
                self.warnings.append(f"{name}={constraint} is dropped: this node doesn't match it")
        self._reduce_https_nodes(settings)
        settings.pop("FUNKER_BACKUP_PLACEMENT", None)
        if (directory := settings.get("FUNKER_BACKUP", "")).startswith("/"):
            name = hostname(self._local_node)
            settings["FUNKER_BACKUP_PLACEMENT"] = f"node.hostname=={name}"
            self.warnings.append(f"scheduled backups need the directory {directory} on {name}")
        for name in ("FUNKER_CADDY_IMAGE", "FUNKER_REGISTRY_IMAGE"):
            image = self._state.settings.get(name, "")
            if image.startswith("sha256:") and image not in self._state.images:
                del settings[name]
                self.warnings.append(
                    f"the archive lacks the image of {name}: the default is used unless you set it"
                )
        available = len(eligible_nodes({}, self._nodes))
        if int(settings.get("FUNKER_GATEWAYS", 1)) > available:
            settings["FUNKER_GATEWAYS"] = str(available)
            self.warnings.append(f"--gateways is reduced to {available}, the number of nodes")
        return {**settings, "FUNKER_PAUSED": "1"}

    def _reduce_https_nodes(self, settings: dict[str, str]) -> None:
        """Limit `--https-nodes` to the nodes that can run Caddy."""
        names = ("FUNKER_PLACEMENT", "FUNKER_CADDY_PLACEMENT")
        constraints = [settings.get(name, "") for name in names]
        available = len(eligible_nodes({"Placement": {"Constraints": constraints}}, self._nodes))
        if int(settings.get("FUNKER_HTTPS_NODES", 1)) > available:
            settings["FUNKER_HTTPS_NODES"] = str(available)
            self.warnings.append(f"--https-nodes is reduced to {available}, the number of nodes")

    def _attach(self, spec: ServiceSpec, network_ids: Mapping[str, str]) -> None:
        """Replace the IDs of a spec's networks with the new ones, which are keyed by name."""
        template = spec["TaskTemplate"]
        for attachment in (*(template.get("Networks") or ()), *(spec.get("Networks") or ())):
            name = self._state.networks[attachment["Target"]]["Name"]
            attachment["Target"] = network_ids.get(name, name)

    def _pin_to_local_node(self, spec: ServiceSpec) -> None:
        """Pin a service as a deploy does if only this node has the image."""
        constraints = constraints_of(spec)
        others = [text for text in constraints if not text.startswith(_NODE_CONSTRAINT)]
        if others != constraints or len(self._nodes) > 1:
            pinned = sorted([*others, f"{_NODE_CONSTRAINT}{self._local_node['ID']}"])
            template = spec["TaskTemplate"]
            template["Placement"] = {**(template.get("Placement") or {}), "Constraints": pinned}

    def _with_new_ids(self, text: str) -> str:
        """Replace IDs of nodes and images. Both are long and random, so they match nothing else."""
        for old, new in self._replacements.items():
            text = text.replace(old, new)
        return text
