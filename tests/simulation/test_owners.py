"""An adopted service has the version and the lowest count that it would have without Funker."""

import contextlib
import copy
import random

import pytest

from funker.adoption.service import STACK_IMAGE
from funker.backends.errors import BackendError
from funker.backends.swarm.adopted import owners
from funker.backends.swarm.services.adoption_records import load_ownerships
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.store import SwarmStore
from funker.migrations.swarm.adopted import record_unknown_counts, restore_lowered_counts
from tests.effort import by_tier, combinations
from tests.simulation.owner_world import (
    CRASHES,
    CRASHES_LATER,
    LABELS,
    START_S,
    STEP_S,
    World,
    spec_of,
)

SLEEPS = {**LABELS, "funker.scale.min": "0"}
#: The count that the load needs. It differs from all in `COMMANDS`.
NEEDED = 6
#: Long enough for an update of all tasks, and for the delay of a scale-down.
SETTLE_S = 100
STATES = ("loaded", "asleep", "idle")

COMMANDS = {
    "stack deploy": lambda swarm: swarm.write(spec_of("v3", 4, swarm.spec["Labels"])),
    "unchanged stack deploy": lambda swarm: swarm.write(spec_of("v2", 2, swarm.spec["Labels"])),
    "service update": lambda swarm: swarm.update(version="v3"),
    "crashing stack deploy": lambda swarm: swarm.write(spec_of(CRASHES, 4, swarm.spec["Labels"])),
    "crashing service update": lambda swarm: swarm.update(version=CRASHES),
    "rollback": lambda swarm: swarm.roll_back(),
    "scale": lambda swarm: swarm.update(replicas=1),
    "scale to 0": lambda swarm: swarm.update(replicas=0),
    "removing the label": lambda swarm: swarm.update(labels={}),
}


@pytest.fixture
def create():
    """Create services whose owner has replaced three replicas of `v1` with two of `v2`."""
    with contextlib.ExitStack() as worlds:

        def create(state, labels=None, **options):
            labels = labels or (SLEEPS if state == "asleep" else LABELS)
            world = World(spec_of("v1", 3, labels, **options))
            worlds.callback(world.close)
            world.run(16).command(lambda swarm: swarm.write(spec_of("v2", 2, labels, **options)))
            world.load = NEEDED if state == "loaded" else 0
            world.run(60)
            assert world.swarm.replicas == {"asleep": 0, "idle": 2, "loaded": NEEDED}[state]
            return world

        yield create


def check_like_plain(world):
    """Compare with the swarm without Funker: under load, without load, and without the labels."""
    swarm, plain = world.swarm, world.plain
    world.run(SETTLE_S)
    assert (swarm.version, {*swarm.running} - {plain.version}) == (plain.version, set())
    labels = swarm.spec["Labels"]
    assert labels == plain.spec["Labels"]
    if world.load:
        is_scaled = labels == SLEEPS or (labels and plain.replicas)
        assert swarm.replicas == (NEEDED if is_scaled else plain.replicas)
        world.load = 0
        world.run(SETTLE_S)
    assert swarm.replicas == (0 if labels == SLEEPS else plain.replicas)


@pytest.mark.parametrize(
    ("command", "state", "reconciler"), combinations(COMMANDS, STATES, ["running", "restarted"])
)
def test_each_command_of_the_owner_works_as_without_funker(create, command, state, reconciler):
    world = create(state)
    if reconciler == "restarted":
        world.stop_reconciler()
    world.command(COMMANDS[command])
    if reconciler == "restarted":
        world.run(30).start_reconciler()
    check_like_plain(world)
    world.command(COMMANDS["removing the label"]).run(10)
    # Swarm shows no difference between a sleeping service and one that is then scaled to 0.
    is_invisible = (command, state) == ("scale to 0", "asleep")
    assert world.swarm.replicas == (2 if is_invisible else world.plain.replicas)


