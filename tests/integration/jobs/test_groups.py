"""The durable map from a program, a handler, a workflow and the command line."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import re
import time
from pathlib import Path

import pytest

import funker
from tests.integration.jobs.test_files import STORES, Site, running_site
from tests.integration.local.conftest import kill
from tests.waiting import WAIT_TIMEOUT_S, until

#: Fails in its first `fails` runs, which it counts in a file for each input.
PART = """
import os, time
import funker

def handle(n=0, runs="", fails=0, nap=0, photo: funker.File | None = None):
    time.sleep(nap)
    if runs:
        with open(os.path.join(runs, str(n)), "a") as file:
            file.write("x")
            if file.tell() <= fails:
                raise ValueError("corrupt")
    return funker.File(photo.read_bytes() * n, name=photo.name) if photo else n
"""
WHOLE = """
import funker

def handle(inputs):
    group = funker.function("part").submit_many(inputs)
    failed = [i for i, each in group.as_completed(errors="return") if isinstance(each, Exception)]
    return {"failed": failed, "retried": group.retry(), "results": group.results(), "id": group.id}
"""
AWAITING = """
import funker

async def handle(inputs):
    group = await funker.aio.submit_many("part", inputs)
    return await group
"""
part = funker.function("part")


@pytest.fixture(scope="module", params=STORES)
def site(request: pytest.FixtureRequest):
    with running_site(request) as site:
        for name, code in (("part", PART), ("whole", WHOLE), ("awaiting", AWAITING)):
            site.funker.ok("deploy", site.write(code, name), "--isolation=none", "--replicas=1")
        yield site


@pytest.fixture(autouse=True)
def _caller_of_site(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.become_caller(monkeypatch)


def inputs(count: int, runs: Path) -> list[dict[str, object]]:
    return [{"n": n, "runs": str(runs), "fails": int(n == 1)} for n in range(count)]


def run_counts(runs: Path) -> list[int]:
    return [len((runs / str(n)).read_text()) for n in range(len([*runs.iterdir()]))]


def test_a_group_outlasts_the_job_service_and_retries_only_its_failure(site: Site, tmp_path: Path):
    id = part.submit_many(inputs(600, tmp_path)).id
    kill(site.controller()["jobs"])
    group = funker.Group(id)
    ended = dict(group.as_completed(errors="return", timeout=2 * WAIT_TIMEOUT_S))
    assert "corrupt" in str(ended.pop(1))
    assert ended == {n: n for n in range(600) if n != 1}
    rows = json.loads(site.funker.ok("jobs", "ls", "part", "--json").stdout)
    assert (rows[0]["id"], rows[0]["says"]) == (id, "599 of 600 done, 1 dead")
    assert all("group" in row for row in rows)
    assert group.retry() == 1
    assert group.results(timeout=WAIT_TIMEOUT_S) == [*range(600)]
    assert run_counts(tmp_path) == [1, 2, *[1] * 598]


@pytest.mark.parametrize(
    "site", [pytest.param("sqlite", marks=pytest.mark.smoke), "postgresql"], indirect=True
)
@pytest.mark.parametrize("way", ["call", "job"])
def test_a_handler_and_a_workflow_use_a_group_alike(way: str, tmp_path: Path) -> None:
    whole = funker.function("whole")
    arguments = {"inputs": inputs(120, tmp_path)}
    reply = whole(arguments) if way == "call" else whole.submit(arguments).result(WAIT_TIMEOUT_S)
    assert funker.Group(reply.pop("id")).progress()["done"] == 120
    assert reply == {"failed": [1], "retried": 1, "results": [*range(120)]}
    assert run_counts(tmp_path) == [1, 2, *[1] * 118]


@pytest.mark.parametrize("named", ["parent", "group"])
def test_the_retry_of_a_parent_or_of_its_group_repeats_only_the_failure(
    site: Site, named: str, tmp_path: Path
) -> None:
    parent = funker.submit("awaiting", inputs=inputs(3, tmp_path))
    with pytest.raises(funker.FunctionError, match=r"part.submit_many #1 1.*corrupt"):
        parent.result(WAIT_TIMEOUT_S)
    ids = {
        "parent": parent.id,
        "group": site.funker.ok("jobs", "ls", "part", "--json").json[0]["id"],
    }
    assert site.funker.ok("jobs", "retry", ids[named]).stdout == "1\n"
    assert parent.result(WAIT_TIMEOUT_S) == [0, 1, 2]
    assert run_counts(tmp_path) == [1, 2, 1]


def test_a_coroutine_awaits_a_group_and_learns_which_input_has_failed(tmp_path: Path) -> None:
    assert funker.call("awaiting", inputs=[*range(600)]) == [*range(600)]

    async def fail() -> None:
        await (await funker.aio.submit_many(part, inputs(3, tmp_path)))

    with pytest.raises(funker.FunctionError, match="the input 1 of the group"):
        asyncio.run(fail())


def test_a_plain_map_returns_its_failures_if_asked(tmp_path: Path) -> None:
    first, failure, last = part.map(inputs(3, tmp_path), concurrency=1, errors="return")
    assert (first, type(failure), last) == (0, funker.FunctionError, 2)


def test_a_terminal_gets_a_progress_bar(site: Site) -> None:
    terminal, device = pty.openpty()
    environ = {"TERM": "xterm", "NO_COLOR": ""}
    with site.funker.started("map", "part", env=environ, stderr=device) as process:
        os.close(device)
        printed, _ = process.communicate(b'{"nap": 0.3}\n' * 2, WAIT_TIMEOUT_S)
    with open(terminal, "rb", buffering=0) as screen:
        assert re.search(r"·+ \d+% \d of 2", screen.read(4096).decode(errors="replace"))
    assert printed.count(b'"value"') == 2


def test_a_group_is_cancelled_with_its_running_jobs() -> None:
    group = part.submit_many([{"nap": 600}] * 5)
    until(lambda: group.progress()["running"], "a running job")
    started = time.monotonic()
    with pytest.raises(funker.DeadlineExceeded):
        group.results(timeout=0.2)
    assert time.monotonic() - started < WAIT_TIMEOUT_S
    group.cancel()
    results = group.results(errors="return", timeout=WAIT_TIMEOUT_S)
    assert [type(each) for each in results] == [funker.Cancelled] * 5


def test_the_same_key_finds_the_same_group() -> None:
    keyed = part.later(idempotency_key="nightly")
    assert keyed.submit_many([1, 2]).id == keyed.submit_many([1, 2]).id
    for others in ([1, 3], [1, 2, 3]):
        with pytest.raises(funker.FunctionError, match="another input"):
            keyed.submit_many(others)
    assert keyed.submit_many([1, 2]).progress()["size"] == 2
    assert keyed.submit_many([1, 2]).results(timeout=WAIT_TIMEOUT_S) == [1, 2]


def test_another_key_can_neither_read_nor_change_nor_join_a_group(site: Site) -> None:
    owner, other = (site.token(name, "*,funker.jobs") for name in ("owner", "other"))
    member = {"function": "part", "group": {"key": "k", "index": 0, "size": 1}}
    id, other_id = (
        json.loads(site.post("funker.jobs", token, do="submit", **member)[1])["group_id"]
        for token in (owner, other)
    )
    assert id != other_id
    requests = [{"do": do, "id": id} for do in ("status", "inspect", "group_results", "cancel")]
    requests += [
        {"do": do, **fields} for do in ("retry", "rm") for fields in ({"group": id}, {"ids": [id]})
    ]
    for request in requests:
        status, body = site.post("funker.jobs", other, **request)
        assert (status, f"there is no job {id}" in body.decode()) == (400, True), request
    assert site.post("funker.jobs", owner, do="group_results", id=id)[0] == 200


def test_the_command_line_maps_lines_and_files(site: Site, tmp_path: Path) -> None:
    lines = "".join(f"{json.dumps(each)}\r\n" for each in inputs(3, tmp_path))
    mapped = site.funker("map", "part", stdin=lines.encode())
    printed = [json.loads(line) for line in mapped.stdout.splitlines()]
    assert (mapped.code, [line.get("value") for line in printed]) == (1, [0, None, 2])
    assert "corrupt" in printed[1]["error"]
    id = mapped.stderr.partition("the group ")[2][:32]
    assert site.funker.ok("jobs", "retry", id).stdout == "1\n"
    assert site.funker.ok("jobs", "result", id).stdout.count('"value"') == 3
    assert site.funker.ok("jobs", "rm", id).stdout == "3\n"
    assert "line 2 of stdin" in site.funker("map", "part", stdin=b"1\n{\n").stderr

    paths = [tmp_path / name / "photo.png" for name in "ab"]
    for path in paths:
        path.parent.mkdir()
        path.write_text(path.parent.name)
    mapped = site.funker.ok("map", "part", *paths, "n=2", "--save-to", tmp_path / "out")
    printed = [json.loads(line) for line in mapped.stdout.splitlines()]
    assert [line.pop("input") for line in printed] == [*map(str, paths)]
    saved = [Path(line["value"]) for line in printed]
    assert [path.read_text() for path in saved] == ["aa", "bb"]
    id = mapped.stderr.partition("the group ")[2][:32]
    again = site.funker.ok("jobs", "result", id, "--save-to", tmp_path / "out")
    assert [json.loads(line) for line in again.stdout.splitlines()] == printed
    assert {*(tmp_path / "out").iterdir()} == {*saved}
    changed = site.funker("map", "part", *paths, "n=3", "--save-to", tmp_path / "out")
    assert (changed.code, "photo.png exists with other content" in changed.stderr) == (2, True)
    (tmp_path / "n=2").touch()
    assert "both a file and an argument" in site.funker("map", "part", "n=2", cwd=tmp_path).stderr
