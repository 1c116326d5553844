"""The history of calls outlives the router, the replicas and the function."""

from __future__ import annotations

import json
import os
import signal
import time
from pathlib import Path
from typing import Any

from funker.deploy.keys import create_key
from funker.jobs.history.records import CallHistoryStore, RouterProgress
from funker.jobs.queue.store import Store
from funker.protocol.call_record import CallRecord
from tests.integration.local.conftest import Machine, kill
from tests.waiting import until

HANDLER = """
def handle(do=""):
    print("working")
    if do == "print":
        for _ in range(200_000):
            print("x" * 99)
        print("the end")
    if do == "raise":
        raise ValueError("on purpose")
"""


def listed_calls(machine: Machine, *words: str) -> list[dict[str, Any]]:
    done = machine.funker("calls", *words, "--json")
    assert done.code == 0, done.stderr
    records: list[dict[str, Any]] = json.loads(done.stdout)
    return records


def stored_calls(machine: Machine, *words: str) -> list[dict[str, Any]]:
    """Return the records in the job store."""
    done = machine.funker("call", "funker.jobs", "do=calls", "--json", *words)
    assert done.code == 0, done.stderr
    records: list[dict[str, Any]] = json.loads(done.stdout)["calls"]
    return records


def test_the_record_of_a_call_outlives_router_replica_and_function(
    running_machine: Machine,
) -> None:
    running_machine.deploy(HANDLER, "work", isolation="process", slots=1)
    assert running_machine.funker("call", "work").code == 0
    assert running_machine.funker("call", "work", "do=raise").code == 1
    job = running_machine.funker("submit", "work", "do=print").stdout.strip()
    until(lambda: len(stored_calls(running_machine)) == 3, "the records")
    kill(running_machine.status()["children"]["router"])
    assert running_machine.funker("rm", "work", "-y").code == 0
    long, failed, first = listed_calls(running_machine, "work")
    assert (first["outcome"], first["source"], first.get("exit")) == ("ok", "call", None)
    assert first["cpu_us"] > 0
    assert first["memory"] > 1 << 20
    assert first["image"].startswith("sha256:")
    assert (first["body_size"], first["answer_size"]) == (2, 4)
    assert (failed["outcome"], failed["exit"]) == ("function_error", 0)
    assert long["source"] == f"job:{job}"
    assert [
        record["id"] for record in listed_calls(running_machine, "--failed", "--since", "1h")
    ] == [failed["id"]]
    assert listed_calls(running_machine, "--since", "2000000000") == []
    assert len(listed_calls(running_machine, "--since", "1960-01-01")) == 3
    # Of 20 MB of output, only the end is kept.
    logs = running_machine.funker("logs", "work", "--call", long["id"][:12])
    assert logs.stdout.endswith("x\nthe end\n")
    assert len(logs.stdout) <= 8192
    assert "a router was killed" not in logs.stderr
    assert "a router was killed" in running_machine.funker("calls").stderr
    missing = running_machine.funker("calls", "wrok")
    assert (missing.code, missing.stdout) == (127, "")


def test_a_replay_calls_the_functions_of_its_own_environment(running_machine, tmp_path) -> None:
    (tmp_path / "cart.py").write_text("import funker\ndef handle(): return funker.call('price')")
    (tmp_path / "price.py").write_text("import os\ndef handle(): return os.environ['WHERE']")
    project = tmp_path / "funker.yaml"
    project.write_text(
        """
        name: shop
        functions:
          cart: {source: cart.py, may_call: [price], isolation: process}
          price: {source: price.py, env: {WHERE: production}}
        environments:
          staging: {suffix: -staging, functions: {price: {env: {WHERE: staging}}}}
        """
    )
    funker = running_machine.funker
    funker.ok("deploy", "--file", str(project))
    funker.ok("deploy", "--file", str(project), "--environment", "staging")
    job = funker.ok("submit", "cart-staging").stdout.strip()
    assert funker.ok("jobs", "result", job).stdout.strip() == "staging"
    until(lambda: stored_calls(running_machine, "function=cart-staging"), "the record")
    assert funker.ok("replay", job).stdout.strip() == "staging"


