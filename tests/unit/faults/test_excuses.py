"""Each excuse of the judge quotes the manual."""

import re
from pathlib import Path

import pytest

from funker.protocol.call_ledger import Identity
from funker.protocol.messages import Ready
from funker.router.core.call_leases import MAX_CONCURRENCY
from funker.router.core.scheduling.deadlocks import AVOIDANCE_PERIOD_S
from funker_runtime import events
from funker_runtime.replica import Replica
from funker_runtime.settings import Settings
from tests.faults.judge import excuses
from tests.faults.judge.excuses import Excuse
from tests.faults.sent_ahead import MAX_LEASED_CALLS, calls_sent_ahead

DOCS = Path(__file__).parents[3] / "docs"


def excuses_in(value):
    if isinstance(value, Excuse):
        return [value]
    items = value.values() if isinstance(value, dict) else value if isinstance(value, tuple) else ()
    return [item for item in items if isinstance(item, Excuse)]


ALL_EXCUSES = [excuse for value in vars(excuses).values() for excuse in excuses_in(value)]


def plain_text(page):
    """Return a page of the manual without line breaks, bold type and the targets of links."""
    text = re.sub(r"\[([^]]*)]\([^)]*\)", r"\1", (DOCS / page).read_text())
    return " ".join(text.replace("**", "").split())


@pytest.mark.parametrize("excuse", ALL_EXCUSES, ids=lambda excuse: excuse.sentence[:40])
def test_the_sentence_of_each_excuse_is_in_the_manual(excuse):
    assert len(excuse.sentence.split()) >= 8
    assert excuse.sentence in plain_text(excuse.page)


@pytest.mark.parametrize(("kind", "seconds"), excuses.RECOVERY_S.items())
def test_the_recovery_time_of_each_fault_is_in_a_quoted_sentence(kind, seconds):
    sentences = [excuse.sentence for excuse in excuses.ERRORS if kind in excuse.faults]
    assert any(f" {seconds:g} s" in sentence for sentence in sentences)


def test_the_manual_and_the_judge_have_the_router_s_limit_for_leased_calls():
    assert MAX_LEASED_CALLS == MAX_CONCURRENCY


@pytest.mark.parametrize(
    ("isolation", "slots"),
    [("container", 1), ("process", 1), ("process", 4), ("none", 1), ("none", 2)],
)
def test_the_judge_allows_for_calls_that_are_sent_ahead_where_a_replica_asks_for_them(
    isolation, slots
):
    identity = Identity("add", ("add",), "add.1", "5e55" * 8)
    replica = Replica(identity, Settings(isolation=isolation, slots=slots), now=0.0)
    replica.on(events.RouterConnected(), 0.0)
    sent = [action.message for action in replica.on(events.Loaded(0), 0.0)]
    (ready,) = (message for message in sent if isinstance(message, Ready))

    routed = calls_sent_ahead(isolation, slots, gateway_processes=0)
    with_gateway = calls_sent_ahead(isolation, slots, gateway_processes=1)

    assert routed == ready.prefetch
    assert (with_gateway > routed) == ready.call_leases


@pytest.mark.parametrize(
    ("isolation", "slots", "gateway_processes", "expected"),
    [("none", 1, 1, 16 + 64 + 1), ("process", 4, 2, 2 * 64 + 4), ("none", 100, 2, 2 * 100 + 100)],
)
def test_each_gateway_process_adds_its_leased_calls(isolation, slots, gateway_processes, expected):
    count = calls_sent_ahead(isolation, slots, gateway_processes=gateway_processes)
    assert count == expected


def test_ls_may_show_a_deadlock_for_little_longer_than_the_router_avoids_it():
    assert excuses.PAST_DEADLOCK.seconds == AVOIDANCE_PERIOD_S + 30
