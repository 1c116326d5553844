"""Tells the reconciler's temporary services from all others.

The reconciler creates them on its own schedule: to check or pull the images of a node, to prune old
images, and to hold volumes. So a test that compares or counts all services has to leave them out.
"""

from __future__ import annotations

from docker import DockerClient
from docker.models.services import Service

from funker.backends.swarm.images import pruning_job
from funker.backends.swarm.temporary_service import NODE_JOB_LABEL, NODE_JOB_NAME
from funker.backends.swarm.volumes import guard


def lasting_services(manager: DockerClient) -> list[Service]:
    """Return all services but the temporary ones."""
    return [
        service
        for service in manager.services.list()
        if NODE_JOB_LABEL not in service.attrs["Spec"]["Labels"] and not is_temporary(service.name)
    ]


def is_temporary(name: str) -> bool:
    """Whether a service, container or config belongs to one of those services."""
    return name.startswith((NODE_JOB_NAME, pruning_job.NAME, guard.NAME))
