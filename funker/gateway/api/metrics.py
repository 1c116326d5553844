"""`/metrics`: Prometheus metrics of all functions for a key with `funker.metrics`.

Another key gets those of the functions that it may call.

docs/guides/metrics.md lists them. FUNKER_OPENFAAS_METRICS=1 adds four metrics for OpenFaaS's
dashboards.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain
from typing import Any

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from prometheus_client.registry import Collector
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from funker.admin import dashboard_api
from funker.admin.dashboard_api import FailedJobCounts, TicketCallCounts, WaitingJobCounts
from funker.client.builtin_request import BuiltinRequest
from funker.client.transport.event_loop import LoopTransport
from funker.gateway.api import builtin_calls
from funker.gateway.response.from_outcome import STATUS
from funker.protocol.errors import CallError
from funker.protocol.status import BUCKETS_S, RouterStatus, WaitingJobs
from funker.spec.policies.http_settings import HttpSettings
from funker.spec.settings_table import POLICY_SETTINGS
from funker.telemetry.controller_conditions import diagnose_controller
from funker.telemetry.function_conditions import DOWN_THRESHOLD_S, OUTAGE_KINDS, diagnose_functions
from funker.telemetry.replica_counts import replica_states

#: One function's entry in the router's reply to the `metrics` query.
FunctionMetrics = Mapping[str, Any]

#: By metric name: the key in `FunctionMetrics`, and the help text.
_HISTOGRAMS = {
    "funker_call_seconds": ("runs", "Time from dispatching a call to a replica until it responds"),
    "funker_queue_seconds": ("queued", "Time that a call waits for a replica"),
    "funker_recycle_seconds": ("recycled", "From a replica's outcome to its successor's start"),
}
#: Timeout for the job service's counts. Prometheus abandons a scrape after 10 s by default.
_JOB_COUNTS_TIMEOUT_S = 3.0


class RouterCollector(Collector):
    """Converts the router's status and stats into Prometheus metrics."""

    def __init__(
        self,
        status: RouterStatus,
        stats: Mapping[str, FunctionMetrics],
        *,
        jobs: FailedJobCounts | None = None,
        waiting: WaitingJobCounts | None = None,
        tickets: TicketCallCounts | None = None,
        openfaas: bool = False,
    ) -> None:
        self._tickets = tickets
        self._jobs = jobs
        self._waiting = waiting
        self._status = status
        self._stats = stats
        self._openfaas = openfaas
        self._adopted = {name for name, function in status.functions.items() if function.adopted}

    def collect(self) -> Iterator[Metric]:
        calls = CounterMetricFamily(
            "funker_calls", "Finished calls", labels=["function", "outcome"]
        )
        for function, stats in self._stats.items():
            for outcome, count in stats["outcomes"].items():
                calls.add_metric([function, outcome], count)
        yield calls
        for name, (key, help_text) in _HISTOGRAMS.items():
            histogram = HistogramMetricFamily(name, help_text, labels=["function"])
            for function, stats in self._stats.items():
                _add_histogram(
                    histogram,
                    [function],
                    [*stats[key].values()] if key == "runs" else [stats[key]],
                )
            yield histogram
        replicas = GaugeMetricFamily(
            "funker_replicas", "Replicas by state", labels=["function", "state"]
        )
        queued = GaugeMetricFamily(
            "funker_queue_length", "Calls waiting for a replica", labels=["function"]
        )
        crashes = CounterMetricFamily(
            "funker_crashes", "Crashes that no call has caused", labels=["function"]
        )
        for function, status in self._status.functions.items():
            crashes.add_metric([function], status.crashes)
            for state, count in replica_states(status).items():
                replicas.add_metric([function, state], count)
            queued.add_metric([function], status.queued)
        yield replicas
        yield queued
        yield crashes
        yield self._refusal_counter()
        yield from self._controller_metrics()
        if self._jobs is not None:  # unknown counts are omitted, because 0 would resolve alerts
            yield from self._job_metrics(self._jobs)
        if self._waiting is not None:
            yield from self._waiting_job_metrics(self._waiting)
        if self._tickets is not None:
            yield _ticket_counter(self._tickets)
        if self._openfaas:
            yield from self._openfaas_metrics()

    def _refusal_counter(self) -> Metric:
        help_text = "HTTP requests that an admission policy has refused"
        counter = CounterMetricFamily(
            "funker_refused_requests", help_text, labels=["function", "reason"]
        )
        for function, status in self._status.functions.items():
            http = HttpSettings.from_json(status.http)
            # Prometheus sees the first refusals as an increase only if the series starts at 0.
            zeros = {
                policy.refusal: 0
                for row, policy in POLICY_SETTINGS.items()
                if policy.refusal and getattr(http, row.field)
            }
            for reason, count in {**zeros, **status.refusals}.items():
                counter.add_metric([function, reason], count)
        return counter

    def _job_metrics(self, jobs: FailedJobCounts) -> Iterator[Metric]:
        for name, counts, help_text in (
            ("funker_failed_jobs", jobs["failed"], "Failed jobs that await a retry or removal"),
            ("funker_unauthorized_jobs", jobs["unauthorized"], "Jobs refused because of their key"),
        ):
            gauge = GaugeMetricFamily(name, help_text, labels=["function"])
            for function in self._status.functions:
                if function in self._adopted:
                    continue
                gauge.add_metric([function], counts[function]["count"] if function in counts else 0)
            yield gauge

    def _waiting_job_metrics(self, waiting: WaitingJobCounts) -> Iterator[Metric]:
        labels = ["function", "state"]
        counts = GaugeMetricFamily(
            "funker_waiting_jobs", "Jobs waiting in the store", labels=labels
        )
        ages = GaugeMetricFamily(
            "funker_oldest_job_age_seconds", "Time since a job became due or held", labels=labels
        )
        for function in self._status.functions:
            if function in self._adopted:
                continue
            jobs = WaitingJobs.from_json(waiting.get(function, {}))
            counts.add_metric([function, "due"], jobs.due)
            counts.add_metric([function, "held"], jobs.held)
            counts.add_metric([function, "throttled"], jobs.throttled)
            counts.add_metric([function, "delayed"], jobs.delayed)
            counts.add_metric([function, "suspended"], jobs.suspended)
            ages.add_metric([function, "due"], jobs.due_age_s)
            ages.add_metric([function, "held"], jobs.held_age_s)
        yield from (counts, ages)

    def _controller_metrics(self) -> Iterator[Metric]:
        status = self._status
        yield from self._condition_metrics()
        yield GaugeMetricFamily(
            "funker_router_uptime_seconds", "Time since the router started", value=status.uptime_s
        )
        yield CounterMetricFamily(
            "funker_refused",
            "Messages and connections refused because of their key",
            value=status.refused,
        )
        if status.snapshot_age_s is not None:
            yield GaugeMetricFamily(
                "funker_catalogue_age_seconds",
                "Time since the reconciler last listed the functions",
                value=status.snapshot_age_s,
            )
        for report in status.conditions:
            if report.kind == "last_backup":
                yield GaugeMetricFamily(
                    "funker_backup_age_seconds",
                    "Age of the last complete scheduled backup",
                    value=report.age_s,
                )

    def _condition_metrics(self) -> Iterator[Metric]:
        """The messages of `funker_problem` contain no times, which would create new series."""
        problems = GaugeMetricFamily(
            "funker_problem",
            "1 for each controller component and each function that has stopped",
            labels=["kind", "function", "says"],
        )
        status = self._status
        by_function = diagnose_functions(status.functions, reports=status.conditions)
        conditions = [*diagnose_controller(status), *chain.from_iterable(by_function.values())]
        for condition in conditions:
            if not condition.subject or condition.kind in OUTAGE_KINDS:
                problems.add_metric([condition.kind, condition.subject, condition.message], 1)
        kinds = GaugeMetricFamily(
            "funker_condition", "1 for each kind of condition", labels=["kind", "function", "level"]
        )
        for labels in dict.fromkeys((each.kind, each.subject, each.level) for each in conditions):
            kinds.add_metric(labels, 1)
        yield from (problems, kinds)

    def _openfaas_metrics(self) -> Iterator[Metric]:
        finished = CounterMetricFamily(
            "gateway_function_invocation", "Finished calls", labels=["function_name", "code"]
        )
        # A counter would get the suffix `_total`, which the OpenFaaS dashboards don't expect.
        started = Metric("gateway_function_invocation_started", "Received calls", "unknown")
        durations = HistogramMetricFamily(
            "gateway_functions_seconds", "Duration of calls", labels=["function_name", "code"]
        )
        count = GaugeMetricFamily(
            "gateway_service_count", "Replicas of a function", labels=["function_name"]
        )
        for function, stats in self._stats.items():
            if function in self._adopted:
                continue
            name = f"{function}.openfaas-fn"
            codes: Counter[int] = Counter()
            for outcome, number in stats["outcomes"].items():
                codes[_http_status(outcome)] += number
            for code, number in codes.items():
                finished.add_metric([name, str(code)], number)
            started.add_sample(started.name, {"function_name": name}, codes.total())
            for code in codes:
                runs = [
                    run
                    for run_outcome, run in stats["runs"].items()
                    if _http_status(run_outcome) == code
                ]
                _add_histogram(durations, [name, str(code)], runs)
        for function, status in self._status.functions.items():
            if not status.adopted:
                count.add_metric([f"{function}.openfaas-fn"], status.wanted or 0)
        yield from (finished, started, durations, count)


