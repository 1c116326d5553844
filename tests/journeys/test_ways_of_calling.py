"""A status and a value mean the same for every way of calling."""

import json
import urllib.request
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

import funker
from funker.protocol.messages import JSON
from tests.journeys import calling_ways
from tests.journeys.calling_ways import DIRECT_WAYS, WORKFLOW_WAYS
from tests.waiting import WAIT_TIMEOUT_S, until

pytestmark = pytest.mark.parametrize("platform", ["local"], indirect=True)

#: The public names that make no call, or that `test_signals_events_and_callbacks…` covers.
OTHER_NAMES = {
    *("ChildJob", "Function", "Request", "Response", "Step", "after_fork", "aio", "from_lambda"),
    *("handle", "idempotency_key", "job_id", "job_info", "patched", "progress", "publish", "sleep"),
    *("subscriber", "typed", "wait_for", "Function.request", "Function.upload"),
    "File",
}
PYTHON = """
    import funker

    def handle(status=200, value=None, is_streamed=False, fails_once=False):
        if fails_once and funker.job_info().attempt > 1:
            return "retried"
        if value == "refuse":
            raise funker.CallerError("no", status=status, headers={"X-Reason": "test"})
        body = {"value": value, "seen": repr(value)}
        body = iter([body]) if is_streamed else body
        return funker.Response(body, status=status, headers={"X-Reason": "test"})
"""
JAVASCRIPT = """
const VALUES = {map: new Map([[1, 2]]), response: new Response('no'), date: new Date(0), nan: NaN}

export async function handle({status = 200, child, step: kind, result, echo}, {step, startChild}) {
  if (echo !== undefined) return {echo}
  if (kind) return step('make', () => ({value: VALUES[kind]}))
  if (result) return {value: VALUES[result]}
  if (!child) return Response.json({value: null}, {status, headers: {'X-Reason': 'test'}})
  const job = await startChild('child', child, {status})
  return job.result().catch(async ({status, response}) => [status, await response.json()])
}
"""
RECEIVER = """
    import funker

    @funker.subscriber("values")
    def on_event(values):
        return repr(values)

    def handle(value=None, state=None, **_):
        return repr(value) if state else funker.wait_for("values", within=60)
"""
STEPS = """
    import funker

    def handle(status):
        policy = funker.Step("pay", retries=1, backoff=0.01)
        funker.step(policy, funker.call, "py", status=status)
"""
PRICE = """
    import decimal

    def handle():
        return {17: decimal.Decimal("1.10")}
"""
STATUSES = [200, 201, 303, 399, 400, 402, 404, 408, 429, 499, 500, 503]
VALUES = [
    {"plain": [1, 2.5, None, True, "é", "data:;base64,AA=="]},
    b"\x89PNG\xff",
    bytearray(b"a"),
    Decimal("1.10"),
    date(2030, 1, 2),
    time(9, 30),
    datetime(2030, 1, 2, tzinfo=UTC),
    datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1),
    timedelta(days=-1, microseconds=1),
    UUID(int=7),
    (1, ("a", [2])),
    {3},
    frozenset({(1, 2)}),
    {17: 950, None: 1, (1, 2): date(2030, 1, 2)},
]
all_ways = pytest.mark.parametrize("way", [*DIRECT_WAYS, *WORKFLOW_WAYS])


@pytest.fixture(scope="module", autouse=True)
def functions(platform):
    javascript = platform.sources / "js"
    javascript.mkdir()
    (javascript / "handler.mjs").write_text(JAVASCRIPT)
    python = {"py": PYTHON, "receiver": RECEIVER, "steps": STEPS, "price": PRICE}
    python["ways"] = Path(calling_ways.__file__).read_text()
    for source in (*(platform.write(code, name) for name, code in python.items()), javascript):
        platform.funker.ok("deploy", source, "--public", "--isolation=none")


def outcomes(way, name, cases):
    if way in WORKFLOW_WAYS:
        return funker.submit("ways", way=way, name=name, cases=cases).result(WAIT_TIMEOUT_S)
    return [calling_ways.outcome(lambda case=case: DIRECT_WAYS[way](name, case)) for case in cases]


@pytest.mark.usefixtures("platform")
def test_the_tables_have_every_public_name():
    def methods(cls, prefix):
        return {f"{prefix}.{name}" for name, item in vars(cls).items() if callable(item)}

    errors = {name for name in funker.__all__ if isinstance(getattr(funker, name), type)}
    errors = {name for name in errors if issubclass(getattr(funker, name), Exception)}
    names = {*funker.__all__} - errors
    names |= methods(funker.Function, "Function") | methods(funker.aio.Client, "aio.Client")
    own = (name for name, item in vars(funker.aio).items() if name != "Client" and callable(item))
    names |= {f"aio.{name}" for name in own if getattr(funker.aio, name).__module__ == "funker.aio"}
    public = {name for name in names if "._" not in name}
    assert public == {*DIRECT_WAYS, *WORKFLOW_WAYS, *OTHER_NAMES}


