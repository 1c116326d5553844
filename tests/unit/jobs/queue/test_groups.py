"""A group's status and results, from the rows of its members."""

from __future__ import annotations

import pytest

from funker.jobs.queue import groups, search
from funker.jobs.queue.store import NewJob, State, Store, Transition
from funker.protocol.messages import JSON

NOW = 1_000_000.0
STALLED = NOW + groups.SUBMISSION_TIMEOUT_S + 1
GROUP = groups.Group("a" * 32, 3, "ada")


def submit(store: Store, *states: str) -> list[str]:
    """Add members, which end in reverse order."""
    member = NewJob("f", caller="ada", group_id=GROUP.id, group_size=GROUP.size)
    ids = store.add([member._replace(group_index=index) for index in range(len(states))], NOW)
    for index, state in enumerate(states):
        if state != "waiting":
            (job,) = store.begin([ids[index]], NOW, {})
            if state != "running":
                ended = Transition(State(state), answer=b"%d" % index, answer_type=JSON)
                store.end(job, ended, NOW + 9 - index)
    return ids


@pytest.mark.parametrize(
    ("members", "now", "state", "says"),
    [
        ("waiting waiting waiting", NOW, "waiting", "0 of 3 done, 3 waiting"),
        ("done dead running", NOW, "running", "1 of 3 done, 1 dead, 1 running"),
        ("done done done", STALLED, "done", "3 of 3 done"),
        ("done lost done", NOW, "dead", "2 of 3 done, 1 lost"),
        ("done dead cancelled", NOW, "cancelled", "1 of 3 done, 1 cancelled, 1 dead"),
        ("done done", NOW, "running", "2 of 3 done, 1 waiting"),
        ("done done", STALLED, "dead", "2 of 3 done, 1 missing"),
    ],
)
def test_a_group_is_one_row_with_the_state_of_all(store: Store, members, now, state, says) -> None:
    submit(store, *members.split())
    (first,) = search.find(store, "", function="", state="", caller=None, limit=9)
    status = groups.describe(store, first, now)
    assert (status["id"], status["state"], status["says"]) == (GROUP.id, state, says)


def test_results_come_in_order_or_as_they_have_ended(store: Store) -> None:
    submit(store, "done", "running", "done")
    assert [each["value"] for each in groups.results_from(store, GROUP, 0, NOW)] == [0]
    assert groups.results_from(store, GROUP, 1, STALLED) == []
    first, second = groups.results_after(store, GROUP, (0.0, 0))
    assert (first["value"], second["value"]) == (2, 0)
    assert groups.results_after(store, GROUP, (first["ended_at"], 2)) == [second]
    assert groups.has_unfinished(store, GROUP)


def test_an_absent_member_fails_once_the_submission_has_stalled(store: Store) -> None:
    submit(store, "done", "done")
    assert len(groups.results_from(store, GROUP, 0, NOW)) == 2
    assert "has no job" in groups.results_from(store, GROUP, 0, STALLED)[2]["failure"]["message"]


def test_another_owner_gets_no_member(store: Store) -> None:
    submit(store, "done", "done", "dead")
    other = GROUP._replace(owner="bob")
    assert groups.member_ids(store, other, [*State]) == []
    assert groups.results_after(store, other, (0.0, 0)) == []
    assert not any("value" in each for each in groups.results_from(store, other, 0, STALLED))
