"""The backends for fault injection, and the seed of the campaigns.

The seed is 1, unless FUNKER_FAULT_SEED sets another.

For long runs by hand, FUNKER_FAULT_MINUTES sets the length of a campaign, and FUNKER_FAULT_CALLS
ends the campaign after this many calls.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Iterator

import pytest

from funker.backends.swarm.engine.client import connect
from tests.faults.harness import Harness
from tests.faults.local_harness import LocalHarness
from tests.faults.swarm_harness import NoLab, SwarmHarness


@pytest.fixture(scope="session")
def seed() -> int:
    return int(os.environ.get("FUNKER_FAULT_SEED") or 1)


@pytest.fixture
def log(capsys: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """Print to the terminal, even while pytest captures output."""

    def print_line(text: str) -> None:
        with capsys.disabled():
            print(text, flush=True)

    return print_line


@pytest.fixture(params=["local", pytest.param("swarm", marks=pytest.mark.swarm)])
def harness(request: pytest.FixtureRequest) -> Harness:
    """Each backend, for a test whose outcome Docker can change."""
    harness: Harness = request.getfixturevalue(request.param)
    return harness


@pytest.fixture
def function(request: pytest.FixtureRequest) -> Iterator[str]:
    """A name for the test's function, which is removed after the test."""
    name = f"faults-{secrets.token_hex(3)}"
    yield name
    fixture = "harness" if "harness" in request.fixturenames else "local"
    harness: Harness = request.getfixturevalue(fixture)
    if name in {deployed.name for deployed in harness.backend.functions()}:
        harness.backend.remove(name)


@pytest.fixture(scope="package")
def local() -> Iterator[Harness]:
    harness = LocalHarness()
    try:
        yield harness
    finally:
        harness.close()


@pytest.fixture(scope="package")
def swarm() -> Iterator[Harness]:
    """The lab's swarm. The tests kill no processes of a user's own engine."""
    reason = os.environ.get("FUNKER_NO_ENGINE", "")
    harness: Harness | None = None
    try:
        harness = None if reason else SwarmHarness(connect())
    except NoLab as error:
        reason = str(error)
    if reason and os.environ.get("CI", "").lower() == "true":
        pytest.fail(f"no engine to test on: {reason}", pytrace=False)
    if harness is None:
        pytest.skip(f"no engine to test on: {reason}")
    try:
        yield harness
    finally:
        harness.close()