@all_ways
@pytest.mark.parametrize("name", ["py", "js"])
def test_a_status_of_400_or_more_is_a_failure_with_the_response(way, name):
    body = {"value": None, "seen": "None"} if name == "py" else {"value": None}
    is_stream = way in ("stream", "aio.Client.stream") and name == "py"
    expected = [
        body if status < 400 else ["failed", status, "test", [body] if is_stream else body]
        for status in STATUSES
    ]
    assert outcomes(way, name, [{"status": status} for status in STATUSES]) == expected


@all_ways
def test_a_caller_error_has_the_response_that_http_clients_get(way):
    body = {"error": "bad_request", "message": "no", "hint": ""}
    cases = [{"status": 404, "value": "refuse"}]
    assert outcomes(way, "py", cases) == [["failed", 404, "test", body]]


@all_ways
def test_a_value_arrives_and_returns_as_it_was_sent(way):
    results = outcomes(way, "py", [{"value": value} for value in VALUES])
    assert repr(results) == repr([{"value": value, "seen": repr(value)} for value in VALUES])


def test_signals_events_and_callbacks_keep_their_values(platform):
    waiting = funker.submit("receiver")
    waiting.signal("values", VALUES)
    assert repr(waiting.result(WAIT_TIMEOUT_S)) == repr(VALUES)
    funker.publish("values", {"values": VALUES})
    funker.function("py").later(callback="receiver").submit(value=VALUES)

    def results():
        jobs = platform.funker.ok("jobs", "ls", "receiver", "--json").json
        others = [job["id"] for job in jobs if job["id"] != waiting.id]
        return len(others) == 2 and {funker.Job(id).result(WAIT_TIMEOUT_S) for id in others}

    assert until(results) == {repr(VALUES), repr({"value": VALUES, "seen": repr(VALUES)})}


def test_other_callers_and_languages_get_plain_json(platform):
    job = funker.submit("py", value=Decimal("1.10"))
    job.result(WAIT_TIMEOUT_S)
    assert platform.funker.ok("jobs", "result", job.id).json["value"] == "1.10"
    assert funker.call("js", echo={17: (b"a",)}) == {
        "echo": {"17": ["data:application/octet-stream;base64,YQ=="]}
    }
    with urllib.request.urlopen(f"{platform.url}/function/price", None, WAIT_TIMEOUT_S) as response:
        assert (response.headers["content-type"], response.read()) == (JSON, b'{"17":"1.10"}')


@pytest.mark.parametrize("status", [404, 408, 429, 503])
def test_jobs_and_steps_retry_no_4xx_but_408_and_429(platform, status):
    job = funker.function("py").later(retries=1).submit(status=status, fails_once=True)
    if status == 404:
        with pytest.raises(funker.CallerError, match=r"py responded with status 404: .*seen"):
            job.result(WAIT_TIMEOUT_S)
        assert (job.status()["state"], job.status()["attempt"]) == ("dead", 1)
    else:
        assert job.result(WAIT_TIMEOUT_S) == "retried"
    workflow = funker.submit("steps", status=status)
    with pytest.raises(funker.FunctionError, match=f"responded with status {status}"):
        workflow.result(WAIT_TIMEOUT_S)
    assert workflow.steps()[0]["failures"] == (1 if status == 404 else 2)


@pytest.mark.parametrize("status", [402, 503])
def test_http_clients_and_commands_get_the_response_of_a_failure(platform, status):
    body = {"value": None, "seen": "None"}
    with urllib.request.urlopen(
        f"{platform.url}/async-function/py?status={status}", b"", WAIT_TIMEOUT_S
    ) as accepted:
        paths = [f"/function/py?status={status}", f"{accepted.headers['location']}/result?wait=30s"]
    for path in paths:
        code, text = platform.request(path)
        assert (code, json.loads(text)) == (status, body)
    job = funker.submit("py", status=status)
    for command in (("call", "py", f"status={status}"), ("jobs", "result", job.id)):
        ran = platform.funker(*command)
        assert (ran.code, json.loads(ran.stdout)) == (1, body)


@pytest.mark.parametrize("status", [402, 503])
def test_a_javascript_parent_gets_the_response_of_its_child(status):
    job = funker.submit("js", child="py", status=status)
    assert job.result(WAIT_TIMEOUT_S) == [status, {"value": None, "seen": "None"}]


@pytest.mark.parametrize("kind", ["map", "response", "date", "nan"])
def test_javascript_refuses_what_json_cannot_restore(kind):
    problem = "JSON can't restore the .* at 'value'|NaN is not valid JSON"
    with pytest.raises(funker.FunctionError, match=problem):
        funker.submit("js", step=kind).result(WAIT_TIMEOUT_S)
    if kind == "date":  # its `toJSON` says how other programs get it
        assert funker.call("js", result=kind) == {"value": "1970-01-01T00:00:00.000Z"}
    else:
        with pytest.raises(funker.FunctionError, match=problem):
            funker.call("js", result=kind)


def test_javascript_gets_the_query_beside_the_body_and_numbers_that_print_back(platform):
    assert (
        platform.request("/function/js?echo=1.0", "{}", "application/json")[1] == '{"echo":"1.0"}'
    )
    assert platform.funker.ok("call", "js", "echo=1.10").json == {"echo": "1.10"}
    assert platform.funker.ok("call", "js", "echo=1.5").json == {"echo": 1.5}
