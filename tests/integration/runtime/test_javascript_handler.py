"""JavaScript handlers: how Node.js starts, and every failure mode."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import sys
import textwrap
from pathlib import Path

import pytest

import funker
from funker.protocol.messages import TEXT, Ack, Pong, Result
from tests.integration.conftest import _children
from tests.waiting import SHORT_TIMEOUT_S, until

BUNDLED = Path(sys.executable).with_name("node")  # scripts/test installs Node.js
NODE = str(BUNDLED) if BUNDLED.exists() else shutil.which("node")

pytestmark = pytest.mark.skipif(NODE is None, reason="there is no node: scripts/test installs it")


@pytest.fixture
def javascript(start_replica, tmp_path):
    """A function in JavaScript: javascript(code, isolation)."""

    def start(code, isolation, **variables):
        (tmp_path / "handler.mjs").write_text(textwrap.dedent(code))
        return start_replica(
            "",
            FUNKER_JAVASCRIPT=NODE,
            FUNKER_HANDLER=f"{tmp_path}/handler:handle",
            FUNKER_ISOLATION=isolation,
            FUNKER_SLOTS="1",
            **variables,
        )

    return start


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_a_module_that_ends_its_process_can_t_be_loaded(javascript, connect_peer, isolation):
    replica = javascript("console.error('no luck'); process.exit(3)", isolation)
    failed: Pong = connect_peer(replica).wait_for_state("failed")
    assert failed.message == "the function's process exited with status 3 before any call"
    assert "no luck" in failed.traceback


@pytest.mark.parametrize(
    ("code", "phrases"),
    [
        ("export function main(x) {}", ["It exports main. ", "/handler:main`"]),
        (
            "export const a = () => {}, get = async (event) => {}",
            ["It exports a, get. ", "`export const handle = {fromLambda: get}`", "/handler:get`"],
        ),
        ("export const handle = {fromLambda: undefined}", ["fromLambda is not a function"]),
        ("export const handle = {fromLambda() {}, payload: 1}", ["write '1.0' for a REST API"]),
        ("export const handle = {fromLambda() {}, route: '/'}", ["unknown option route"]),
    ],
)
def test_the_error_for_an_unusable_export_says_what_to_write(
    javascript, connect_peer, code, phrases
):
    failed: Pong = connect_peer(javascript(code, "container")).wait_for_state("failed")
    assert [phrase for phrase in phrases if phrase not in failed.message] == []


def test_output_while_loading_belongs_to_no_call(javascript):
    replica = javascript(
        """
        console.log('loading')
        export const handle = () => console.log('running')
        """,
        "process",
        FUNKER_LOG="json",
    )
    for _ in range(3):
        assert replica() is None
    lines = [json.loads(line) for line in replica.stdout().splitlines()]
    assert {(line["text"], line["call"] is None) for line in lines} == {
        ("loading", True),
        ("running", False),
    }


def test_a_module_that_can_t_be_loaded_any_more_ends_its_replica(javascript, tmp_path):
    replica = javascript(
        f"""
        import {{existsSync}} from 'node:fs'
        if (existsSync('{tmp_path}/broken')) throw new Error('it is broken')
        export const handle = () => 1
        """,
        "process",
    )
    assert replica() == 1
    (tmp_path / "broken").touch()
    with contextlib.suppress(funker.FunkerError):
        replica()  # the worker may have loaded the old file
    assert replica.next_exit().status == 1


def test_a_node_that_dies_before_its_call_loses_no_call(javascript, connect_peer):
    replica = javascript("export const handle = () => 1", "container")
    connect_peer(replica).wait_for_state("idle")
    (node,) = _children(replica.worker_pid)
    os.kill(node, signal.SIGKILL)
    assert replica.next_exit().status == 1
    assert replica() == 1


def test_a_call_writes_to_its_own_directory_alone(javascript, tmp_path):
    replica = javascript(
        f"""
        import {{writeFileSync}} from 'node:fs'
        export function handle() {{
          writeFileSync('mine', '')
          writeFileSync('{tmp_path}/theirs', '')
        }}
        """,
        "process",
    )
    with pytest.raises(funker.FunctionError, match="EACCES"):
        replica.function(deadline=SHORT_TIMEOUT_S)()


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_all_that_a_call_prints_is_logged(javascript, isolation):
    code = "export const handle = () => console.log('x'.repeat(900_000))"
    replica = javascript(code, isolation, DB_PASSWORD="k3-Vq9-zT71-pLw")  # masking slows the log
    assert replica() is None
    until(lambda: replica.stdout().count("x") >= 900_000, within=30)


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_an_outcome_reports_the_resources_of_node(javascript, connect_peer, isolation):
    code = """
        export function handle() {
            const begun = process.cpuUsage().user
            while (process.cpuUsage().user < begun + 50000);
        }
    """
    caller = connect_peer(javascript(code, isolation))
    call = caller.call()
    process = caller.receive(Result).process
    caller.send(Ack(id=call.id))
    assert process["cpu_us"] >= 50_000
    assert process["memory"] > 20 << 20


PARTS = """
    const PARTS = {text: 'a', html: '<h1>', bytes: Buffer.from('b'), json: {c: 1}}

    export function* handle({kinds}) {
      for (const kind of kinds) yield PARTS[kind]
    }
"""


def test_a_text_that_begins_like_a_page_is_plain(javascript, connect_peer):
    caller = connect_peer(javascript("export const handle = () => '<h1>Hi</h1>'", "none"))
    caller.call()
    assert caller.receive(Result).content_type == TEXT


def test_the_parts_of_a_stream_must_be_of_one_kind(javascript):
    replica = javascript(PARTS, "process")
    assert replica(kinds=["html", "text"]) == "<h1>a"
    assert replica(kinds=["bytes", "bytes"]) == b"bb"
    assert replica(kinds=["json", "text", "json"]) == [{"c": 1}, "a", {"c": 1}]
    for kinds in ("json bytes", "bytes json", "bytes text", "text bytes", "text json"):
        with pytest.raises(funker.FunctionError, match="all text, all bytes, or all JSON"):
            replica(kinds=kinds.split())
