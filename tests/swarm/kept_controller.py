"""Keeps the swarm's controller running from one file of tests to the next.

A start and a removal take ten seconds. Tests that can use a controller of earlier tests have the
mark `controller`. All other tests begin without a controller.
"""

from __future__ import annotations

import pytest

from tests.command_line import Funker

#: Whether the next test of this process has the mark.
_is_wanted = False
#: Whether the running controller is one that tests have left.
is_kept = False


def before_teardown(next_test: pytest.Item | None) -> None:
    global _is_wanted
    _is_wanted = bool(next_test and next_test.get_closest_marker("controller"))


def leave() -> None:
    """Remove the controller, unless the next test can use it."""
    global is_kept
    is_kept = _is_wanted
    if not is_kept:
        down = Funker().ok("--backend", "swarm", "down", "-y")
        assert "the keys stay" not in f"{down}", "later functions would take no direct calls"
