"""Job ownership by key, and ownership transfers, on SQLite and PostgreSQL."""

from __future__ import annotations

from funker.jobs.queue import owners as job_owners
from funker.jobs.queue.store import NewJob, State, Store, Transition

NOW = 1_800_000_000.0


def test_a_transfer_drops_only_the_idempotency_keys_that_the_new_owner_has_used(
    store: Store,
) -> None:
    owners = [("new", "a"), ("old", "a"), ("old", "b"), ("older", "b"), ("old", "")]
    new = [NewJob("order", caller=caller, idempotency_key=key) for caller, key in owners]
    ids = store.add([*new, NewJob("mail", caller="old", idempotency_key="a")], NOW)
    assert job_owners.transfer(store, ids, "new") == 5
    assert [store.get(id).idempotency_key for id in ids] == ["a", None, "b", None, None, "a"]
    assert sorted(job_owners.ids_of(store, "new")) == sorted(ids)


def test_unfinished_jobs_and_those_just_refused_depend_on_their_key(store: Store) -> None:
    def ended(function: str, state: State, code: str, at: float) -> str:
        (job,) = store.begin(store.add([NewJob(function, caller="shop")], at), at, {})
        store.end(job, Transition(state, error={"code": code} if code else None), at)
        return job.id

    others = [
        ended("done", State.DONE, "", NOW),
        ended("failed", State.DEAD, "function_error", NOW),
        ended("refused-earlier", State.DEAD, "unauthorized", NOW - 1),
    ]
    refused = ended("refused", State.DEAD, "unauthorized", NOW)
    waiting, _ = store.add([NewJob("a", caller="shop"), NewJob("a", caller="other")], NOW + 1)
    assert job_owners.dependents(store, "shop", refused_since=NOW) == [refused, waiting]
    assert job_owners.functions_to_call(store, others) == {"failed", "refused-earlier"}
