"""The judge tells leaks from the growth that warm-up, replicas and open requests explain."""

import dataclasses

import pytest

from tests.faults.harness import AGENT, GATEWAY, JOBS, ROUTER
from tests.faults.judge.leaks import SLACK, measured_modules, trends
from tests.faults.ledger import Usage


def samples_of(
    module, resource, amount, replicas=lambda _: 0, pid=lambda _: 1, functions=lambda _: 0
):
    """Return a sample for every 10 s of 20 minutes. The functions get the seconds."""
    nothing = dict.fromkeys(SLACK, 0.0)
    return [
        Usage(at, module, pid(at), replicas(at), {**nothing, resource: amount(at)}, functions(at))
        for at in range(0, 1200, 10)
    ]


def as_standby(samples, *, until):
    return [dataclasses.replace(each, is_standby=each.at < until) for each in samples]


def rising(at):
    return at // 60


@pytest.mark.parametrize(
    ("samples", "is_leak"),
    [
        pytest.param(samples_of(ROUTER, "descriptors", rising), True, id="one a minute"),
        pytest.param(samples_of(ROUTER, "descriptors", rising, rising), False, id="one a replica"),
        pytest.param(samples_of(AGENT, "descriptors", lambda at: 3 * rising(at), rising), False),
        pytest.param(samples_of(AGENT, "descriptors", lambda at: 4 * rising(at), rising), True),
        pytest.param(
            samples_of(ROUTER, "descriptors", lambda _: 50, lambda at: 20 - rising(at)),
            True,
            id="kept after the replicas have left",
        ),
        pytest.param(
            as_standby(
                samples_of(ROUTER, "descriptors", lambda _: 14, lambda at: 60 - rising(at)),
                until=1200,
            ),
            False,
            id="a standby router has no replicas",
        ),
        pytest.param(
            as_standby(
                samples_of(ROUTER, "rss", lambda at: min(max(at - 600, 0), 300) / 30), until=600
            ),
            False,
            id="a standby router takes over, and warms up",
        ),
        pytest.param(
            as_standby(samples_of(ROUTER, "rss", rising), until=300),
            True,
            id="a router leaks after it has taken over",
        ),
        pytest.param(samples_of(AGENT, "descriptors", rising, functions=rising), False),
        pytest.param(samples_of(ROUTER, "descriptors", rising, functions=rising), True),
        pytest.param(
            samples_of("dockerd", "descriptors", lambda at: 10 * rising(at), rising), False
        ),
        pytest.param(samples_of("dockerd", "descriptors", lambda at: 10 * rising(at)), True),
        pytest.param(
            samples_of(ROUTER, "descriptors", lambda at: at % 300 / 10, pid=lambda at: at // 300),
            True,
            id="freed by each restart",
        ),
        pytest.param(samples_of(GATEWAY, "descriptors", lambda at: 30 + at // 140), False),
        pytest.param(samples_of(GATEWAY, "descriptors", lambda at: 30 + at // 30), True),
        pytest.param(samples_of(JOBS, "rss", rising), True, id="a megabyte a minute"),
        pytest.param(
            samples_of(JOBS, "rss", lambda at: min(at, 400) / 20), False, id="a cache fills"
        ),
        pytest.param(samples_of(JOBS, "rss", lambda at: 9 * (at > 900)), False, id="a single step"),
        pytest.param(
            samples_of(ROUTER, "descriptors", lambda at: rising(at) * bool(at % 30)),
            False,
            id="more requests, which all end",
        ),
    ],
)
def test_a_leak_is_steady_growth_that_replicas_do_not_explain(samples, is_leak) -> None:
    assert any(trend.is_leak for trend in trends(samples)) == is_leak


def test_a_process_that_is_killed_every_five_minutes_cannot_be_checked_for_leaks() -> None:
    killed = samples_of(JOBS, "rss", rising, pid=lambda at: at // 300)
    assert measured_modules([*killed, *samples_of(ROUTER, "rss", rising)]) == {ROUTER}
