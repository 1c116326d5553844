"""Metrics for Prometheus."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from funker.gateway.api.metrics import RouterCollector
from funker.protocol.status import BUCKETS_S, CrashLoop, FunctionStatus, RouterStatus
from tests.conditions import failure

ROOT = Path(__file__).parents[4]
#: Two short calls, and one longer than the longest bucket.
TIMES = {"counts": [2, *[0] * (len(BUCKETS_S) - 1), 1], "sum": 100.5}
QUICK = {"counts": [2, *[0] * len(BUCKETS_S)], "sum": 0.5}
SLOW = {"counts": [*[0] * len(BUCKETS_S), 1], "sum": 100.0}
METRICS: dict[str, Any] = {
    "add": {
        "outcomes": {"ok": 2, "function_error": 1},
        "runs": {"ok": QUICK, "function_error": SLOW},
        "queued": TIMES,
        "recycled": TIMES,
    }
}
STATUS = RouterStatus(
    functions={
        "add": FunctionStatus(free=2, queued=3, wanted=4),
        "web": FunctionStatus(crashes=7, crash_loop=CrashLoop(crashes=3, how="exited")),
    },
    refused=5,
    uptime_s=60.0,
    snapshot_age_s=1.0,
    jobs_age_s=45.0,
    conditions=[failure("schedule", "Can't run its schedule: add is stopped", "add")],
)


JOBS: Any = {
    "failed": {"add": {"count": 2, "last_at": 9.0}},
    "unauthorized": {"web": {"count": 1, "last_at": 9.0}},
}
WAITING = {"add": {"due": 3000, "suspended": 2, "due_age_s": 61.5}}


def samples(
    *, status: RouterStatus = STATUS, jobs=JOBS, waiting=WAITING, openfaas: bool = False
) -> dict[tuple[str, ...], float]:
    """The value of each sample by name and sorted labels."""
    registry = CollectorRegistry()
    registry.register(
        RouterCollector(status, METRICS, jobs=jobs, waiting=waiting, openfaas=openfaas)
    )
    text = generate_latest(registry).decode()
    return {
        (sample.name, *sorted(sample.labels.values())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def test_metrics_include_calls_times_and_replicas() -> None:
    values = samples()
    assert values["funker_calls_total", "add", "ok"] == 2
    assert values["funker_calls_total", "add", "function_error"] == 1
    for name in ("funker_call_seconds", "funker_queue_seconds", "funker_recycle_seconds"):
        assert values[f"{name}_bucket", "0.005", "add"] == 2
        assert values[f"{name}_bucket", "60", "add"] == 2
        assert values[f"{name}_count", "add"] == values[f"{name}_bucket", "+Inf", "add"] == 3
        assert values[f"{name}_sum", "add"] == 100.5
    assert values["funker_replicas", "add", "free"] == 2
    assert values["funker_queue_length", "add"] == 3
    assert values["funker_refused_total",] == 5
    jobs_down = "the job service isn't responding, so jobs and schedules don't run"
    assert values["funker_problem", "", "jobs", jobs_down] == 1
    stopped = "Can't run its schedule: add is stopped"
    assert values["funker_problem", stopped, "add", "schedule"] == 1
    assert not any(name.startswith("gateway_") for name, *_ in values)


def test_crashes_are_counted_and_a_crash_loop_is_a_problem() -> None:
    values = samples()
    assert (values["funker_crashes_total", "add"], values["funker_crashes_total", "web"]) == (0, 7)
    assert values["funker_problem", "In a crash loop: the process exited", "crash", "web"] == 1


def test_failed_jobs_are_counted_for_each_function_unless_they_are_unknown() -> None:
    values = samples()
    assert (values["funker_failed_jobs", "add"], values["funker_failed_jobs", "web"]) == (2, 0)
    assert values["funker_unauthorized_jobs", "web"] == 1
    assert not any(name.endswith("_jobs") for name, *_ in samples(jobs=None, waiting=None))


def test_waiting_jobs_are_counted_for_each_function_unless_they_are_unknown():
    values = samples()
    assert values["funker_waiting_jobs", "add", "due"] == 3000
    assert values["funker_waiting_jobs", "add", "suspended"] == 2
    assert values["funker_oldest_job_age_seconds", "add", "due"] == 61.5
    assert values["funker_waiting_jobs", "due", "web"] == 0
    unknown = {name for name, *_ in values} - {name for name, *_ in samples(waiting=None)}
    assert unknown == {"funker_waiting_jobs", "funker_oldest_job_age_seconds"}


def test_metrics_for_openfaas_are_optional() -> None:
    values = samples(openfaas=True)
    assert values["gateway_function_invocation_total", "200", "add.openfaas-fn"] == 2
    assert values["gateway_function_invocation_total", "500", "add.openfaas-fn"] == 1
    assert values["gateway_function_invocation_started", "add.openfaas-fn"] == 3
    assert values["gateway_functions_seconds_count", "200", "add.openfaas-fn"] == 2
    assert values["gateway_functions_seconds_sum", "500", "add.openfaas-fn"] == 100
    assert values["gateway_service_count", "add.openfaas-fn"] == 4


@pytest.mark.parametrize("file", ["alerts.yml", "dashboard.json"])
def test_dashboards_and_alerts_refer_to_existing_metrics(file: str) -> None:
    text = (ROOT / "docs/prometheus" / file).read_text()
    referenced = set(re.findall(r"funker_[a-z_]+", text)) - {"funker_reconciler", "funker_router"}
    assert referenced
    assert referenced <= {name for name, *_ in samples()}


def test_an_adopted_worker_has_running_replicas_and_no_metrics_of_jobs_or_openfaas():
    worker = FunctionStatus(wanted=3, running=2, starting=3, adopted={"kind": "worker"})
    values = samples(status=RouterStatus(functions={"add": worker}), openfaas=True)
    replicas = {key[2]: value for key, value in values.items() if key[0] == "funker_replicas"}
    assert replicas == {"running": 2, "starting": 1}
    assert not [key for key in values if key[0].startswith("gateway_") or "jobs" in key[0]]
