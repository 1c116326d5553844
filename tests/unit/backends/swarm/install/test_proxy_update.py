"""When a proxy counts as running with its new options, and when as failed."""

from __future__ import annotations

import pytest

from funker.backends.swarm.install.up.proxy_update import RestartWatch


def task(state, *, id="new", is_new=True, desired="running", error=""):
    return {
        "ID": id,
        "Spec": {"ContainerSpec": {"Args": ["--old", "--new"] if is_new else ["--old"]}},
        "Status": {"State": state, "Err": error},
        "DesiredState": desired,
    }


OLD = task("running", id="old", is_new=False)
DRAINING = task("running", id="old", is_new=False, desired="shutdown")
NO_PORT = task("pending", error="port in use")


@pytest.mark.parametrize(
    ("polls", "problem"),
    [
        pytest.param({0: [task("running")], 5: [task("running")]}, "", id="runs"),
        pytest.param({0: [task("running")], 4: [task("running")]}, None, id="has just started"),
        pytest.param({0: [OLD], 60: [OLD]}, None, id="only the old task"),
        pytest.param({0: [], 60: []}, None, id="no task"),
        pytest.param({0: [task("running"), OLD], 9: [task("running"), OLD]}, None, id="one of two"),
        pytest.param(
            {0: [task("running")], 1: [task("failed", desired="shutdown", error="exit 1"), OLD]},
            "exit 1",
            id="exits, and is rolled back",
        ),
        pytest.param({0: [task("complete")]}, "its task has exited", id="exits with 0"),
        pytest.param(
            {
                time: [task("failed", id="old", desired="shutdown"), task("running")]
                for time in (0, 5)
            },
            "",
            id="an earlier attempt has failed",
        ),
        pytest.param({0: [OLD, NO_PORT], 10: [OLD, NO_PORT]}, "port in use", id="start-first"),
        pytest.param({0: [DRAINING, NO_PORT], 60: [DRAINING, NO_PORT]}, None, id="stop-first"),
        pytest.param(
            {301: [task("starting")]}, "its tasks weren't all running after 300s", id="hangs"
        ),
    ],
)
def test_the_outcome_of_a_restart_follows_from_the_tasks(polls, problem):
    """`polls` are by second. The problem is None while the outcome is open."""
    watch = RestartWatch(
        arguments=["--old", "--new"], variables=[], started_at=0, earlier_tasks={"old"}
    )
    *earlier, is_over = (watch.is_over(tasks, now) for now, tasks in polls.items())
    assert not any(earlier)
    assert (watch.problem if is_over else None) == problem