@pytest.mark.parametrize(("state", "has_reconciler"), combinations(STATES, [True, False]))
def test_funker_rollback_is_docker_s_even_without_a_reconciler(create, state, has_reconciler):
    world = create(state)
    if not has_reconciler:
        world.stop_reconciler()
    world.funker_rollback()
    assert world.run(10).swarm.version == "v1"
    if not has_reconciler:
        world.start_reconciler()
    check_like_plain(world)
    world.command(COMMANDS["rollback"])
    check_like_plain(world)
    assert world.swarm.version == "v2"


@pytest.mark.parametrize("seed", range(by_tier(2, release=6)))
def test_any_sequence_of_commands_and_loads_ends_as_without_funker(create, seed):
    choices = random.Random(seed)
    world = create("idle")
    versions = (f"v{number}" for number in range(3, 100))
    for _ in range(8):
        world.load = choices.choice([0, NEEDED, NEEDED + 1])
        world.run(10)
        version, replicas = next(versions), choices.randrange(4)
        command = choices.choice(
            [
                lambda swarm, v=version, n=replicas: swarm.write(spec_of(v, n)),
                lambda swarm, v=version: swarm.update(version=v),
                lambda swarm, n=replicas: swarm.update(replicas=n),
                COMMANDS["rollback"],
                COMMANDS["rollback"],
            ]
        )
        world.stop_reconciler()
        world.command(command).run(choices.choice([0, 20])).start_reconciler()
        assert world.run(20).swarm.version == world.plain.version
    world.load = 0
    check_like_plain(world)


@pytest.mark.parametrize("replicas", [1, 3])
def test_after_a_deploy_the_needed_count_is_back_as_soon_as_one_task_is_healthy(create, replicas):
    world = create("loaded")
    world.command(lambda swarm: swarm.write(spec_of("v3", replicas))).counts.clear()
    while "v3" not in world.swarm.running:
        assert world.run(STEP_S).swarm.replicas == replicas
    assert world.run(STEP_S).swarm.replicas == NEEDED
    assert len(world.counts) * STEP_S <= START_S + 5


@pytest.mark.parametrize("replicas", [1, 3])
def test_a_version_that_fails_after_funker_has_restored_the_count_is_rolled_back(create, replicas):
    world = create("loaded")
    world.command(lambda swarm: swarm.write(spec_of(CRASHES_LATER, replicas)))
    while world.run(STEP_S).swarm.replicas != NEEDED:
        assert world.swarm.version == CRASHES_LATER
    assert world.swarm.version == CRASHES_LATER
    check_like_plain(world)
    assert world.swarm.version == "v2"


#: The state of a service, and a command after which Docker rolls it back.
FAILURES = [
    ("asleep", COMMANDS["crashing service update"]),
    ("loaded", lambda swarm: swarm.write(spec_of(CRASHES_LATER, 1))),
    ("loaded", lambda swarm: swarm.write(spec_of(CRASHES_LATER, 3))),
]


@pytest.mark.parametrize(
    ("failure", "by", "wait_s"), combinations(FAILURES, ["docker", "funker"], [0, 10, 60])
)
def test_no_rollback_returns_to_a_version_that_has_failed(create, failure, by, wait_s):
    state, command = failure
    world = create(state).command(command)
    while world.run(STEP_S).swarm.version != "v2":
        pass
    assert world.swarm.service["UpdateStatus"]["State"] == "rollback_started"
    swarm = world.run(wait_s).swarm
    if by == "docker":
        swarm.roll_back()
    else:
        owners.roll_back(swarm.engine, copy.deepcopy(swarm.service))
    assert swarm.version == "v2"
    check_like_plain(world)


def deploy_image(swarm):
    swarm.write(spec_of("v3", swarm.replicas, {**swarm.spec["Labels"], STACK_IMAGE: "v3"}))


