"""Programs as functions: stdin, stdout, the environment, and every way to exit."""

from __future__ import annotations

import json
import os
import sys

import pytest

import funker
from funker.protocol.messages import Accept, Ack, Error, Result
from tests.integration.conftest import REPORTING_MODULE

RUN = [sys.executable, "-m", "funker_runtime"]


@pytest.fixture(params=["container", "process"])
def isolation(request):
    return request.param


@pytest.fixture
def program(start_replica, isolation):
    """A function from a shell script: program("wc -c")."""

    def start(script, **variables):
        own = {"FUNKER_ISOLATION": isolation, "FUNKER_SLOTS": "1"}
        return start_replica("", command=[*RUN, "sh", "-c", script], **own, **variables)

    return start


@pytest.fixture
def wait_for_exit(isolation):
    """Wait for the end of a replica with `isolation: container`, after its call."""

    def wait(replica):
        if isolation == "container":
            assert replica.next_exit().status == 0

    return wait


def test_a_program_gets_the_body_on_stdin_and_writes_its_result_to_stdout(program, wait_for_exit):
    replica = program("wc -c")
    assert replica.function()(b"four") == 4
    wait_for_exit(replica)
    assert replica.function()(b"") == 0


@pytest.mark.parametrize(
    ("script", "variables", "expected"),
    [
        ("cat", {}, {"x": 1}),
        ("echo hello", {}, "hello\n"),
        ("echo '[1, 2'", {}, "[1, 2\n"),
        ("true", {}, ""),
        (r"printf '\377'", {}, b"\xff"),
        ("cat", {"FUNKER_CONTENT_TYPE": "text/plain"}, '{"x":1}'),
        ("cat", {"FUNKER_CONTENT_TYPE": "application/octet-stream"}, b'{"x":1}'),
    ],
)
def test_a_result_is_json_or_text_or_bytes(program, script, variables, expected):
    assert program(script, **variables)(x=1) == expected


def test_a_program_has_the_call_s_header_in_its_environment(program, connect_peer):
    replica = program("env | grep ^FUNKER_CALL_ | sort", FUNKER_CONTENT_TYPE="text/plain")
    caller = connect_peer(replica)
    call = caller.call(
        content_type="text/csv",
        timeout_ms=50_000,
        deadline_ms=40_000,
        traceparent="00-a\0b",
        attempt=2,
    )
    result = caller.receive(Result)
    caller.send(Ack(id=call.id))
    assert result.content_type == "text/plain"
    assert result.body.decode().splitlines() == [
        "FUNKER_CALL_ATTEMPT=2",
        "FUNKER_CALL_CONTENT_TYPE=text/csv",
        "FUNKER_CALL_DEADLINE_MS=40000",
        "FUNKER_CALL_FUNCTION=echo",
        f"FUNKER_CALL_ID={call.id}",
        "FUNKER_CALL_TIMEOUT_MS=50000",
        "FUNKER_CALL_TRACEPARENT=00-ab",
    ]


def test_an_exit_status_other_than_0_is_the_function_s_error_with_the_output(
    program, wait_for_exit
):
    replica = program("echo out; echo 'no such thing' >&2; exit 3")
    with pytest.raises(funker.FunctionError, match=r"^sh exited with status 3") as caught:
        replica()
    assert caught.value.exception_type == "ExitStatus"
    assert caught.value.output_tail == "no such thing\nout\n"
    wait_for_exit(replica)


@pytest.mark.parametrize("name", ["SEGV", "KILL", "PIPE", "TERM"])
def test_an_end_by_a_signal_is_a_crash(program, name, wait_for_exit):
    replica = program(f"echo oh >&2; kill -{name} $$")
    with pytest.raises(funker.FunctionCrashed, match=f"was killed by SIG{name}") as caught:
        replica()
    assert caught.value.output_tail == "oh\n"
    wait_for_exit(replica)


def test_relative_paths_in_a_command_mean_files_of_the_source(start_replica, isolation):
    command = [*RUN, "sh", "handler.py", "hello", "greet.txt"]
    script = 'echo "$1 $2 in $FUNKER_SOURCE"'
    replica = start_replica(script, command=command, FUNKER_ISOLATION=isolation)
    assert replica() == f"hello greet.txt in {replica.directory}\n"


