"""Each rollout ends and stores its versions once, although any step can fail or be repeated.

In all of these tests, `rollout_world` checks that access never widens for an old replica.
"""

from __future__ import annotations

import contextlib
import random
from collections import Counter
from typing import NamedTuple

import pytest

from funker.backends.errors import Overtaken
from funker.deploy.rollback import abort_canary
from funker.names.canaries import canary_of
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.canary import as_canary
from funker.spec.versions import DeployInfo
from tests.effort import by_tier, case_count
from tests.simulation.rollout_world import Crash, World

#: Faults stop after this many seconds, well before a step's deadline.
FAULTS_FOR_S = 80
ENDS_WITHIN_S = 1000
ANN = DeployInfo(by="ann@laptop")


class Scenario(NamedTuple):
    is_canary: bool
    image: str
    outcome: str
    #: The images of the versions that follow those of the start, oldest first.
    versions: tuple[str, ...]


SCENARIOS = {
    "good-canary": Scenario(True, "good", "promoted", ("good",)),
    "failing-canary": Scenario(True, "errors", "aborted", ("errors", "two")),
    "crashing-canary": Scenario(True, "crashes", "aborted", ("crashes", "two")),
    "quiet-canary": Scenario(True, "quiet", "aborted", ("quiet", "two")),
    "broken-canary": Scenario(True, "broken", "aborted", ("broken", "two")),
    "good-deploy": Scenario(False, "good", "kept", ("good",)),
    "crashing-deploy": Scenario(False, "crashes", "rolled_back", ("crashes", "two")),
}


def spec(name, image, *, public):
    return FunctionSpec(name=name, image=f"sha256:{image}", public=public)


def images(world, name):
    versions = reversed(world.backend.versions(name))
    return [version.spec.image.removeprefix("sha256:") for version in versions]


def start(world, name, scenario):
    """Deploy two old versions and the new one. Return whether the old and the new are public."""
    old, new = (world.random.random() < 0.5 for _ in range(2))
    for image in ("one", "two"):
        world.backend.deploy(spec(name, image, public=old), about=ANN)
    version = spec(name, scenario.image, public=new)
    world.backend.deploy(as_canary(version, 0.5, ANN) if scenario.is_canary else version, about=ANN)
    return old, new


def run(world, interfere=lambda: None):
    world.faults.rate = world.random.choice([0.005, 0.02, 0.05])
    while world.now < FAULTS_FOR_S + 60 or not world.is_idle or world.withholds_access:
        assert world.now < ENDS_WITHIN_S, world.backend.rollouts()
        if world.now >= FAULTS_FOR_S:
            world.faults.rate = 0.0
        elif world.random.random() < 0.03:
            world.random.choice([world.restart_router, world.restart_reconciler])()
        world.step(1.0 if world.faults.rate else 10.0)
        with world.faults.suspended():
            interfere()
    assert {record.phase for record in world.backend.rollouts()} == {"ended"}


@pytest.mark.parametrize("seed", range(by_tier(5, release=200)))
def test_each_rollout_ends_with_its_outcome_and_stores_its_versions_once(seed, monkeypatch):
    world = World(random.Random(seed), monkeypatch)
    access = {name: start(world, name, scenario) for name, scenario in SCENARIOS.items()}

    run(world)

    assert world.backend.specs.keys() == SCENARIOS.keys(), "no canary is left"
    for name, scenario in SCENARIOS.items():
        records = world.backend.rollouts(name)
        (record,) = [each for each in records if each.is_canary == scenario.is_canary]
        assert record.outcome == scenario.outcome, (name, record)
        assert images(world, name) == ["one", "two", *scenario.versions], name
        old, new = access[name]
        is_public = old and new if scenario.outcome in ("aborted", "rolled_back") else new
        running = world.backend.specs[name]
        assert running.image == f"sha256:{scenario.versions[-1]}"
        assert Access.of(running) == Access(public=is_public), (name, old, new)


@pytest.mark.parametrize("seed", range(case_count(200)))
def test_a_user_may_abort_or_replace_a_canary_at_any_moment(seed, monkeypatch):
    world = World(random.Random(seed), monkeypatch)
    backend = world.backend
    names = [f"f{number}" for number in range(4)]
    moments = {name: world.random.randint(1, 40) for name in names}
    for name in names:
        start(world, name, SCENARIOS[world.random.choice(["good-canary", "failing-canary"])])
    aborted = set()

    def interfere():
        for name in (name for name in names if moments[name] == world.now):
            if name in names[:2]:
                backend.deploy(spec(name, "hotfix", public=False), about=ANN)
                backend.remove(canary_of(name))
                continue
            with contextlib.suppress(Overtaken):
                aborted.update([name] if abort_canary(backend, name, ANN) else [])

    run(world, interfere)

    assert backend.specs.keys() == {*names}
    for name in names:
        counts = Counter(images(world, name))
        assert counts["one"] == 1
        assert counts["good"] + counts["errors"] <= 1, counts
        if name in names[:2]:
            assert (backend.specs[name].image, backend.specs[name].public) == (
                "sha256:hotfix",
                False,
            )
        elif name in aborted:
            assert backend.specs[name].image == "sha256:two"


def random_access(random):
    return Access(
        public=random.random() < 0.4,
        paths=random.choice([(), ("/hook",), ("/hook/github", "/health")]),
        origins=random.choice([(), ("*",), ("https://shop.example",)]),
        login_proxy="sso" if random.random() < 0.5 else "",
    )


def deploy_versions_with_any_access(world):
    """Deploy versions in quick succession, with commands that fail or die. Return the last one."""
    world.backend.deploy(spec("add", "one", public=False))
    world.faults.rate = 0.03
    for _ in range(12):
        image = world.random.choice(["one", "two", "three", "broken"])
        version = random_access(world.random).applied_to(spec("add", image, public=False))
        with contextlib.suppress(FunkerError, Crash):
            world.backend.deploy(version, about=ANN)
        world.faults.is_crashed = False
        for _ in range(world.random.randrange(4)):
            world.step(1.0)
    last = random_access(world.random).applied_to(spec("add", "last", public=False))
    with world.faults.suspended():
        world.backend.deploy(last, about=ANN)
    return last


@pytest.mark.parametrize("seed", range(case_count(100)))
def test_a_function_gets_the_access_of_its_last_version_once_no_old_replica_serves(
    seed, monkeypatch
):
    world = World(random.Random(seed), monkeypatch)
    last = deploy_versions_with_any_access(world)

    run(world)

    assert Access.of(world.backend.specs["add"]) == Access.of(last)


def test_access_does_not_wait_for_old_replicas_that_are_draining_or_lost(monkeypatch):
    states = set()
    for seed in range(20):
        world = World(random.Random(seed), monkeypatch)
        deploy_versions_with_any_access(world)
        states |= world.backend.widened_beside
    assert states == {"draining", "lost", "stopped"}


def test_the_simulation_injects_every_kind_of_fault(monkeypatch):
    injected = Counter()
    for seed in range(3):
        world = World(random.Random(seed), monkeypatch)
        for name, scenario in SCENARIOS.items():
            start(world, name, scenario)
        run(world)
        injected += world.faults.injected
    kinds = {(kind, when) for kind in ("error", "crash") for when in ("before", "after")}
    assert injected.keys() == {*kinds, "repetition"}
