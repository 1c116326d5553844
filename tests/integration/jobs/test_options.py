"""Each option of a job is honoured, or gets a warning or an error when it is given.

The options come from the request's model, so a new one fails here until it is in the tables.
"""

import inspect
import itertools
import time
import warnings
from base64 import b64encode
from datetime import UTC, datetime

import pytest

import funker
from funker.cli.commands.jobs.group import submit as submit_command
from funker.client import jobs_api
from funker.jobs.api.job_requests import OPTION_NAMES, Submit
from funker.jobs.queue.store import Store
from funker.spec import CallPolicy
from tests.integration.local.conftest import TemporaryMachine
from tests.waiting import WAIT_TIMEOUT_S

INPUT = {"function", "value", "body", "content_type"}
#: Two fields are no options of users. They mark the jobs of `funker jobs run` and of a group.
OPTIONS = sorted(Submit.model_fields.keys() - INPUT - {"manual_run", "group"})
YEAR_S = 365 * 86400
#: By option: an ordinary value, and the extremes with which a job still runs at once.
VALUES = {
    "at": ["2001-01-01T00:00:00Z", "0001-01-02T00:00:00Z", "1970-01-01T00:00:00Z"],
    "at_once": [3, 1, 1_000_000],
    "callback": ["note"],
    "deadline": [600, 999 * YEAR_S],
    "debounce": ["order", "é" * 200],
    "delay": [0.01, 0, 1e-9],
    "idempotency_key": ["order", "é" * 200],
    "idempotent": [True, False],
    "priority": [5, -1_000_000, 1_000_000],
    "retries": [3, 0, 1_000_000],
    "share": ["acme", "é" * 200],
    "timeout": [30, 60],
}
HANDLER = """
def handle(fail="", **_):
    if fail:
        with open(fail, "a") as file:
            file.write("x")
        raise ValueError("on purpose")
    return 1
"""
_numbers = itertools.count()


@pytest.fixture(scope="module")
def controller():
    with TemporaryMachine() as machine:
        machine.up()
        machine.deploy(HANDLER, "add", isolation="none", slots=4)
        machine.deploy(HANDLER, "note", isolation="none", calls=CallPolicy(retries=1, backoff=0.01))
        yield machine


@pytest.fixture
def machine(controller, monkeypatch):
    monkeypatch.setenv("FUNKER_STATE_DIR", str(controller.root))
    monkeypatch.setenv("FUNKER_ROUTER", controller.state.router_endpoint)
    return controller


def submit(**fields):
    return funker.call("funker.jobs", do="submit", **{"function": "add"} | fields)


def unique(fields):
    """Keep jobs from replacing each other, and add the key that a concurrency limit needs."""
    keys = {
        name: f"{fields[name]}{next(_numbers)}"
        for name in {"debounce", "idempotency_key"} & {*fields}
    }
    return ({"share": "acme"} if "at_once" in fields else {}) | fields | keys


def test_each_way_of_submitting_has_each_option():
    def parameters(*functions):
        return {name for function in functions for name in inspect.signature(function).parameters}

    public = {OPTION_NAMES.get(name, name) for name in OPTIONS}
    assert sorted(VALUES) == OPTIONS
    assert {*OPTIONS} <= parameters(jobs_api.submit)
    assert public <= parameters(funker.function, funker.function("add").later)
    assert public <= parameters(submit_command)


def test_a_job_runs_with_each_extreme_value_and_each_pair_of_options(machine):
    singles = [{name: value} for name in OPTIONS for value in VALUES[name]]
    pairs = [
        {name: VALUES[name][0] for name in pair}
        for pair in itertools.combinations(OPTIONS, 2)
        if pair != ("at", "delay")  # refused
    ]
    submitted = [(fields, submit(**fields)) for fields in map(unique, singles + pairs)]
    store = Store(str(next(machine.root.rglob("jobs.db"))))
    for fields, reply in submitted:
        assert "warnings" not in reply, fields
        assert funker.Job(reply["id"]).result(timeout=WAIT_TIMEOUT_S) == 1, fields
        stored, _ = store.options(reply["id"])
        for name in fields.keys() & {*stored._fields}:
            assert getattr(stored, name) == fields[name]
    store.close()


