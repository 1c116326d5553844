"""How the verdicts of several Traefiks combine into one for each service."""

import json

import pytest

from funker.protocol.messages import Judged
from funker.protocol.upstreams import CLEARED, OBJECTED, PROVIDER_TIMEOUT_S, UNOBSERVED, Verdict
from funker.router.core.adopted.verdicts import Verdicts

CLEAR = Verdict(CLEARED)
OBJECTION = Verdict(OBJECTED, "a login")
NO_API = Verdict(UNOBSERVED, "no API")
SLOW_API = Verdict(UNOBSERVED, "no API", delay_s=20.0)


def combined(*reports, now=None):
    """Each report has a time, a Traefik and its verdict."""
    verdicts = Verdicts()
    for at, proxy, verdict in reports:
        body = json.dumps({"wiki": verdict._asdict()}).encode()
        verdicts.on_report(Judged(proxy=proxy, body=body), at)
    return verdicts.current(reports[-1][0] if now is None else now).get("wiki")


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (CLEAR, CLEAR, CLEAR),
        (CLEAR, OBJECTION, OBJECTION),
        (CLEAR, NO_API, NO_API),
        (NO_API, OBJECTION, OBJECTION),
        (CLEAR, SLOW_API, None),
        (SLOW_API, OBJECTION, OBJECTION),
    ],
)
def test_the_worst_verdict_of_two_traefiks_holds_in_either_order(first, second, expected):
    assert combined((0, "a", first), (1, "b", second)) == expected
    assert combined((0, "b", second), (1, "a", first)) == expected


def test_a_delayed_verdict_counts_only_if_it_is_repeated_for_that_long():
    assert combined((0, "a", SLOW_API), (19, "a", SLOW_API), now=50) is None
    assert combined((0, "a", SLOW_API), (20, "a", SLOW_API)) == SLOW_API
    assert combined((0, "a", SLOW_API), (5, "a", CLEAR), (20, "a", SLOW_API)) is None
    assert combined((0, "a", NO_API), (1, "a", SLOW_API)) == SLOW_API


def test_the_verdict_of_a_traefik_that_is_gone_expires():
    assert combined((0, "old", OBJECTION), (PROVIDER_TIMEOUT_S - 1, "new", CLEAR)) == OBJECTION
    assert combined((0, "old", OBJECTION), (PROVIDER_TIMEOUT_S, "new", CLEAR)) == CLEAR


@pytest.mark.parametrize("body", [b"[]", b"{", b'{"wiki": {"kind": 1}}', b'{"wiki": 1}'])
def test_an_invalid_report_clears_nothing(body):
    verdicts = Verdicts()
    verdicts.on_report(Judged(proxy="a", body=body), 0)
    assert verdicts.current(0) == {}
