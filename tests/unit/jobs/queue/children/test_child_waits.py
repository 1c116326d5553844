"""When the end of a child job resumes its suspended parent."""

from __future__ import annotations

import json

import pytest

from funker.jobs.queue.children.child_waits import read_groups, resume_at

NOW = 1000.0


@pytest.mark.parametrize(
    ("extension", "is_valid"),
    [
        ({"version": 1, "groups": ["all_or_failure:7", ""]}, True),
        ({"version": 1, "groups": ["none", "all:0"]}, True),
        ({"version": 2, "groups": ["none", "none"]}, False),
        ({"version": 1, "groups": ["none", "any:1"]}, False),
        ({"version": 1, "groups": ["none"]}, False),
    ],
)
def test_groups_count_only_if_each_name_has_a_valid_one(extension, is_valid):
    groups = read_groups(b"a\nb\xff\n\t" + json.dumps(extension).encode())
    assert [*groups.items()] == [
        *zip(("a", "b\ufffd"), extension["groups"] * is_valid, strict=False)
    ]


@pytest.mark.parametrize(
    ("group", "state", "after_s"),
    [
        ("none", {"is_group_open": False}, None),
        ("all:0", {"is_group_open": False}, 0),
        ("all:0", {}, None),
        ("all:0", {"has_succeeded": False}, None),
        ("all_or_failure:0", {}, None),
        ("all_or_failure:0", {"has_succeeded": False}, 4),
        ("", {"is_group_open": False}, 4),
        ("", {"open_children": 100_000}, 29),
        ("", {"started_at": NOW - 60}, 0),
        ("", {"started_at": NOW + 60}, 5),
        ("", {"started_at": None}, 5),
    ],
)
def test_a_parent_resumes_when_its_wait_may_have_ended_and_a_replay_is_worth_it(
    group, state, after_s
):
    usual = {
        "has_succeeded": True,
        "is_group_open": True,
        "open_children": 1000,
        "started_at": NOW - 1,
    }
    assert resume_at(group, NOW, **usual | state) == (None if after_s is None else NOW + after_s)
