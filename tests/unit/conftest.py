"""Settings for the unit tests."""

from __future__ import annotations

import functools
import hashlib
import sys

import pytest
from hypothesis import settings

# No per-example deadline, because CI machines sometimes stall. Examples are deterministic.
settings.register_profile("steady", deadline=None, derandomize=True)
settings.load_profile("steady")


@pytest.fixture(scope="session", autouse=True)
def _cached_command_tree():
    """Build each command once. Building it takes a third of the time of a command in a test."""
    with pytest.MonkeyPatch.context() as patch:
        if main := sys.modules.get("funker.cli.main"):
            patch.setattr(main, "root_command", functools.cache(main.root_command))
        yield


@pytest.fixture(scope="session", autouse=True)
def _cached_scrypt():
    """Hash each secret once. scrypt is slow by design, and many tests use the same secrets."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(hashlib, "scrypt", functools.cache(hashlib.scrypt))
        yield
