"""Reseeds libraries' global random number generators, so that forks don't repeat each other.

Python's `random` module already reseeds itself after a fork.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

#: By module, the name of the function that reseeds its generator.
_SEED_FUNCTIONS = {"numpy.random": "seed", "torch": "seed"}


def reseed_functions() -> list[Callable[[], object]]:
    """Return the functions that a fork must call, for the modules that are currently imported."""
    return [
        getattr(sys.modules[name], seed)
        for name, seed in _SEED_FUNCTIONS.items()
        if name in sys.modules
    ]
