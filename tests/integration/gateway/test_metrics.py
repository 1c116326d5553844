"""`/metrics` of a real gateway."""

from __future__ import annotations

from collections.abc import Callable

from tests.integration.client.conftest import RouterProcess
from tests.integration.gateway.conftest import Gateway


def test_without_a_router_metrics_are_unavailable(
    router: RouterProcess, start_gateway: Callable[..., Gateway]
) -> None:
    router.stop()
    gateway = start_gateway(**{"server.FailoverTransport.wait_s": 0.1})
    response = gateway("/metrics", authorization="Bearer any")
    assert response.status == 503
    assert b"no router at" in response.body
    gateway.stop()  # fails if the log has a traceback
