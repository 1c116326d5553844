"""User-chosen names don't collide with Funker's reserved names."""

from __future__ import annotations

from pathlib import Path

from funker.backends.local import logs
from funker.backends.local.state import StateDirectory
from funker.backends.swarm.install import secrets
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.spec import access, canary, environments, reserved_names
from funker.spec.environments import TEMPORARY_LABEL
from funker.telemetry.latency_regression import QUEUE_KEY, CallTotals
from funker.telemetry.rollups import Rollup


def test_the_controller_s_secrets_and_labels_are_the_reserved_ones() -> None:
    own = {getattr(secrets, name) for name in dir(secrets) if name.endswith("_SECRET")}
    assert own | {CLIENT_SECRET} == reserved_names.RESERVED_SECRETS
    assert {
        access.LABEL,
        canary.LABEL,
        environments.DEV_LABEL,
        environments.LABEL,
        environments.PROJECT_LABEL,
        TEMPORARY_LABEL,
    } == reserved_names.RESERVED_LABELS


def test_time_in_a_function_called_queue_isn_t_time_in_the_queue() -> None:
    minute = Rollup(
        "shop", 1, 0, calls=1, errors=0, queue_ms=5, run_ms=100, took={}, others={"queue": 90}
    )
    spent = CallTotals.of([minute]).spent
    assert (spent[QUEUE_KEY], spent["queue"]) == (5, 90)


def test_a_function_called_controller_has_a_log_of_its_own(tmp_path: Path) -> None:
    state = StateDirectory(tmp_path)
    assert logs.path_of(state.logs, "controller") != state.agent_log