@pytest.mark.parametrize(
    ("write", "minimum"),
    [
        (lambda swarm: swarm.update(), 2),
        (deploy_image, NEEDED),
        (lambda swarm: swarm.update(version="v3"), 2),
        (lambda swarm: swarm.update(labels={**LABELS, "team": "shop"}), 2),
        (lambda swarm: Services(swarm.engine).roll_back_in_place(swarm.service), 2),
        (lambda swarm: Services(swarm.engine).replace_spec(swarm.service, swarm.spec), 2),
    ],
)
def test_a_repeated_count_is_the_owner_s_only_in_a_deploy_of_a_stack(create, write, minimum):
    world = create("loaded")
    write(world.swarm)
    world.run(SETTLE_S).load = 0
    assert world.run(SETTLE_S).swarm.replicas == minimum


def test_a_rollback_undoes_a_repeated_count(create):
    world = create("loaded").command(deploy_image).run(10)
    check_like_plain(world.command(COMMANDS["rollback"]))


@pytest.mark.parametrize("load", [0, 1])
def test_an_update_that_changes_nothing_takes_no_replica_from_the_owner_s_count(create, load):
    world = create("asleep")
    world.load = load
    world.run(10).swarm.update()
    world.run(10).swarm.update(labels={})
    assert world.run(10).swarm.replicas == 2


def test_a_paused_update_stays_paused_and_can_be_rolled_back(create):
    world = create("loaded", failure_action="pause")
    world.command(lambda swarm: swarm.write(spec_of(CRASHES, 3, failure_action="pause"))).run(60)
    assert (world.swarm.running, world.swarm.replicas) == (["v2", "v2"], 3)
    assert "its replicas keep restarting" in world.problem
    check_like_plain(world.command(COMMANDS["rollback"]))


def test_a_rollback_that_has_undone_a_wake_up_leaves_the_next_one_to_the_reconciler(create):
    world = create("asleep")
    world.load = 1
    world.run(10).command(COMMANDS["rollback"])
    owners.keep_up(world.swarm.engine, copy.deepcopy(world.swarm.service))
    assert (world.swarm.version, world.swarm.replicas) == ("v1", 0)
    assert world.run(10).swarm.running == ["v1"]


def test_a_rollback_that_the_engine_refuses_is_reported_and_does_not_stop_the_scaling(create):
    world = create("loaded")
    world.swarm.refused_version = "v1"
    world.command(COMMANDS["rollback"]).run(30)
    assert "rollback is incomplete" in world.problem
    assert (world.swarm.version, world.swarm.replicas) == ("v2", NEEDED)
    world.swarm.refused_version = ""
    check_like_plain(world)


def test_a_rollback_to_a_broken_version_is_not_rolled_back(create):
    world = create("asleep")
    world.stop_reconciler()
    world.command(COMMANDS["crashing service update"]).command(COMMANDS["service update"])
    world.start_reconciler()
    world.run(60).swarm.roll_back()
    assert world.run(60).swarm.version == CRASHES


@pytest.mark.parametrize("state", ["asleep", "loaded"])
def test_a_rollback_works_after_the_label_has_gone_and_then_the_record_goes(create, state):
    world = create(state)
    world.command(lambda swarm: swarm.update(version="v3", labels={})).run(200)
    check_like_plain(world.command(COMMANDS["rollback"]))
    assert world.swarm.version == "v2"
    world.command(lambda swarm: swarm.write(spec_of("v4", 1, {}))).run(4)
    world.command(COMMANDS["service update"]).run(4)
    assert load_ownerships(world.swarm.engine) == {}


@pytest.mark.parametrize(
    "start",
    [
        lambda swarm: owners.set_count(swarm.engine, copy.deepcopy(swarm.service), None),
        lambda swarm: swarm.update(replicas=1),
        COMMANDS["unchanged stack deploy"],
    ],
)
def test_funker_scale_0_stops_a_service_that_may_sleep_until_its_owner_starts_it(create, start):
    world = create("asleep")
    owners.set_count(world.swarm.engine, copy.deepcopy(world.swarm.service), 0)
    with pytest.raises(BackendError, match="has stopped web"):  # a reconciler that is a step behind
        Services(world.swarm.engine).set_replicas_if(world.swarm.service, 1, lambda _: True)
    world.load = NEEDED
    world.counts.clear()
    world.run(20).command(COMMANDS["service update"]).run(20)
    assert {*world.counts} == {0}
    start(world.swarm)
    assert world.run(30).swarm.replicas == NEEDED


