"""Hypothesis without a deadline for each example, since CI machines stall at times, and with the
same examples each time, except for a release.
"""

from __future__ import annotations

from hypothesis import settings

from tests.effort import by_tier

settings.register_profile("steady", deadline=None, derandomize=by_tier(True, release=False))
settings.load_profile("steady")
