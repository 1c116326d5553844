"""Each excuse of the judge quotes the manual."""

import re
from pathlib import Path

import pytest

from funker.router.core.scheduling.deadlocks import AVOIDANCE_PERIOD_S
from tests.faults.judge import excuses
from tests.faults.judge.excuses import Excuse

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


def test_ls_may_show_a_deadlock_for_little_longer_than_the_router_avoids_it():
    assert excuses.PAST_DEADLOCK.seconds == AVOIDANCE_PERIOD_S + 30
