"""The backends for fault injection, and the seed of the campaigns.

The seed is always 1, except in a release run, which picks a random seed. FUNKER_FAULT_SEED repeats
a campaign.

For long runs by hand, FUNKER_FAULT_MINUTES sets the length of a campaign, and FUNKER_FAULT_CALLS
ends the campaign after this many calls.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Iterator

import pytest

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import connect
from tests.effort import by_tier
from tests.faults.ground import Ground
from tests.faults.local_ground import LocalGround
from tests.faults.swarm_ground import NoLab, SwarmGround


@pytest.fixture(scope="session")
def seed() -> int:
    usual = by_tier(1, release=secrets.randbelow(1_000_000))
    return int(os.environ.get("FUNKER_FAULT_SEED") or usual)


@pytest.fixture
def say(capsys: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """Print to the terminal, even while pytest captures output."""

    def tell(text: str) -> None:
        with capsys.disabled():
            print(text, flush=True)

    return tell


#: A campaign on a swarm takes minutes.
ON_A_SWARM = pytest.param("swarm", marks=[pytest.mark.swarm, pytest.mark.release])


@pytest.fixture(params=["local", ON_A_SWARM])
def ground(request: pytest.FixtureRequest) -> Ground:
    """Each backend in turn."""
    found: Ground = request.getfixturevalue(request.param)
    return found


@pytest.fixture
def function(request: pytest.FixtureRequest) -> Iterator[str]:
    """A name for the test's function, which is removed after the test."""
    name = f"drill-{secrets.token_hex(3)}"
    yield name
    own = "ground" if "ground" in request.fixturenames else "local"
    ground: Ground = request.getfixturevalue(own)
    if name in {there.name for there in ground.backend.functions()}:
        ground.backend.remove(name)


@pytest.fixture(scope="package")
def local() -> Iterator[Ground]:
    ground = LocalGround()
    try:
        yield ground
    finally:
        ground.close()


@pytest.fixture(scope="package")
def swarm() -> Iterator[Ground]:
    """The lab's swarm. The tests kill no processes of a user's own engine."""
    reason = os.environ.get("FUNKER_NO_ENGINE", "")
    ground: Ground | None = None
    try:
        ground = None if reason else SwarmGround(connect())
    except (BackendError, NoLab) as error:
        reason = str(error)
    if reason and os.environ.get("CI", "").lower() == "true":
        pytest.fail(f"no engine to test on: {reason}", pytrace=False)
    if ground is None:
        pytest.skip(f"no engine to test on: {reason}")
    try:
        yield ground
    finally:
        ground.close()
