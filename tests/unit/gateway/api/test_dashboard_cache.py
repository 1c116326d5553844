from __future__ import annotations

from funker.gateway.api.dashboard_cache import DashboardCache
from funker.jobs.api.responses import accepts_gzip, dashboard_response
from funker.protocol.key_permissions import DASHBOARD_FUNCTION
from funker.protocol.messages import Call


def dashboard_call(
    body: bytes = b"{}",
    *,
    credential: str = "ann",
    encoding: str = "",
    function: str = DASHBOARD_FUNCTION,
):
    headers = [["accept-encoding", encoding]] if encoding else []
    http = {"method": "POST", "path": "", "query": "", "headers": headers}
    return Call(id="0" * 32, function=function, credential=credential, http=http, body=body)


def test_a_response_is_cached_per_request_and_credential_until_it_expires() -> None:
    now = 0.0
    cache = DashboardCache(lambda: now)
    response = dashboard_response([1], compress=False, max_age_s=2)
    cache.put(dashboard_call(), response)
    assert cache.get(dashboard_call()) is response
    others = [
        dashboard_call(b"{ }"),
        dashboard_call(credential="joe"),
        dashboard_call(encoding="gzip"),
        dashboard_call(function="add"),
    ]
    assert [cache.get(call) for call in others] == [None] * 4
    now = 2.0
    assert cache.get(dashboard_call()) is None


def test_only_dashboard_responses_with_a_max_age_are_cached() -> None:
    cache = DashboardCache()
    cache.put(dashboard_call(), dashboard_response([1], compress=False))
    cache.put(dashboard_call(function="add"), dashboard_response([1], compress=False, max_age_s=2))
    assert cache.get(dashboard_call()) is cache.get(dashboard_call(function="add")) is None


def test_responses_are_compressed_only_if_the_client_accepts_gzip() -> None:
    assert [
        accepts_gzip(dashboard_call(encoding=encoding)) for encoding in ("gzip, br", "br", "")
    ] == [1, 0, 0]
    assert not accepts_gzip(Call(id="0" * 32, function=DASHBOARD_FUNCTION, body=b""))
    long = dashboard_response(["word"] * 1000, compress=True)
    assert dict(long.http["headers"])["content-encoding"] == "gzip"
    assert len(long.body) < 200
