"""Chooses the backends of a test with the fixture `platform`, which is local by default.

A case on a swarm takes several times as long. Add one only if Docker can change the outcome.
"""

from __future__ import annotations

import pytest


def local(*values, marks=(), id=""):
    """Return a row of `on_backends` that runs on the local backend."""
    return pytest.param("local", *values, marks=marks, id=f"local-{id}" if id else None)


def swarm(*values, marks=(), id=""):
    """Return a row of `on_backends` that runs on a swarm."""
    marks = (pytest.mark.swarm, pytest.mark.controller, *marks)
    return pytest.param("swarm", *values, marks=marks, id=f"swarm-{id}" if id else None)


def on_backends(names, rows, *, indirect=(), **options):
    """Like `pytest.mark.parametrize`, for rows that `local` and `swarm` have made."""
    return pytest.mark.parametrize(
        ("platform", *names),
        rows,
        indirect=["platform", *indirect],
        scope="module",  # or each row would start its own controller
        **options,
    )


on_both_backends = on_backends((), [local(), swarm()])
on_a_swarm = on_backends((), [swarm()])
