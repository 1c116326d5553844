"""A lab's engine reaches no registry outside the lab."""

import docker.errors
import pytest

from tests.cluster import require_lab


def test_a_pull_from_outside_the_lab_s_subnet_ends_at_a_closed_port(engine):
    require_lab(engine)
    # The engine's own bridge, so that no packet leaves the lab even if the test fails.
    (addresses,) = engine.networks.get("bridge").attrs["IPAM"]["Config"]
    network, _, _ = addresses["Subnet"].rpartition(".")
    with pytest.raises(docker.errors.APIError, match=r"proxyconnect tcp: dial tcp 127\.0\.0\.1"):
        engine.images.pull(f"{network}.1:9/none:1")