def test_a_job_is_replayed_with_its_own_version_of_the_function(running_machine: Machine) -> None:
    version = "import os\ndef handle(x=0): print('once more'); return [{}, x, os.environ['COLOUR']]"
    running_machine.deploy(version.format(1), "work", env={"COLOUR": "red"})
    job = running_machine.funker("submit", "work", "x=7").stdout.strip()
    until(lambda: len(stored_calls(running_machine)) == 1, "the record")
    call = stored_calls(running_machine)[0]["id"]
    manual_call_id = running_machine.funker("call", "work", "-v").stderr.split()[1]
    running_machine.deploy(version.format(2), "work", env={"COLOUR": "blue"})
    done = running_machine.funker("replay", call[:12])
    assert (done.code, done.stdout) == (0, '[1,7,"blue"]\n'), done.stderr
    assert "once more" in done.stderr
    until(
        lambda: manual_call_id in {record["id"] for record in stored_calls(running_machine)},
        "the record",
    )
    refused = running_machine.funker("replay", manual_call_id)
    assert "is not the call of a job" in refused.stderr
    assert "there is no job" in running_machine.funker("replay", "abcdef").stderr
    # The next run uses a version that doesn't end.
    running_machine.deploy(
        "import signal\ndef handle(x=0): signal.pause()", "work", env={"COLOUR": "blue"}
    )
    assert running_machine.funker("jobs", "retry", job, "-y").code == 0
    assert running_machine.funker("replay", job).stdout == '[1,7,"blue"]\n'
    image = stored_calls(running_machine, "id=" + call)[0]["image"].removeprefix("sha256:")
    (running_machine.state.code / f"{image}.json").unlink()
    gone = running_machine.funker("replay", job)
    assert (gone.code, gone.stdout) == (125, "")
    assert f"error: the image of the job {job} is gone" in gone.stderr
    assert f"funker jobs retry {job}" in gone.stderr
    assert [function.name for function in running_machine.backend.functions()] == ["work"]
    assert running_machine.funker("jobs", "cancel", job).stdout == "cancelled\n"


def test_callers_do_not_see_calls_of_functions_that_they_may_not_call(
    running_machine: Machine, tmp_path: Path
) -> None:
    for name in ("work", "other"):
        running_machine.deploy(HANDLER, name, isolation="process", slots=1)
        assert running_machine.funker("call", name).code == 0
    until(lambda: len(stored_calls(running_machine)) == 2, "the records")
    key = tmp_path / "key"
    grants = ["other", "funker.jobs", "funker.fleet"]
    key.write_text(create_key(running_machine.backend, "shop", call=grants, serve=[]).file)
    environ = {"FUNKER_ROUTER": running_machine.state.router_endpoint, "FUNKER_KEY_FILE": str(key)}
    for words in (["calls"], ["calls", "work"], ["call", "funker.jobs", "do=calls"]):
        seen = running_machine.funker(*words, env=environ)
        assert "work  " not in seen.stdout
        assert '"work"' not in seen.stdout
        assert ("other" in seen.stdout) == ("work" not in words), seen.stderr


def test_without_the_job_service_the_router_s_history_remains(running_machine: Machine) -> None:
    running_machine.deploy(HANDLER, "work", isolation="process", slots=1)
    assert stored_calls(running_machine) == []  # connected to the router
    jobs = running_machine.status()["children"]["jobs"]
    os.kill(jobs, signal.SIGSTOP)
    try:
        assert running_machine.funker("call", "work").code == 0
        done = running_machine.funker("calls", "work")
        assert "work       ok" in done.stdout
        assert "earlier calls are missing" in done.stderr
    finally:
        os.kill(jobs, signal.SIGCONT)
    until(lambda: len(stored_calls(running_machine)) == 1, "the record")
    # Only the job service was killed, not the router, so nothing is missing.
    kill(jobs)
    until(
        lambda: running_machine.status()["children"].get("jobs") not in (None, jobs),
        "the next process",
    )
    assert len(stored_calls(running_machine)) == 1
    assert running_machine.funker("calls").stderr == ""
    # A normal shutdown leaves no gap: the last records are fetched just before.
    assert running_machine.funker("call", "work").code == 0
    running_machine.down()
    running_machine.up()
    assert len(stored_calls(running_machine)) == 2
    assert running_machine.funker("calls").stderr == ""


def test_the_limit_option_lists_thousands_of_calls(running_machine: Machine) -> None:
    now = time.time()
    records = [CallRecord(f"{n:032x}", "work", "ok", at=now + n / 1000) for n in range(2500)]
    running_machine.funker.ok("jobs", "ls")  # returns when the store exists
    store = Store(str(running_machine.state.jobs))
    CallHistoryStore(store).add(records, RouterProgress("", now, 0, 0.0, complete=True))
    store.close()
    latest = [record.id for record in reversed(records)]
    assert [
        record["id"] for record in listed_calls(running_machine, "work", "-n", "2200")
    ] == latest[:2200]
    assert [
        record["id"] for record in listed_calls(running_machine, "work", "-n", "9999")
    ] == latest