@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ({"timeout": 61}, "capped at the 60 s of add"),
        ({"timeout": 0}, "doesn't turn the timeout off"),
    ],
    ids=str,
)
def test_an_option_without_its_effect_gets_a_warning(machine, fields, warning):
    reply = submit(**fields)
    (text,) = reply["warnings"]
    assert warning in text


refused = pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"deadline": 0}, "would never run: it is due in 0 s, and its deadline is in 0 s"),
        ({"deadline": 60, "delay": 60}, "would never run: it is due in 60 s"),
        ({"deadline": 1, "delay": 49 * YEAR_S}, "would never run"),
        ({"deadline": 1, "at": "9999-01-01T00:00:00Z"}, "would never run"),
        ({"deadline": 0, "at": "2001-01-01T00:00:00Z"}, "would never run"),
        ({"value": {}, "body": b64encode(b"{}").decode()}, "value: there is also a body"),
    ],
    ids=str,
)


@refused
def test_contradictory_fields_are_refused_and_change_nothing(machine, fields, message):
    keys = unique({"debounce": "order"})
    earlier = submit(delay="1d", **keys)["id"]
    with pytest.raises(funker.FunctionError, match=message):
        submit(**fields, **keys)
    with pytest.raises(funker.FunctionError, match=message):
        funker.call("funker.jobs", do="submit_many", jobs=[{"function": "add", **fields}])
    (newest,) = funker.call("funker.jobs", do="ls", limit=1)
    assert (newest["id"], newest["state"]) == (earlier, "waiting")


@refused
def test_a_stored_job_is_found_by_its_key_whatever_the_other_fields(machine, fields, message):
    key = unique({"idempotency_key": message})
    assert submit(**key)["id"] == submit(**key, **fields)["id"]


def test_a_signal_with_a_value_and_a_body_is_refused(machine):
    id = submit(delay="1d")["id"]
    with pytest.raises(funker.FunctionError, match="value: there is also a body"):
        funker.call("funker.jobs", do="answer", id=id, name="go", value=1, body="Mg==")
    assert funker.Job(id).steps() == []


@pytest.mark.parametrize("name", sorted({*OPTIONS} - {"idempotency_key"}))
def test_a_duplicate_gets_a_warning_only_for_an_option_that_differs(machine, name):
    later = {"at": datetime.fromtimestamp(time.time() + 999, UTC).isoformat(), "delay": 999}
    fields = unique({name: later.get(name, VALUES[name][0])})
    first = submit(idempotency_key=f"same-{name}", **fields)
    assert submit(idempotency_key=f"same-{name}", **fields) == first
    first = submit(idempotency_key=f"other-{name}")
    second = submit(idempotency_key=f"other-{name}", **fields)
    assert second["id"] == first["id"]
    ignored = "start time" if name in later else OPTION_NAMES.get(name, name)
    assert ignored in second["warnings"][0].partition("Ignored: ")[2]


def test_a_job_with_an_address_is_refused(machine):
    with pytest.raises(TypeError, match="a job can't have an `address`"):
        funker.function("add", address="localhost").submit()


def test_each_client_shows_the_warnings(machine):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        funker.function("add", timeout=61).submit()
    assert [(str(warning.message)[:11], warning.filename) for warning in caught] == [
        ("the timeout", __file__),
    ]
    done = machine.funker.ok("submit", "add", "--delay", "1h", "--timeout", "1h")
    assert "warning: the timeout of 3600 s is capped" in done.stderr
    assert funker.Job(done.stdout.strip()).status()["state"] == "waiting"


def test_the_retries_of_function_and_job_multiply(machine, tmp_path):
    job = funker.function("note").later(retries=2).submit(fail=str(tmp_path / "runs"))
    with pytest.raises(funker.FunctionError, match=r"\(attempt 2 within job attempt 3\)"):
        job.result(timeout=WAIT_TIMEOUT_S)
    assert len((tmp_path / "runs").read_text()) == 6
