"""`funker logs`: the log of a function, and the output of a call."""

from __future__ import annotations

import json
import threading
from pathlib import Path

import pytest

from funker.backends.errors import BackendError
from funker.backends.models import LogLine
from funker.cli import options
from funker.cli.commands import logs
from funker.cli.exit_codes import UsageError
from funker.spec import FunctionSpec
from tests.unit.cli.fake_backend import ID, IMAGE, OTHER_ID, call_record, log_line
from tests.waiting import WAIT_TIMEOUT_S


def test_a_log_line_has_the_format_of_docker_service_logs():
    line = LogLine(text="hello", stream="stdout", replica="add.1", node="node1", time="T")
    assert logs.one_line(line, timestamps=True) == "T add.1@node1    | hello"
    assert logs.one_line(line, timestamps=False) == "add.1@node1    | hello"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("10m", 1000.0), ("1h", -2000.0), ("1500", 1500.0), ("1970-01-01T00:20:00+00:00", 1200.0)],
)
def test_since_is_a_duration_a_number_or_a_date(text, seconds):
    assert options.parse_since(text, now=1600.0) == seconds


@pytest.mark.parametrize("text", ["yesterday", "10 minutes", "²", ""])
def test_since_anything_else_is_refused(text):
    with pytest.raises(UsageError, match="isn't a time"):
        options.parse_since(text, now=0)


def test_the_output_of_a_call_outlives_its_replica(run_cli, set_status):
    set_status(records=[call_record(output="one\ntwo\nthree")])
    code, out, err = run_cli("logs", "add", "--call", ID)
    assert (code, out) == (0, "one\ntwo\nthree\n")
    assert err.startswith(f"call {ID} of add: ok on add.1.task, ")
    assert err.endswith(" ago (queued 0ms, start 3ms, run 1.5s)\n")
    assert run_cli("logs", "add", "--call", ID, "--tail", "1")[1] == "three\n"
    assert run_cli("logs", "add", "--call", ID, "--tail", "0")[1] == ""


def test_a_call_s_output_is_read_from_the_log_if_it_is_still_there(run_cli, set_status, log_lines):
    set_status(records=[call_record(output="the end")])
    log_lines += [
        log_line("one"),
        log_line("other", call=OTHER_ID),
        log_line("two", stream="stderr"),
    ]
    code, out, err = run_cli("logs", "add", "--call", ID)
    assert (code, out) == (0, "one\ntwo\n")
    assert err.startswith(f"call {ID} of add: ok")
    assert run_cli("logs", "add", "--call", ID, "-n", "1")[1] == "two\n"
    assert [
        json.loads(line)
        for line in run_cli("logs", "add", "--call", ID, "--json")[1].split("\n")[:1]
    ] == [
        {
            "time": "T",
            "replica": "add.1",
            "node": "n",
            "call": ID,
            "stream": "stdout",
            "text": "one",
        }
    ]


def test_calls_without_a_record_are_found_in_the_log(run_cli, fake_backend, set_status, log_lines):
    log_lines += [log_line("one"), log_line("other", call=OTHER_ID), log_line("loading", call="")]
    assert run_cli("logs", "add", "--call", ID) == (0, "one\n", "")  # no controller is up
    code, out, err = run_cli("logs", "add", "--call", "0123")
    assert (code, out) == (2, "")
    assert "0123 matches 2 calls" in err
    set_status(records=[])
    assert run_cli("logs", "add", "--call", OTHER_ID[:14]) == (0, "other\n", "")
    code, out, err = run_cli("logs", "add", "--call", "abc")
    assert (code, out) == (2, "")
    assert "call abc of add isn't on record" in err


@pytest.mark.parametrize("submitted", [[], [call_record(id=OTHER_ID, function="funker.jobs")]])
def test_a_job_s_id_means_its_latest_call(run_cli, set_status, submitted):
    source = f"job:{OTHER_ID}"
    attempts = [
        call_record(output="second", source=source),
        call_record(id="a" * 32, source=source),
    ]
    set_status(records=[*attempts, *submitted])
    code, out, err = run_cli("logs", "add", "--call", OTHER_ID)
    assert (code, out) == (0, "second\n")
    assert err.startswith(f"call {ID} of add: ok")


def test_the_logs_of_a_failed_call_show_its_error(run_cli, running_backend):
    code, _, err = run_cli("call", "add", "x=1", "y=[]", "-v")
    assert code == 1
    first, *_ = err.splitlines()
    assert first.endswith(" of add")
    id = first.split()[1]
    code, out, err = run_cli("logs", "add", "--call", id)
    assert (code, out) == (0, "")
    head, message = err.splitlines()
    assert head.startswith(f"call {id} of add: function_error on add.1, 0s ago (queued 0ms")
    assert message.startswith("  TypeError: ")


def test_a_running_call_is_shown_as_running(run_cli, fake_backend):
    started, release = threading.Event(), threading.Event()

    def wait() -> None:
        started.set()
        release.wait(WAIT_TIMEOUT_S)

    fake_backend.handlers["wait"] = wait
    fake_backend.deploy(FunctionSpec(name="wait", image=IMAGE))
    fake_backend.up({})
    caller = threading.Thread(target=fake_backend.call, args=("wait",))
    caller.start()
    try:
        assert started.wait(WAIT_TIMEOUT_S)
        (id,) = fake_backend.router.running("wait")
        assert run_cli("logs", "wait", "--call", id) == (
            0,
            "",
            f"call {id} of wait: running on wait.1\n",
        )
    finally:
        release.set()
        caller.join()


