"""Each command and each status has a row in `tests/claims.py`, and each row has a test."""

from __future__ import annotations

import re
from pathlib import Path
from typing import get_args

import pytest

import funker
from funker.backends import models
from funker.jobs.dashboard import replica_list
from funker.jobs.queue.store import State
from funker.spec import rollout
from funker.telemetry import controller_conditions, function_conditions
from tests import claims
from tests.command_tree import commands

TESTS = Path(claims.__file__).parent
DASHBOARD = Path(funker.__file__).parent / "dashboard"
#: The requests with which the dashboard only reads.
READING = {"ls"}


def leaf_commands():
    return [words for words, command in commands().items() if not hasattr(command, "commands")]


def dashboard_actions():
    source = "".join(file.read_text() for file in DASHBOARD.glob("*/*.js"))
    return {*re.findall(r'callBuiltin\("(?:jobs|fleet)", \{ do: "(\w+)"', source)} - READING


#: For each table, a function that returns the rows that it must have.
ROWS = {
    "COMMANDS": leaf_commands,
    "FUNCTION_CONDITIONS": lambda: get_args(function_conditions.Kind),
    "CONTROLLER_CONDITIONS": lambda: get_args(controller_conditions.Kind),
    "DEPLOY_OUTCOMES": lambda: get_args(models.Outcome),
    "ROLLOUT_OUTCOMES": lambda: filter(None, get_args(rollout.Outcome)),
    "JOB_STATES": lambda: State,
    "REPLICA_STATES": lambda: get_args(replica_list.State),
    "DASHBOARD_VIEWS": lambda: [file.stem for file in DASHBOARD.glob("views/*.js")],
    "DASHBOARD_ACTIONS": dashboard_actions,
}


@pytest.mark.parametrize("table", ROWS)
def test_each_command_and_status_names_what_it_claims(table):
    with_claims = {row for row, row_claims in getattr(claims, table).items() if row_claims}
    assert with_claims == {*ROWS[table]()}


@pytest.mark.parametrize("table", ROWS)
def test_each_claim_has_a_test(table):
    tests = {test for row in getattr(claims, table).values() for test in row.values()}
    missing = [
        (file, name)
        for file, name in tests
        if f"def test_{name}(" not in (TESTS / file).read_text()
    ]
    assert missing == []
