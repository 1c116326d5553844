"""Which functions `funker up` gives a key."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.swarm.open_functions import needs_key

DEPLOYED = "FUNKER_FUNCTION_IMAGE=sha256:abc"
KEY = {"File": {"Name": "funker-client-key"}}


def service(
    *env: str, secret: dict[str, Any] | None = None, stack: str = "", network: str = "funker-id"
) -> Any:
    container = {"Env": [*env], "Secrets": [secret] if secret else []}
    return {
        "Spec": {
            "Labels": {"com.docker.stack.namespace": stack} if stack else {},
            "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": network}]},
        }
    }


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        pytest.param(service(DEPLOYED), True, id="deployed before up"),
        pytest.param(service(DEPLOYED, secret={"File": {"Name": "db"}}), True, id="other secret"),
        pytest.param(service(DEPLOYED, secret=KEY), False, id="has a key"),
        pytest.param(service(DEPLOYED, "FUNKER_KEY_FILE=/key"), False, id="has a key file"),
        pytest.param(service(DEPLOYED, "FUNKER_ROUTER=direct"), False, id="asked for none"),
        pytest.param(service(DEPLOYED, stack="shop"), False, id="of a stack"),
        pytest.param(service(), False, id="created by hand"),
        pytest.param(service(DEPLOYED, network="other"), False, id="couldn't reach the router"),
    ],
)
def test_only_functions_that_funker_deployed_without_a_key_get_one(
    function: Any, expected: bool
) -> None:
    assert needs_key(function, ["funker-id"]) is expected
