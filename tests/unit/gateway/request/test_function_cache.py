"""The function cache: which functions the gateway proxies requests to directly."""

from __future__ import annotations

import pytest

from funker.gateway.request.function_cache import FunctionIndex
from funker.protocol.retry_policy import CallPolicy
from funker.protocol.status import FunctionStatus, ReplicaStatus

SERVER = {"visits": True}
ASLEEP = {"http": {"port": 3000}}


@pytest.mark.parametrize(
    ("status", "is_visited"),
    [
        ({}, False),
        (SERVER, True),
        (ASLEEP, True),
        (ASLEEP | {"replicas": [ReplicaStatus()]}, False),
        (SERVER | {"policy": CallPolicy()}, True),
        (SERVER | {"policy": CallPolicy(retries=1)}, False),
        (SERVER | {"policy": CallPolicy(idempotent=True)}, False),
    ],
)
def test_web_servers_without_retries_are_visited(
    status: dict[str, object], is_visited: bool
) -> None:
    known = FunctionIndex({"shop_web": FunctionStatus(names=["web"], **status)})  # type: ignore[arg-type]
    assert known.find("web").is_proxied is is_visited
    assert known.find("shop_web") == known.find("web")


def test_a_name_of_two_functions_or_of_none_says_nothing() -> None:
    public = FunctionStatus(names=["web"], http={"public": True}, visits=True)
    known = FunctionIndex({"a_web": public, "b_web": public})
    assert not known.find("web").is_public
    assert not known.find("other").is_proxied
    assert known.find("a_web").is_public
