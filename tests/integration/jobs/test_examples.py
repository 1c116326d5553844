"""The examples of jobs, events and schedules, with the commands in their READMEs."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest

import funker
from funker.spec import CallPolicy, Triggers
from tests.integration.conftest import ROOT
from tests.integration.local.conftest import Machine
from tests.postgres import Postgres
from tests.waiting import WAIT_TIMEOUT_S, until


def run_funker(machine: Machine, *words: str) -> str:
    return machine.funker.ok(*words, cwd=ROOT).stdout.strip()


@pytest.fixture
def _controller_address(running_machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the controller's address for this process."""
    monkeypatch.setenv("FUNKER_STATE_DIR", str(running_machine.root))
    monkeypatch.setenv("FUNKER_ROUTER", running_machine.state.router_endpoint)


@pytest.mark.usefixtures("_controller_address")
def test_the_votes_and_report_examples_survive_a_database_outage(
    running_machine: Machine, postgres: Postgres
) -> None:
    url = f"{postgres.database()}&client_encoding=utf8"  # the server itself has no encoding
    with psycopg.connect(url) as database:
        database.execute("CREATE TABLE votes (voter text PRIMARY KEY, choice text)")
    shared: dict[str, Any] = {"env": {"DATABASE_URL": url}, "isolation": "process"}
    calls = CallPolicy(idempotent=True, retries=20)
    running_machine.deploy_source(ROOT / "examples" / "votes", "votes", calls=calls, **shared)
    postgres.stop()
    try:
        votes = {"ada": "cats", "bob": "dogs"}
        jobs = [funker.submit("votes", voter=v, choice=choice) for v, choice in votes.items()]
    finally:
        postgres.start()
    for job in jobs:
        job.result(WAIT_TIMEOUT_S)
    assert funker.call("votes", voter="eve", choice="cats") == {"cats": 2, "dogs": 1}

    triggers = Triggers(schedule="CRON_TZ=Europe/Berlin 0 3 * * *")
    running_machine.deploy_source(
        ROOT / "examples" / "report", "report", triggers=triggers, **shared
    )
    report = funker.Job(run_funker(running_machine, "jobs", "run", "report")).result(WAIT_TIMEOUT_S)
    assert [line.split() for line in report.splitlines()] == [["2", "cats"], ["1", "dogs"]]


@pytest.mark.usefixtures("_controller_address")
def test_the_upload_example_publishes_to_three_functions(running_machine: Machine) -> None:
    files = [f"examples/upload/{name}.py" for name in ("digest", "preview", "totals")]
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda file: run_funker(running_machine, "deploy", file), files))

    def publish() -> dict[str, str]:
        file = "@examples/upload/sales.csv"
        jobs = json.loads(
            run_funker(running_machine, "publish", "uploads.sales", "-d", file, "--json")
        )
        return {job["function"]: job["id"] for job in jobs}

    until(lambda: len(publish()) == 3, "all of them")
    results = {name: funker.Job(id).result(WAIT_TIMEOUT_S) for name, id in publish().items()}
    assert results["totals"] == {"tea": 5.0, "cake": 4.0}
    assert results["preview"] == ["item,price", "tea,2.5", "cake,4"]
    assert len(results["digest"]) == 64