def test_a_program_runs_in_the_directory_of_its_source_if_configured(program):
    replica = program("pwd", FUNKER_WORKDIR=".")
    assert replica() == f"{replica.directory}\n"
    with pytest.raises(funker.InitFailed, match="FUNKER_WORKDIR='no': there is no directory"):
        program("pwd", FUNKER_WORKDIR="no")()


def http(method="GET", query="", headers=()):
    return {"method": method, "path": "/", "query": query, "headers": [*headers]}


@pytest.mark.parametrize(
    ("kind", "body", "query", "expected"),
    [
        ("application/x-www-form-urlencoded", b"x=1&name=Ada", "", {"x": 1, "name": "Ada"}),
        ("application/octet-stream", b"", "x=1&x=2", {"x": [1, 2]}),
        ("application/json", b'{"x":  1}', "", {"x": 1}),
        ("text/plain", b"hello", "", "hello"),
        (
            'multipart/form-data; boundary="b"',
            b'--b\nContent-Disposition: form-data; name="f"; filename="a.txt"\n\nhi\n--b--'.replace(
                b"\n", b"\r\n"
            ),
            "",
            {"f": {"name": "a.txt", "contentType": "application/octet-stream", "base64": "aGk="}},
        ),
    ],
)
def test_forms_and_queries_come_as_json_if_configured(
    program, connect_peer, kind, body, query, expected
):
    replica = program("cat", FUNKER_STDIN="json")
    caller = connect_peer(replica)
    call = caller.call(body, content_type=kind, http=http(query=query))
    result = caller.receive(Result)
    caller.send(Ack(id=call.id))
    assert (
        json.loads(result.body) if isinstance(expected, dict) else result.body.decode()
    ) == expected


CGI = r"""printf 'Status: 404 No such page\r\nContent-Type: text/html\r\nX-A: 1\r\nX-A: 2\r\n\r\n'
printf '<p>\n\n'"""


def test_cgi_output_may_begin_with_status_and_headers(program, connect_peer):
    replica = program(CGI, FUNKER_STDOUT="cgi")
    caller = connect_peer(replica)
    call = caller.call(b"", http=http())
    result = caller.receive(Result)
    caller.send(Ack(id=call.id))
    assert (result.content_type, result.body) == ("text/html", b"<p>\n\n")
    assert result.http == {"status": 404, "headers": [["x-a", "1"], ["x-a", "2"]]}


@pytest.mark.parametrize("script", ["echo hello", "echo A: 1", "printf 'Status: good\\n\\n'"])
def test_output_without_cgi_headers_is_the_function_s_error(program, script):
    with pytest.raises(funker.FunctionError, match=r"its (output|header Status) has to"):
        program(script, FUNKER_STDOUT="cgi")()


def test_a_program_that_is_started_ahead_knows_nothing_of_its_call_but_the_body(
    program, wait_for_exit
):
    script = 'read -r line; echo "$line $(cat | wc -c)$FUNKER_CALL_ID"'
    replica = program(script, FUNKER_START="ahead")
    assert replica.function()(b"hello\n" + bytes(300_000)) == "hello 300000\n"
    wait_for_exit(replica)


def test_a_misspelled_setting_is_an_error(program):
    with pytest.raises(funker.InitFailed, match="FUNKER_STDOUT='CGI': expected cgi, or nothing"):
        program("true", FUNKER_STDOUT="CGI")()


@pytest.fixture
def sleeper(tmp_path):
    """A command that writes its pid, makes the file `started`, and sleeps."""
    (tmp_path / "sleeper.py").write_text(
        f"{REPORTING_MODULE}\nimport time\n\n"
        "report(os.getpid())\nopen('started', 'w').close()\ntime.sleep(3600)\n"
    )
    return f"{sys.executable} {tmp_path / 'sleeper.py'}"


