"""The alert rules in docs/prometheus, evaluated by Prometheus's own `promtool`."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

RULES = Path(__file__).parents[3] / "docs/prometheus/alerts.yml"
HEALTHY = {"funker_router_uptime_seconds": "0+60x200", "funker_catalogue_age_seconds": "1x200"}
FAILED = 'funker_failed_jobs{function="backup"}'

pytestmark = pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool")

#: Series with one sample per minute, and the alerts that fire at some of these minutes.
CASES = {
    "nothing is wrong": ({FAILED: "0x60"}, {30: []}),
    "one nightly run fails and is retried": (
        {
            FAILED: "0x9 1x99 0x20",
            'funker_calls_total{function="backup",outcome="function_error"}': "_x10 1x120",
        },
        {9: [], 11: ["JobsHaveFailed"], 100: ["JobsHaveFailed"], 111: []},
    ),
    "the first scrape finds a failed job": ({FAILED: "1x10"}, {1: ["JobsHaveFailed"]}),
    "the job service stops responding": ({FAILED: "1x9 stale"}, {40: ["JobsHaveFailed"]}),
    "a job's key was removed": (
        {'funker_unauthorized_jobs{function="backup"}': "0 1x10"},
        {0: [], 2: ["JobsAreUnauthorized"]},
    ),
    "calls fail": (
        {'funker_calls_total{function="pay",outcome="function_error"}': "0+10x20"},
        {3: [], 10: ["FunctionFails"]},
    ),
    "calls wait": (
        {
            'funker_queue_length{function="pay"}': "20x10",
            'funker_replicas{function="pay",state="starting"}': "0x10",
        },
        {1: [], 3: ["FunctionQueues"]},
    ),
    "quick jobs wait, while the router's queue is often empty": (
        {
            'funker_queue_length{function="pay"}': "1000 0 1000 0 1000 0 0",
            'funker_waiting_jobs{function="pay",state="due"}': "26000x4 0 0",
            'funker_replicas{function="pay",state="starting"}': "0x10",
        },
        {1: [], 3: ["FunctionQueues"], 6: []},
    ),
    "jobs are delayed or suspended": (
        {
            'funker_waiting_jobs{function="pay",state="delayed"}': "5000x10",
            'funker_waiting_jobs{function="pay",state="suspended"}': "5000x10",
            'funker_replicas{function="pay",state="starting"}': "0x10",
        },
        {9: []},
    ),
    "a job is late, the job service stops responding, and the job starts": (
        {'funker_oldest_job_age_seconds{function="pay",state="held"}': "0+60x14 stale _x20 0x5"},
        {10: [], 14: ["JobsAreLate"], 30: ["JobsAreLate"], 38: []},
    ),
    "calls wait long": (
        {
            'funker_queue_seconds_bucket{function="pay",le="5"}': "0x20",
            'funker_queue_seconds_bucket{function="pay",le="10"}': "0+10x20",
            'funker_queue_seconds_bucket{function="pay",le="+Inf"}': "0+10x20",
        },
        {10: ["FunctionIsSlow"]},
    ),
    "the router is down": (
        {"funker_router_uptime_seconds": "1x4 stale"},
        {4: [], 7: ["ControllerIsBlind"]},
    ),
    "a function can't start": (
        {'funker_problem{function="pay",kind="start"}': "1x5 stale"},
        {2: ["SomethingHasStopped"], 8: []},
    ),
    "a backup fails for changing reasons, and then succeeds": (
        {
            'funker_problem{kind="backup",says="refused"}': "1x3 stale",
            'funker_problem{kind="backup",says="timeout"}': "_x4 1x10 stale",
        },
        {3: [], 6: ["BackupHasFailed"], 14: ["BackupHasFailed"], 16: []},
    ),
    "a backup succeeds when it is retried": (
        {'funker_problem{kind="backup",says="refused"}': "1x2 stale"},
        {2: [], 6: []},
    ),
    "keys are refused": ({"funker_refused_total": "0+5x10"}, {6: ["KeysAreRefused"]}),
}


@pytest.mark.parametrize("case", CASES)
def test_exactly_the_expected_alerts_fire(case: str, tmp_path: Path) -> None:
    series, expected = CASES[case]
    test = {
        "interval": "1m",
        "input_series": [
            {"series": name, "values": values} for name, values in (HEALTHY | series).items()
        ],
        "promql_expr_test": [
            {
                "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minute}m",
                "exp_samples": [
                    {"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts
                ],
            }
            for minute, alerts in expected.items()
        ],
    }
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
