"""Two labels make an ordinary service sleep, and a request wakes it."""

from __future__ import annotations

import pytest
from docker import DockerClient

from tests.swarm.test_smoke import check_service_sleeps_and_wakes


@pytest.mark.promise("adopt")
@pytest.mark.usefixtures("control_plane")
def test_an_adopted_service_sleeps_and_wakes_on_a_request(engine: DockerClient, name: str) -> None:
    check_service_sleeps_and_wakes(engine, name)