def test_a_unique_id_prefix_selects_a_call(run_cli, set_status):
    set_status(
        records=[call_record(), call_record(id=OTHER_ID), call_record(id="f" * 32, function="echo")]
    )
    assert run_cli("logs", "add", "--call", "0123456789abc")[2].startswith(f"call {ID} of add: ok")
    assert run_cli("logs", "add", "--call", "0123456789ABC")[0] == 0
    code, out, err = run_cli("logs", "add", "--call", "0123")
    assert (code, out) == (2, "")
    assert "0123 matches 2 calls: 0123456789ab, 0123456789ab" in err


@pytest.mark.parametrize(
    ("id", "error", "hint"),
    [
        ("xyz", "'xyz' isn't the id of a call", "`funker calls add` lists them."),
        (
            "a" * 33,
            f"'{'a' * 33}' isn't the id of a call",
            "`funker calls add` lists them.",
        ),
        ("abc", "call abc of add isn't on record", "`funker calls add` lists the calls on record."),
        (
            "f" * 32,
            f"the call {'f' * 32} belongs to echo, not to add",
            f"`funker logs echo --call {'f' * 32}`",
        ),
    ],
)
def test_an_invalid_unknown_or_foreign_call_id_is_a_usage_error(
    run_cli, set_status, id, error, hint
):
    set_status(records=[call_record(), call_record(id="f" * 32, function="echo")])
    code, out, err = run_cli("logs", "add", "--call", id)
    assert (code, out) == (2, "")
    assert err == f"error: --call: {error}\nhint: {hint}\n"


SHOP = """\
name: shop
functions:
  add: {source: add}
  echo: {source: echo}
  new: {source: new}
environments:
  staging: {suffix: -staging}
"""


@pytest.fixture
def shop(fake_backend, tmp_path, monkeypatch):
    """A project whose functions `add` and `echo` are deployed, and have logged in turns."""
    monkeypatch.chdir(tmp_path)
    for name in ("add", "echo", "new"):
        Path(name).mkdir()
        Path(name, "handler.py").write_text("def handle(): ...\n")
    Path("funker.yaml").write_text(SHOP)

    def read(name, **_):
        for second in (1, 3) if name == "add" else (2,):
            time = f"2026-01-01T00:00:0{second}Z"
            yield LogLine(text=f"{name} {second}", stream="stdout", time=time)

    monkeypatch.setattr(fake_backend, "logs", read)


def test_without_a_name_the_logs_of_the_project_are_merged_by_time(run_cli, shop):
    assert run_cli("logs") == (0, "add 1\necho 2\nadd 3\n", "")


@pytest.mark.parametrize("is_in_project", [True, False])
def test_in_a_functions_directory_only_its_logs_are_shown(
    run_cli, shop, monkeypatch, is_in_project
):
    if not is_in_project:
        Path("funker.yaml").unlink()
    monkeypatch.chdir("echo")
    assert run_cli("logs") == (0, "echo 2\n", "")


def test_the_logs_of_an_environment(run_cli, shop, fake_backend, monkeypatch):
    fake_backend.specs["add-staging"] = fake_backend.specs["add"].changed(name="add-staging")
    assert run_cli("logs", "add", "--environment", "staging")[1] == "add-staging 2\n"
    monkeypatch.setenv("FUNKER_ENVIRONMENT", "staging")
    assert run_cli("logs")[1] == "add-staging 2\n"
    assert "Write add-staging" in run_cli("logs", "add")[2]


def test_following_a_project_does_not_wait_for_a_silent_function(
    run_cli, shop, fake_backend, monkeypatch
):
    has_echo_logged = threading.Event()

    def read(name, **_):
        if name == "add":
            assert has_echo_logged.wait(WAIT_TIMEOUT_S)
            raise BackendError("the engine is gone")
        yield LogLine(text="first", stream="stdout")
        has_echo_logged.set()

    monkeypatch.setattr(fake_backend, "logs", read)
    assert run_cli("logs", "-f") == (125, "first\n", "error: the engine is gone\n")


def test_without_a_name_the_errors_have_hints(run_cli, shop, monkeypatch, tmp_path):
    assert "--call needs the function's name" in run_cli("logs", "--call", ID)[2]
    monkeypatch.chdir("new")
    assert "new isn't deployed" in run_cli("logs")[2]
    (tmp_path / "funker.yaml").unlink()
    assert run_cli("logs")[2].endswith(
        "Name a function: `funker logs NAME`. There are add, echo.\n"
    )
    assert "--environment needs a project" in run_cli("logs", "--environment", "staging")[2]


def test_a_failed_call_that_the_log_has_lost_comes_from_the_history(run_cli, set_status, log_lines):
    failure = {"outcome": "function_error", "message": "KeyError: 1", "frames": '  File "a.py"'}
    set_status(records=[call_record(output="looking", **failure)])
    later = LogLine(text="later", stream="stdout", time="2999-01-01T00:00:00Z", call=OTHER_ID)
    log_lines.append(later)
    _, out, err = run_cli("logs", "add")
    assert out == "add.1.task    | looking\nlater\n"
    assert err == 'add.1.task    |   File "a.py"\nadd.1.task    | KeyError: 1\n'
    assert run_cli("logs", "add", "--tail", "1")[1:] == ("later\n", "")
    log_lines.append(LogLine(text="still there", stream="stderr", call=ID))
    assert run_cli("logs", "add")[1:] == ("later\n", "still there\n")
