"""The router's memory of whose function each name was last."""

from __future__ import annotations

from funker.names.environments import Environment
from funker.router.core.stats import last_projects
from funker.router.core.stats.last_projects import LastProjects

PREVIEW = Environment("preview/6", "-6", frozenset({"pay"}), frozenset({"pay-6"}), "shop", True)


def test_a_draining_preview_keeps_its_name_when_a_replica_reconnects():
    projects = LastProjects()
    projects.on_catalogue([], [PREVIEW])
    projects.on_seen("pay-6")
    projects.on_catalogue(["mail"], [])
    assert projects.of(["pay-6", "mail", "other"]) == {"pay-6": "shop", "mail": None}


def test_the_name_that_was_seen_least_recently_is_forgotten(monkeypatch):
    monkeypatch.setattr(last_projects, "MAX_NAMES", 2)
    projects = LastProjects()
    for name in "abac":
        projects.on_seen(name)
    assert projects.of("abc") == {"a": None, "c": None}
