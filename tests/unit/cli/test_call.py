"""`funker call`: single calls, and repeated calls with their statistics."""

from __future__ import annotations

import json
import threading

import pytest

from funker.backends.errors import EngineUnavailable
from funker.cli.commands import call
from funker.protocol import errors as rpc_errors
from tests.waiting import WAIT_TIMEOUT_S


@pytest.mark.parametrize(
    ("percent", "value"), [(1, 1.0), (50, 5.0), (90, 9.0), (99, 10.0), (100, 10.0)]
)
def test_percentiles_are_values_that_were_measured(percent, value):
    assert call.percentile([float(n) for n in range(1, 11)], percent) == value


def test_a_run_without_successful_calls_has_no_percentiles():
    summary = call.summarise([call.Sample(0.1, "queue_full")], elapsed=1)
    assert summary.ok == 0
    assert summary.p50_ms is None
    assert summary.errors == {"queue_full": 1}
    assert summary.calls_per_s == 0


def test_statistics_count_only_successful_calls():
    samples = [call.Sample(0.010, ""), call.Sample(0.030, ""), call.Sample(9.0, "replica_lost")]
    summary = call.summarise(samples, elapsed=0.5)
    assert summary._asdict() == {
        "ok": 2,
        "errors": {"replica_lost": 1},
        "calls_per_s": 4.0,
        "p50_ms": 10.0,
        "p90_ms": 30.0,
        "p99_ms": 30.0,
        "max_ms": 30.0,
    }


def test_repeated_calls_run_with_the_given_concurrency():
    barrier = threading.Barrier(3)
    samples: list[call.Sample] = []
    call.run(
        lambda _: barrier.wait(WAIT_TIMEOUT_S), repeat=6, concurrency=3, on_sample=samples.append
    )
    assert len(samples) == 6
    assert not any(sample.code for sample in samples)


def test_failed_calls_are_counted_by_their_code():
    def refuse(cancel):
        raise rpc_errors.QueueFull("full")

    samples: list[call.Sample] = []
    call.run(refuse, repeat=3, concurrency=2, on_sample=samples.append)
    assert [sample.code for sample in samples] == ["queue_full"] * 3


def test_a_backend_error_ends_the_run():
    def fail(cancel):
        raise EngineUnavailable("gone")

    with pytest.raises(EngineUnavailable):
        call.run(fail, repeat=5, concurrency=2, on_sample=lambda _: None)


def test_an_interrupted_run_cancels_the_running_calls():
    ended = []

    def wait(cancel):
        cancel.wait(WAIT_TIMEOUT_S)
        ended.append(True)
        raise rpc_errors.Cancelled("by us")

    def interrupt(sample):
        raise KeyboardInterrupt

    first_result = iter([None])

    def first(cancel):
        return next(first_result, wait) and wait(cancel)

    with pytest.raises(KeyboardInterrupt):
        call.run(first, repeat=9, concurrency=3, on_sample=interrupt)
    assert len(ended) in (2, 3)


def test_a_call_goes_through_the_backend(run_cli, fake_backend):
    assert run_cli("call", "add", "x=1", "y=2") == (0, "3\n", "")
    assert run_cli("call", "echo", "-d", "text", "-o", "json") == (0, '"text"\n', "")
    code, out, err = run_cli("call", "add", "x=1", "y=[]")
    assert (code, out) == (1, "")
    assert err.startswith("error: function_error: TypeError: ")
    code, out, _ = run_cli("call", "add", "x=1", "y=2", "--repeat", "20", "-c", "4", "--json")
    assert code == 0
    assert json.loads(out)["ok"] == 20
    code, _, err = run_cli("call", "ad", "x=1")
    assert code == 127
    assert err.splitlines()[1] == "hint: Did you mean add?"


def test_verbose_prints_the_call_s_id_and_its_replica(run_cli, running_backend):
    code, out, err = run_cli("call", "add", "x=1", "y=2", "-v")
    (recorded,) = json.loads(run_cli("calls", "--json")[1])
    assert (code, out) == (0, "3\n")
    assert err == f"call {recorded['id']} of add, served by add.1\n"


@pytest.mark.parametrize(
    ("handler", "flags", "printed"),
    [
        (lambda: iter(["a ", "b"]), (), "a b"),
        (lambda: iter([{"n": 1}, "ü"]), (), '{"n": 1}\n"ü"\n'),
        (lambda: iter([{"n": 1}, "ü"]), ("-o", "json"), '{"n": 1}\n"ü"\n'),
        (lambda: iter([{"n": 1}, {"n": 2}]), ("-o", "yaml"), "---\nn: 1\n---\nn: 2\n"),
        (lambda: 3, (), "3\n"),
    ],
)
def test_stream_prints_each_chunk(run_cli, fake_backend, handler, flags, printed):
    fake_backend.handlers["echo"] = handler
    assert run_cli("call", "--stream", "echo", *flags) == (0, printed, "")


def test_stream_and_repeat_exclude_each_other(run_cli, fake_backend):
    assert run_cli("call", "--stream", "--repeat", "2", "add")[0] == 2


def test_a_file_that_is_too_large_for_a_message_is_sent_as_it_is_read(
    run_cli, fake_backend, tmp_path, monkeypatch
):
    monkeypatch.setenv("FUNKER_MAX_BODY", "1000")
    (tmp_path / "large").write_bytes(b"x" * 5000)
    fake_backend.handlers["echo"] = lambda data: len(data)
    assert run_cli("call", "echo", "-d", f"@{tmp_path}/large") == (0, "5000\n", "")
    code, _, err = run_cli("call", "echo", "-d", f"@{tmp_path}/large", "--repeat", "2")
    assert code == 2
    assert "`funker call` takes" in err