def test_a_timeout_kills_all_processes_of_the_program(
    program, connect_peer, reports, is_gone, sleeper, wait_for_exit
):
    replica = program(f"{sleeper} & sleep 60; wait")
    caller = connect_peer(replica)
    call = caller.call(timeout_ms=1000)
    caller.receive(Accept)
    pid = int(reports.wait())
    assert caller.receive(Error).code == "function_timeout"
    caller.send(Ack(id=call.id))
    assert is_gone(pid)
    wait_for_exit(replica)


def test_children_that_keep_stdout_open_do_not_delay_the_result(program, is_gone, reports, sleeper):
    replica = program(f"{sleeper} & echo answer; until [ -e started ]; do sleep 0.01; done")
    assert replica() == "answer\n"
    assert is_gone(int(reports.wait()))


def test_a_result_that_is_too_large_is_not_read_to_its_end(program, is_gone, wait_for_exit):
    replica = program("yes", FUNKER_MAX_BODY="100000")
    with pytest.raises(funker.PayloadTooLarge, match="the limit is 100000"):
        replica()
    wait_for_exit(replica)
    replica = program("cat", FUNKER_MAX_BODY="100000")
    assert replica.function()(b"x" * 100_000) == "x" * 100_000


def test_a_large_body_need_not_be_read(program):
    replica = program("head -c 3")
    assert replica.function()(b"abc" * 4_000_000) == "abc"


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (["./nothing"], "there is no file "),
        (["nothing-of-that-name"], "there is no such program on PATH"),
        (["handler.py"], "(the one in "),
        (["./handler.py"], "is not executable (chmod +x)"),
        (["."], "there is no such program"),
        (["./"], "is not executable"),
    ],
)
def test_callers_learn_why_a_program_can_t_run(start_replica, command, expected):
    replica = start_replica("", command=[*RUN, *command])
    with pytest.raises(funker.InitFailed) as caught:
        replica()
    assert expected in caught.value.message


def test_the_command_may_be_a_variable(start_replica):
    replica = start_replica("", FUNKER_COMMAND='["sh", "-c", "echo $0", "a b"]')
    assert replica() == "a b\n"
    replica = start_replica("", FUNKER_COMMAND="sh -c 'echo $0' 'a b'")
    assert replica() == "a b\n"
    replica = start_replica("", FUNKER_COMMAND='["sh"')
    with pytest.raises(funker.InitFailed, match="FUNKER_COMMAND"):
        replica()


@pytest.fixture
def script(start_replica, tmp_path):
    """A function from an executable file with this text."""

    def start(text):
        path = tmp_path / "run"
        path.write_text(text)
        path.chmod(0o755)
        return start_replica("", command=[*RUN, str(path)])

    return start


def test_a_script_for_an_interpreter_that_is_not_there_cannot_be_loaded(script):
    with pytest.raises(funker.InitFailed, match=r"interpreter /nowhere/sh, which is missing$"):
        script("#!/nowhere/sh -e\necho hi")()
    with pytest.raises(funker.InitFailed, match=r"interpreter no-such-ruby, which is missing$"):
        script("#!/usr/bin/env -S no-such-ruby -w\nputs 1")()
    with pytest.raises(funker.InitFailed, match=r"end in "):
        script("#!/bin/sh\r\necho hi\r\n")()


def test_a_script_without_an_interpreter_line_can_t_be_loaded(script):
    with pytest.raises(funker.InitFailed, match="doesn't begin with #!"):
        script("echo hi")()
    assert script("#!/usr/bin/env sh\necho hi")() == "hi\n"


def test_a_script_finds_itself_and_its_directory(script, tmp_path):
    assert script('#!/bin/sh\necho "$0" "$PWD"').__call__().split() == [
        str(tmp_path / "run"),
        os.path.realpath(tmp_path / "echo-0"),
    ]


def test_a_program_s_stderr_is_its_log(start_replica):
    replica = start_replica("", command=[*RUN, "sh", "-c", "echo hi >&2"], FUNKER_LOG="json")
    replica()
    replica.next_exit()
    replica.restarts = False
    (line,) = (json.loads(line) for line in replica.stderr().splitlines())
    assert (line["text"], line["stream"], len(line["call"])) == ("hi", "stderr", 32)
