"""A local controller with a router, replicas and the job service."""

from tests.integration.local.conftest import machine, running_machine

__all__ = ["machine", "running_machine"]
