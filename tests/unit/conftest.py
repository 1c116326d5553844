"""Hypothesis settings for the unit tests.

There is no per-example deadline, because CI machines sometimes stall. Examples are deterministic.
"""

from __future__ import annotations

from hypothesis import settings

settings.register_profile("steady", deadline=None, derandomize=True)
settings.load_profile("steady")
