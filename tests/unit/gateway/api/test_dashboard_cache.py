from __future__ import annotations

from funker.gateway.api.dashboard_cache import DashboardCache
from funker.jobs.api.responses import accepts_gzip, dashboard_response
from funker.protocol.key_permissions import DASHBOARD_FUNCTION
from funker.protocol.messages import Call


def asked(
    body: bytes = b"{}",
    *,
    credential: str = "ann",
    encoding: str = "",
    of: str = DASHBOARD_FUNCTION,
):
    headers = [["accept-encoding", encoding]] if encoding else []
    http = {"method": "POST", "path": "", "query": "", "headers": headers}
    return Call(id="0" * 32, function=of, credential=credential, http=http, body=body)


def test_an_answer_serves_those_who_ask_the_same_with_the_same_key() -> None:
    now = 0.0
    answers = DashboardCache(lambda: now)
    answer = dashboard_response([1], compress=False, max_age_s=2)
    answers.put(asked(), answer)
    assert answers.get(asked()) is answer
    others = [asked(b"{ }"), asked(credential="joe"), asked(encoding="gzip"), asked(of="add")]
    assert [answers.get(each) for each in others] == [None] * 4
    now = 2.0
    assert answers.get(asked()) is None


def test_answers_are_kept_only_if_they_say_so() -> None:
    answers = DashboardCache()
    answers.put(asked(), dashboard_response([1], compress=False))
    answers.put(asked(of="add"), dashboard_response([1], compress=False, max_age_s=2))
    assert answers.get(asked()) is answers.get(asked(of="add")) is None


def test_only_browsers_get_compressed_answers() -> None:
    assert [accepts_gzip(asked(encoding=each)) for each in ("gzip, br", "br", "")] == [1, 0, 0]
    assert not accepts_gzip(Call(id="0" * 32, function=DASHBOARD_FUNCTION, body=b""))
    long = dashboard_response(["word"] * 1000, compress=True)
    assert dict(long.http["headers"])["content-encoding"] == "gzip"
    assert len(long.body) < 200