def _ticket_counter(tickets: TicketCallCounts) -> Metric:
    help_text = "Calls of funker.jobs that bypassed the router"
    counter = CounterMetricFamily("funker_ticket_calls", help_text, labels=["replica", "outcome"])
    for outcome, count in tickets["outcomes"].items():
        counter.add_metric([tickets["replica"], outcome], count)
    return counter


def _add_histogram(
    family: HistogramMetricFamily, labels: Sequence[str], histograms: Sequence[FunctionMetrics]
) -> None:
    bounds = [*(f"{bound:g}" for bound in BUCKETS_S), "+Inf"]
    counts = [
        sum(histogram["counts"][bucket] for histogram in histograms)
        for bucket in range(len(bounds))
    ]
    buckets = list(zip(bounds, accumulate(counts), strict=True))
    family.add_metric(labels, buckets, sum(histogram["sum"] for histogram in histograms))


def _http_status(outcome: str) -> int:
    return 200 if outcome == "ok" else STATUS.get(outcome, 500)


async def _job_counts[T](
    request: BuiltinRequest[T], router: LoopTransport, status: RouterStatus, credential: str
) -> T | None:
    """Fetch counts from the job service. None if it is unavailable."""
    if status.jobs_age_s is None or status.jobs_age_s > DOWN_THRESHOLD_S:
        return None
    call = request.call(deadline=_JOB_COUNTS_TIMEOUT_S).replace(credential=credential)
    try:
        return request.result(await router.run_routed(call))
    except CallError:
        return None


