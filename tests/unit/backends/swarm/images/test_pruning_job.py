"""Where the job that removes unused images runs, and when it counts as finished."""

from __future__ import annotations

import pytest

from funker.backends.swarm.images.pruning_job import TIMEOUT_S, is_finished, job_constraints

SERVICE = {"CreatedAt": "1970-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ({}, False),
        ({"one": ["complete"], "two": ["complete"]}, True),
        ({"one": ["complete"], "two": ["pending"]}, False),
        ({"one": ["failed", "running"], "two": ["running"]}, False),
        ({"one": ["failed", "running"], "two": ["rejected", "preparing"]}, True),
    ],
)
def test_a_node_is_done_after_its_first_ended_task_or_the_timeout(states, expected):
    tasks = [
        {"NodeID": node, "Status": {"State": state}} for node in states for state in states[node]
    ]
    assert is_finished(SERVICE, tasks, now=TIMEOUT_S) == expected
    assert is_finished(SERVICE, tasks, now=TIMEOUT_S + 1)


LINUX, ARM = "node.platform.os==linux", "node.platform.arch==aarch64"
PUSHED, LOCAL = "registry.example.com/funker@sha256:1234", "sha256:1234"


@pytest.mark.parametrize(
    ("image", "placement", "expected"),
    [
        (PUSHED, [LINUX], [LINUX]),
        (PUSHED, ["node.hostname==one"], [LINUX]),
        (PUSHED, ["node.labels.controller==true", ARM], [LINUX, ARM]),
        (LOCAL, [LINUX], [LINUX]),
        (LOCAL, ["node.id==one", ARM], ["node.id==one", ARM]),
    ],
)
def test_the_job_runs_on_all_nodes_that_can_run_the_controllers_image(image, placement, expected):
    template = {
        "ContainerSpec": {"Image": image},
        "Placement": {"Constraints": ["node.role==manager", *placement]},
    }
    assert job_constraints({"Spec": {"TaskTemplate": template}}) == expected
