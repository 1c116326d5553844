"""Hypothesis settings for the simulations.

There is no per-example deadline, because CI machines sometimes stall. Examples are deterministic,
except in release runs.
"""

from __future__ import annotations

from hypothesis import settings

from tests.effort import by_tier

settings.register_profile("steady", deadline=None, derandomize=by_tier(True, release=False))
settings.load_profile("steady")