async def metrics(request: Request) -> Response:
    credential = builtin_calls.credential(request)
    if not credential:
        headers = {"www-authenticate": 'Basic realm="funker"'}
        return PlainTextResponse("Send a token: Authorization: Bearer TOKEN\n", 401, headers)
    router = request.app.state.router
    try:
        status, hidden = await builtin_calls.visible_status(request, "status")
        stats = await router.query("metrics", credential=credential)
    except CallError as error:
        return PlainTextResponse(f"Metrics are unavailable: {error.message}\n", 503)
    stats = {name: metrics for name, metrics in stats.items() if name not in hidden}
    registry = CollectorRegistry()
    openfaas = os.environ.get("FUNKER_OPENFAAS_METRICS") == "1"
    jobs, waiting, tickets = await asyncio.gather(
        _job_counts(dashboard_api.failed_jobs(), router, status, credential),
        _job_counts(dashboard_api.waiting_jobs(), router, status, credential),
        _job_counts(dashboard_api.ticket_calls(), router, status, credential),
    )
    registry.register(
        RouterCollector(
            status, stats, jobs=jobs, waiting=waiting, tickets=tickets, openfaas=openfaas
        )
    )
    return Response(generate_latest(registry), media_type=CONTENT_TYPE_LATEST)


ROUTES = [Route("/metrics", metrics)]
