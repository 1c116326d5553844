"""An oversized message affects only its own call, on either side of the router."""

from __future__ import annotations

import pytest

import funker
from tests.integration.router.router_process import RouterProcess

MIB = 1024 * 1024
CODE = """
def handle(data: bytes = b"", result_size: int = 0):
    return bytes(result_size) or len(data)
"""


def test_a_body_above_the_functions_limit_leaves_the_function_in_service(router, start_replica):
    start_replica(
        CODE, name="small", FUNKER_MAX_BODY="1000", FUNKER_ISOLATION="process", **router.variables
    )
    small = funker.function("small")
    for _ in range(2):
        with pytest.raises(funker.PayloadTooLarge, match="the limit of small is 1000") as caught:
            small(bytes(4 * MIB))
        assert caught.value.retry_safe
        assert small(bytes(1000)) == 1000


def test_a_result_above_the_callers_limit_leaves_its_other_calls_alone(
    router, start_replica, threads, monkeypatch
):
    start_replica(
        CODE, name="large", FUNKER_ISOLATION="process", FUNKER_SLOTS="4", **router.variables
    )
    monkeypatch.setenv("FUNKER_MAX_BODY", str(MIB))
    large = funker.function("large")
    others = [threads.submit(large, result_size=MIB) for _ in range(8)]
    with pytest.raises(funker.PayloadTooLarge, match=f"{8 * MIB} bytes, the limit is {MIB}"):
        large(result_size=8 * MIB)
    assert {len(other.result()) for other in others} == {MIB}


@pytest.fixture
def limited_router(tmp_path, environment, monkeypatch):
    """A router with a limit of 1 MiB."""
    router = RouterProcess(tmp_path, environment, FUNKER_MAX_BODY=str(MIB))
    for name, value in router.variables.items():
        monkeypatch.setenv(name, value)
    yield router
    router.close()


def test_a_body_above_the_routers_limit_is_not_sent(limited_router, start_replica):
    start_replica(CODE, name="work", FUNKER_ISOLATION="process", **limited_router.variables)
    work = funker.function("work")
    with pytest.raises(funker.PayloadTooLarge, match=f"{4 * MIB} bytes, and .* takes {MIB}"):
        work(bytes(4 * MIB))
    assert work(bytes(MIB)) == MIB
    with pytest.raises(funker.PayloadTooLarge, match=f"the limit is {MIB}"):
        work(result_size=4 * MIB)
    assert work(b"1") == 1
