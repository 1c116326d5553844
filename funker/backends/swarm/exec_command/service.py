"""Chooses where the command of `funker exec` runs.

Its task has the function's constraints, and so it gets the same volumes as a replica.
"""

from __future__ import annotations

from funker.backends.errors import ImageMissing, NoNodeFits
from funker.backends.models import OneOffCommand
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.exec_command import other_node, own_node
from funker.backends.swarm.images import function_images
from funker.backends.swarm.services import placement
from funker.backends.swarm.services.availability import require_undrained
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.temporary_service import EXEC_LABEL, remove_ended_commands


def run(engine: Engine, function: Service, command: OneOffCommand) -> int:
    """Return the command's exit status. Raises `BackendError`."""
    require_undrained(engine)
    own_id: str = engine.require_manager()["Swarm"]["NodeID"]
    template, nodes = function["Spec"]["TaskTemplate"], engine.api.nodes()
    if reason := placement.why_no_node(template, nodes):
        raise NoNodeFits(
            f"can't run a command of {function['Spec']['Name']}: {reason}",
            hint="`funker nodes` shows the state of each node.",
        )
    with engine.errors():
        remove_ended_commands(engine, engine.api.services(filters={"label": EXEC_LABEL}))
    eligible = {node["ID"] for node in placement.eligible_nodes(template, nodes)}
    if own_id in eligible:
        try:
            config = function_images.config_of(engine, container_of(function)["Image"])
        except ImageMissing:
            if eligible == {own_id}:
                raise
        else:
            return own_node.run(engine, function, command, config, own_id)
    return other_node.run(engine, function, command, own_id)
