"""A local controller with a router, replicas and the job service."""

from tests.integration.local.conftest import machine, up

__all__ = ["machine", "up"]