def test_a_count_from_another_part_of_funker_is_not_the_owner_s(create):
    """As when a volume moves."""
    world = create("loaded")
    world.stop_reconciler()
    for replicas in (0, NEEDED):
        Services(world.swarm.engine).set_replicas_if(world.swarm.service, replicas, lambda _: True)
    world.start_reconciler()
    check_like_plain(world)
    check_like_plain(world.command(COMMANDS["rollback"]))


@pytest.mark.parametrize(
    "labels", [{"funker.enable": "true"}, {**LABELS, "funker.scale.pinned": "true"}]
)
def test_a_count_that_an_interrupted_repair_has_lowered_comes_back(create, labels):
    world = create("loaded")
    world.swarm.update(labels=labels)
    expected = NEEDED if "funker.scale.pinned" in labels else 2
    assert world.run(10).swarm.replicas == expected
    Services(world.swarm.engine).set_replicas_if(world.swarm.service, 0, lambda _: True)
    assert world.run(10).swarm.replicas == expected
    world.load = 0
    world.swarm.update(labels=LABELS)
    assert world.run(SETTLE_S).swarm.replicas == 2


@pytest.mark.parametrize(("replicas", "expected"), [(1, 3), (2, 2)])
def test_the_upgrade_finishes_an_interrupted_repair_of_release_0_4_0(replicas, expected):
    with contextlib.closing(World(spec_of("v1", replicas, {"funker.enable": "true"}))) as world:
        store = SwarmStore(world.swarm.engine)
        content = b'{"format":1,"original":3,"lowered":1}'
        store.put("config", "count", content, {"funker.count-of": world.swarm.service["ID"]})
        restore_lowered_counts(world.swarm.engine)
        assert world.run(10).swarm.replicas == expected
        assert store.items("config", "funker.count-of") == []


def test_a_typo_in_a_label_takes_no_replica_from_a_busy_service(create):
    world = create("loaded")
    world.swarm.update(labels={**LABELS, "funker.scale.max": "lots"})
    assert world.run(SETTLE_S).swarm.replicas == NEEDED


@pytest.mark.parametrize(("at_upgrade", "then"), [(20, 20), (4, 5), (1, 1)])
def test_an_upgraded_service_keeps_its_minimum_until_its_owner_writes_a_count(at_upgrade, then):
    with contextlib.closing(World(spec_of("v1", at_upgrade))) as world:
        world.stop_reconciler()
        record_unknown_counts(world.swarm.engine)
        world.swarm.update(replicas=then)  # by the old reconciler
        world.start_reconciler()
        assert world.run(SETTLE_S).swarm.replicas == 1
        world.load = NEEDED
        world.run(10).swarm.update(version="v2")
        world.load = 0
        assert world.run(SETTLE_S + 20).swarm.replicas == 1
        world.swarm.write(spec_of("v3", 3))
        assert world.run(SETTLE_S).swarm.replicas == 3


@pytest.mark.parametrize(
    ("labels", "replicas", "is_known"),
    [
        (SLEEPS, 0, False),
        (LABELS, 21, True),
        ({"funker.enable": "true"}, 3, True),
        ({**LABELS, "funker.scale.pinned": "true"}, 3, True),
    ],
)
def test_a_count_that_no_earlier_release_has_written_is_the_owner_s(labels, replicas, is_known):
    with contextlib.closing(World(spec_of("v1", replicas, labels))) as world:
        for _ in range(2):
            record_unknown_counts(world.swarm.engine)
        world.swarm.update(labels={})
        assert world.run(10).swarm.replicas == (replicas if is_known else 1)
