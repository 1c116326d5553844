"""A replica's structured log: JSON lines, each with the ID of its call."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime

import pytest

import funker
from funker.protocol.messages import Ack, Error, Result
from tests.waiting import until


def lines(text):
    return [json.loads(line) for line in text.splitlines()]


def test_each_line_has_the_id_of_the_call_that_printed_it(start_replica, connect_peer):
    replica = start_replica(
        """
        import os, sys
        print("loading")

        def handle():
            print('a "quoted" \\N{SNOWMAN}')
            os.system("echo from a child")
            os.write(1, b"\\xff\\n\\nno newline")
            print("oh", file=sys.stderr)
            raise ValueError("no")
        """,
        FUNKER_LOG="json",
    )
    caller = connect_peer(replica)
    before = datetime.now(UTC).replace(microsecond=0)
    call = caller.call()
    error = caller.receive(Error)
    caller.send(Ack(id=call.id))
    replica.next_exit()
    replica.restarts = False
    out, err = lines(replica.stdout()), lines(replica.stderr())
    mine = [line for line in out if line["call"] == call.id]
    assert [line["text"] for line in mine] == [
        'a "quoted" \N{SNOWMAN}', "from a child", "\N{REPLACEMENT CHARACTER}", "", "no newline",
    ]  # fmt: skip
    assert [line["text"] for line in err][:2] == ["oh", "Traceback (most recent call last):"]
    assert {(line["call"], line["stream"]) for line in err} == {(call.id, "stderr")}
    assert {line["function"] for line in out + err} == {"echo"}
    assert out[0]["text"] == "loading"
    assert out[0]["call"] is None
    written = datetime.fromisoformat(mine[0]["time"])
    assert before <= written <= datetime.now(UTC)
    assert error.output_tail.startswith('loading\na "quoted"')


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_a_gigabyte_of_output_is_counted_and_cut_off(start_replica, isolation):
    replica = start_replica(
        """
        import os, sys

        def handle(chunks):
            for _ in range(chunks):
                os.write(1, b"x" * 99 * 661 + b"\\n" * 97)
            print("the end", file=sys.stderr)
            raise ValueError
        """,
        FUNKER_LOG="json",
        FUNKER_LOG_LIMIT="100000",
        FUNKER_ISOLATION=isolation,
    )
    chunks, size = 1024**3 // 65536, 99 * 661 + 97
    with pytest.raises(funker.FunctionError) as caught:
        replica(chunks=chunks)
    assert caught.value.output_tail.endswith("the end\n")
    if isolation == "container":
        replica.next_exit()
    until(lambda: "funker: " in replica.stderr(), "the number of dropped bytes")
    kept = lines(replica.stdout())
    newlines = sum(line["text"] == "" for line in kept)
    assert newlines < 200
    logged = sum(len(line["text"]) for line in kept)
    assert 90_000 < logged <= 100_000
    (notice,) = [
        match
        for line in lines(replica.stderr())
        if (match := re.match(r"funker: (\d+) ", line["text"]))
    ]
    assert int(notice[1]) == chunks * size + len("the end\n") - 100_000


def test_no_line_is_longer_than_a_log_driver_takes(start_replica):
    replica = start_replica(
        """
        def handle():
            print("\\N{SNOWMAN}" * 100_000)
            print("\\x01" * 20_000)
            print("x" * 16_000, end="")
        """,
        FUNKER_LOG="json",
    )
    replica()
    replica.next_exit()
    raw = replica.stdout().splitlines()
    assert all(len(line.encode()) < 16 * 1024 for line in raw)
    text = "".join(json.loads(line)["text"] for line in raw)
    assert text == "\N{SNOWMAN}" * 100_000 + "\x01" * 20_000 + "x" * 16_000


def test_the_end_of_the_output_begins_with_a_complete_character(start_replica):
    replica = start_replica(
        """
        def handle():
            print("\\N{SNOWMAN}" * 10_000)
            raise ValueError
        """
    )
    with pytest.raises(funker.FunctionError) as caught:
        replica()
    assert set(caught.value.output_tail.partition("\n")[0]) == {"\N{SNOWMAN}"}


def test_the_log_is_complete_although_the_result_does_not_wait_for_it(start_replica, connect_peer):
    """The log gets the whole output of a call, although the result is sent earlier."""
    replica = start_replica(
        """
        def handle():
            for n in range(3000):
                print(n)
            return "answer"
        """,
        FUNKER_LOG="json",
    )
    caller = connect_peer(replica)
    call = caller.call()
    assert caller.receive(Result).body == b"answer"
    caller.send(Ack(id=call.id))
    assert replica.next_exit().status == 0
    assert [int(line["text"]) for line in lines(replica.stdout())] == list(range(3000))


@pytest.mark.parametrize("variables", [{"FUNKER_LOG": "xml"}, {"FUNKER_LOG_LIMIT": "lots"}])
def test_callers_learn_about_a_wrong_setting(start_replica, variables):
    replica = start_replica("def handle():\n    pass", **variables)
    with pytest.raises(funker.InitFailed, match=next(iter(variables))):
        replica()
