"""Records, labels, constraints and guards, against a fake engine with three nodes."""

import contextlib
import copy
import json
import re
from types import SimpleNamespace

import pytest

from funker.backends.errors import BackendError, VolumeUnavailable
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services.adoption_records import ADOPTIONS, change_ownership
from funker.backends.swarm.services.components import COMPONENT_LABEL, GUARD_LABEL
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.home_label import set_home_constraints
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.placement import eligible_nodes, matching_nodes
from funker.backends.swarm.services.saved_counts import saved_count_of
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec, specs_equal
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.temporary_service import NodeOutput
from funker.backends.swarm.volume_commands import move
from funker.backends.swarm.volume_commands.switch import record_home, switching
from funker.backends.swarm.volumes import guard, removal, store
from funker.backends.swarm.volumes.claim import claim, claimed_for_exec
from funker.backends.swarm.volumes.keeper import Keeper, needs_keeper
from funker.backends.swarm.volumes.record import constraint_for, key_of
from funker.backends.swarm.volumes.survey import Survey
from funker.migrations.swarm import volumes as migration
from funker.migrations.swarm.saved_counts import convert_counts
from funker.progress_log import progress_handler
from funker.protocol.conditions import summary
from funker.spec import FunctionSpec, canary
from tests.unit.backends.swarm.fake_swarm import CREATED, FakeSwarm

VOLUME = {"source": "data", "target": "/data"}
READER = VOLUME | {"read_only": True}
NOTHING = contextlib.nullcontext()
BY_NAME = VOLUME | {"source": "nfs"}
NFS = VOLUME | {"volume_options": {"device": ":/export"}}
PLUGIN = VOLUME | {"volume_driver": "lvm"}
SHARED = {"funker.shared-volumes": "true"}
BIND = {"type": "bind", "source": "/srv/app", "target": "/data"}


class VolumeSwarm(FakeSwarm):
    """Has the nodes a, b and c. Tests place the replicas, and helpers run wherever they may."""

    def __init__(self):
        super().__init__()
        self.nodes = [copy.deepcopy(self.nodes[0]) | {"ID": name} for name in "abc"]
        for node in self.nodes:
            node["Description"]["Hostname"] = node["ID"]
        self.volumes.append({"Name": "nfs", "Driver": "local", "Options": {"device": ":/export"}})
        self.replicas = {}
        self.stamp = "7.1800000000"
        #: How often the guards have been restarted.
        self.starts = 0
        self.keeper = Keeper(self.engine)
        container = {"Image": "controller", "Labels": {COMPONENT_LABEL: "anchor"}}
        self.run({"Name": "anchor", "Labels": {}, "TaskTemplate": {"ContainerSpec": container}}, "")

    def run(self, spec, nodes):
        self.replicas[spec["Name"]] = nodes
        self.add(spec | {"Mode": {"Replicated": {"Replicas": len(nodes)}}})

    def spec(self, name="app"):
        return self._find(name)["Spec"]

    def node(self, name):
        return next(node for node in self.nodes if node["Description"]["Hostname"] == name)

    def allowed(self, spec=None):
        template = (spec or self.spec())["TaskTemplate"]
        return "".join(n["Description"]["Hostname"] for n in matching_nodes(template, self.nodes))

    def held(self):
        return "".join(
            sorted(s["Spec"]["Labels"][GUARD_LABEL] for s in guard.services(self.engine))
        )

    @property
    def homes(self):
        return store.load(self.engine)

    def play(self, *steps):
        """Let the reconciler react, first to the present state and then to each event of node b."""
        for step in ("", *steps):
            if step in ("down", "unknown", "ready"):
                self.node("b")["Status"]["State"] = step
            elif step in ("drain", "pause", "active"):
                self.node("b")["Spec"]["Availability"] = step
            elif step == "prune":
                self.stamp, self.starts = "7.1900000000", self.starts + 1
            elif step == "rejoin":
                self.node("b").update(ID="b2", Spec={"Labels": {}})
            self.keeper.update()
            self.keeper.update()

    def old_record(self, function, current, earlier=""):
        """Label the nodes as release 0.3.0 does."""
        places = {"current": {n: n for n in current}, "earlier": {n: n for n in earlier}}
        fields = {"volumes": ["data"], "is_incomplete": not current, "revision": 3, **places}
        for node in self.nodes:
            node["Spec"]["Labels"][f"funker.data.v1.{function}"] = json.dumps(fields)
            if current and node["ID"] not in current:
                node["Spec"]["Labels"][f"funker.no-volume.v1.{function}"] = "true"

    def migrate(self):
        migration.record_homes(self.engine)
        migration.record_formerly_shared(self.engine)
        migration.replace_constraints(self.engine)
        migration.remove_old_labels(self.engine)

    def _tasks(self, service):
        spec = service["Spec"]
        eligible = [node["ID"] for node in eligible_nodes(spec["TaskTemplate"], self.nodes)]
        for slot, node in enumerate(self.replicas.get(spec["Name"], eligible), 1):
            state, error = "complete" if "GlobalJob" in spec["Mode"] else "running", ""
            if GUARD_LABEL in spec["Labels"]:
                state, error = self.task_overrides.get(node, (state, error))
            status = {"State": state, "Err": error, "Timestamp": CREATED}
            yield {
                "ID": f"{service['ID']}-{slot}-{self.starts}",
                "ServiceID": service["ID"],
                "NodeID": node,
                "Slot": slot,
                "CreatedAt": CREATED,
                "Spec": spec["TaskTemplate"],
                "Status": status | {"ContainerStatus": {"ContainerID": "container"}},
            }

    def _log_frames(self, name):
        for mount in self.spec(name)["TaskTemplate"]["ContainerSpec"]["Mounts"]:
            self.output = f"{mount['Source']} {self.stamp}"
            yield from super()._log_frames(name)


def unguarded_message(swarm):
    return unguarded.message if (unguarded := swarm.keeper.unguarded["app"]) else ""


@pytest.fixture
def swarm():
    with contextlib.closing(VolumeSwarm()) as swarm:
        yield swarm


def app(name="app", *, mounts=(VOLUME,), as_canary=False, **fields):
    image = "registry.test/app@sha256:" + "a" * 64
    spec = FunctionSpec(name=name, image=image, replicas=1, mounts=mounts, **fields)
    spec = canary.as_canary(spec, 0.5) if as_canary else spec
    return service_spec(spec, SwarmContext(networks={"funker": "n0"}))


def in_stack(spec):
    return spec | {"Labels": spec["Labels"] | {STACK_LABEL: "shop"}}


def listed(*writers, driver="local", options=None):
    """Return what a node reports about its volume `data`."""
    return json.dumps({"Name": "data", "Driver": driver, "Options": options, "Writers": writers})


def adopted(*constraints, mounts=(VOLUME,)):
    return app(constraints=constraints, mounts=mounts) | {"Labels": {"funker.enable": "true"}}


@pytest.mark.parametrize(
    ("steps", "allowed", "obstacle"),
    [
        ("unknown", "b", None),
        ("down", "", "on b, which is down"),
        ("down ready", "b", None),
        ("pause", "b", "on b, which is paused"),
        ("drain", "", "on b, which is drained"),
        ("drain active", "b", None),
        ("drain prune active", "", "was deleted or replaced"),
        ("down prune ready", "", "was deleted or replaced"),
        ("rejoin", "b", None),
        ("drain prune rejoin", "", "on b, which has left the swarm"),
    ],
)
def test_a_function_may_run_only_where_its_data_is(swarm, steps, allowed, obstacle):
    swarm.run(app(), "b")
    swarm.play()
    before = swarm.homes.records
    swarm.play(*steps.split())
    found = swarm.homes.obstacle(swarm.spec())
    assert swarm.allowed() == allowed
    assert obstacle in found.problem if obstacle else found is None
    assert swarm.homes.records == before or "prune" in steps or "rejoin" in steps


@pytest.mark.parametrize(
    ("spec", "allowed", "held"),
    [
        (app(), "b", "b"),
        (app(mounts=[BIND]), "b", ""),
        (app(mounts=[VOLUME | {"volume_options": {"type": "none", "device": "/srv"}}]), "b", ""),
        (app(mounts=[READER]), "abc", "b"),
        (app(labels={"funker.shared-volumes": "true"}), "abc", "b"),
        (adopted(), "abc", "b"),
        (app(mounts=[BIND | {"read_only": True}]), "abc", ""),
        (app(mounts=[BIND | {"source": "/var/run/app.sock"}]), "abc", ""),
        (app(mounts=[BY_NAME]), "b", "b"),
        (app(mounts=[BY_NAME], labels=SHARED), "abc", ""),
        (app(mounts=[NFS]), "b", ""),
        (app(mounts=[NFS], labels=SHARED), "abc", ""),
        (app(mounts=[PLUGIN]), "b", ""),
        (app(mounts=[{"target": "/scratch"}]), "abc", ""),
    ],
)
def test_what_binds_a_service_to_a_node_and_what_is_held_during_sleep(swarm, spec, allowed, held):
    swarm.run(spec, "b")
    swarm.play()
    swarm.replicas["app"] = ""
    swarm.play()
    assert (swarm.allowed(), swarm.held()) == (allowed, held)
    assert specs_equal(swarm.spec()["TaskTemplate"], spec["TaskTemplate"])


@pytest.mark.parametrize(
    ("running", "old", "allowed", "copies"),
    [
        ("b", ("b",), "b", ""),
        ("", ("c", "a"), "c", "a"),
        ("ab", ("b",), "ab", ""),
        ("", ("",), "abc", ""),
    ],
)
def test_an_upgrade_keeps_a_function_on_its_nodes(swarm, running, old, allowed, copies):
    swarm.run(app(), running)
    swarm.old_record("app", *old)
    swarm.migrate()
    swarm.play()
    assert swarm.allowed() == allowed
    assert swarm.homes.record("data").copies == {*copies}
    assert any(swarm.homes.warnings(swarm.spec())) == (len(allowed) > 1)
    labels = {label for node in swarm.nodes for label in node["Spec"]["Labels"]}
    assert all(label.startswith("funker.home.") for label in labels)


@pytest.mark.parametrize("mount", [VOLUME, READER])
def test_users_that_are_apart_stay_so_until_a_command_chooses(swarm, mount):
    swarm.run(app(), "a")
    swarm.run(app("worker", mounts=[mount]), "c")
    swarm.play()
    assert (swarm.allowed(), swarm.allowed(swarm.spec("worker"))) == ("a", "c")
    assert "unlike its other users" in next(swarm.homes.warnings(swarm.spec("worker")))
    record_home(swarm.engine, "data", swarm.node("c"))
    swarm.play()
    assert (swarm.allowed(), swarm.allowed(swarm.spec("worker")), swarm.held()) == ("c", "c", "c")
    assert len(swarm.homes.records) == len(swarm.node("c")["Spec"]["Labels"]) == 1


@pytest.mark.parametrize(
    ("fields", "running", "fix"),
    [
        ({}, "b", "node.labels.funker.home.v1."),
        ({"constraints": ["node.hostname!=a"]}, "b", "node.labels.funker.home.v1."),
        ({"mounts": [BIND]}, "b", "node.labels.funker.home.v1."),
        ({"constraints": ["node.hostname==b"]}, "b", None),
        ({"constraints": [constraint_for(key_of("data"))]}, "b", None),
        ({"labels": SHARED}, "b", None),
        ({"mounts": [READER]}, "b", None),
    ],
)
def test_a_stacks_function_waits_until_its_own_file_confines_it(swarm, fields, running, fix):
    spec = in_stack(app(**fields))
    swarm.run(copy.deepcopy(spec), running)
    assert bool(swarm.homes.obstacle(spec)) or fix is None, "also before it has a record"
    swarm.play()
    claim(swarm.engine, swarm.spec(), starts_now=False)
    assert swarm.spec()["TaskTemplate"] == spec["TaskTemplate"]
    obstacle = swarm.homes.obstacle(spec)
    assert fix in obstacle.fix if fix else obstacle is None


@pytest.mark.parametrize("is_added", [True, False], ids=["0.4.0", "0.3.0"])
def test_an_upgrade_keeps_a_stacks_function_confined_and_names_the_line_for_its_file(
    swarm, is_added
):
    swarm.run(in_stack(app()), "b")
    swarm.play()
    constraint, warnings = constraint_for(key_of("data")), []
    if is_added:
        set_home_constraints(swarm.spec(), {constraint})
        swarm.spec()["Labels"]["funker.home-added"] = "true"
    with progress_handler(lambda _: None, warn=warnings.append):
        swarm.migrate()
        swarm.migrate()
    assert (swarm.allowed(), swarm.homes.obstacle(swarm.spec())) == ("b", None)
    assert "funker.home-added" not in swarm.spec()["Labels"]
    assert [constraint in warning for warning in warnings] == [True]


@pytest.mark.parametrize("mount", [BY_NAME, NFS, PLUGIN])
@pytest.mark.parametrize(
    ("kind", "running", "homes"), [(app, "ab", "ab"), (app, "", "abc"), (adopted, "", "abc")]
)
def test_an_upgrade_names_a_volume_that_counted_as_shared_and_keeps_its_users_running(
    swarm, mount, kind, running, homes
):
    swarm.run(kind(mounts=[mount]), running)
    warnings = []
    with progress_handler(lambda _: None, warn=warnings.append):
        swarm.migrate()
    assert f"the volume {mount['source']} now gets a home, and app" in warnings[0]
    assert swarm.homes.record(mount["source"]).node_ids == {*homes}
    assert swarm.homes.for_adopted(swarm.spec()).obstacle is None


@pytest.mark.parametrize("labels", [{}, SHARED])
@pytest.mark.parametrize(
    ("existing", "mount", "problem"),
    [
        (listed(), NFS, r"other options \(device\)"),
        (listed(), NFS | {"read_only": True}, r"other options \(device\)"),
        (listed(), PLUGIN, "the driver local, not lvm"),
        (listed(options={"device": ":/export", "o": "password=x"}), NFS, r"other options \(o\)"),
        (listed(options={"device": ":/export"}), NFS, None),
        (listed(options={"device": ":/export"}), VOLUME, None),
        (listed(driver="lvm:latest"), PLUGIN, None),
    ],
)
def test_a_mount_is_refused_if_docker_would_ignore_its_options(
    swarm, monkeypatch, existing, mount, problem, labels
):
    monkeypatch.setattr(Survey, "_ask_engines", lambda *_: {"b": NodeOutput([existing, "end"])})
    monkeypatch.setattr(
        Survey, "content", lambda *_: {"a": "missing", "b": "files", "c": "missing"}
    )
    spec = app(mounts=[mount], labels=labels)
    with pytest.raises(VolumeUnavailable, match=f"on b has {problem}") if problem else NOTHING:
        claim(swarm.engine, spec)
    swarm.run(spec, "b")
    claim(swarm.engine, spec)  # one that is deployed like this can still be restarted


@pytest.mark.parametrize(
    "new",
    [
        app("worker"),
        app("reader", mounts=[READER]),
        app(as_canary=True),
        app("other", mounts=[{"source": "new", "target": "/new"}, VOLUME]),
    ],
)
def test_a_new_user_goes_to_the_home_and_is_refused_while_that_is_away(swarm, new):
    swarm.run(app(), "b")
    claim(swarm.engine, new)
    assert swarm.allowed(new) == "b"
    swarm.play("down")
    with pytest.raises(VolumeUnavailable, match="on b, which is down") as raised:
        claim(swarm.engine, new)
    assert "funker volume home" not in raised.value.hint


@pytest.fixture
def set_home(swarm, monkeypatch):
    """Runs `funker volume home data c` for an app whose volume has moved from c to b."""

    def run(*, empty=False, force=False):
        monkeypatch.setattr(Survey, "content", lambda *_: {"c": "empty" if empty else "files"})
        return Swarm(swarm.engine).set_volume_home("data", "c", empty=empty, force=force)

    swarm.run(app(), "c")
    swarm.play()
    record_home(swarm.engine, "data", swarm.node("b"))
    swarm.replicas["app"] = ""
    return run


@pytest.mark.parametrize("empty", [False, True])
@pytest.mark.parametrize("steps", ["", "unknown", "down", "pause", "drain", "drain prune active"])
def test_leaving_a_home_that_is_in_the_swarm_needs_force(swarm, set_home, steps, empty):
    swarm.play(*steps.split())
    with pytest.raises(VolumeUnavailable, match="b is still in the swarm") as raised:
        set_home(empty=empty)
    assert ("unlike c (home until 20" in raised.value.message) != empty
    assert swarm.homes.record("data").node_ids == {"b"}
    assert set_home(empty=empty, force=True).previous == ("b",)
    assert [*swarm.homes.record("data").home_until] == ["b"]


@pytest.mark.parametrize(("empty", "commands"), [(False, ()), (True, ("funker scale app=1",))])
def test_after_the_home_has_left_the_users_start_only_on_a_copy(swarm, set_home, empty, commands):
    swarm.nodes.remove(swarm.node("b"))
    assert "`funker volume home data NODE`" in swarm.homes.obstacle(swarm.spec()).fix
    assert swarm.homes.obstacle(swarm.spec()).fix.startswith("Run `funker restore ")
    if not empty:
        with pytest.raises(VolumeUnavailable, match=r"on c \(home until 20.*written on b"):
            set_home()
    assert not swarm.homes.record("data").given_up_at
    change = set_home(empty=empty, force=not empty)
    assert (change.previous, change.start_commands) == ((), commands)
    assert swarm.homes.record("data").given_up_at
    swarm.play()
    assert swarm.spec()["Mode"]["Replicated"]["Replicas"] == (0 if empty else 1)


@pytest.fixture
def emptied(swarm, monkeypatch):
    """The backend, after `funker volume home data b --empty` for an app with a worker."""
    monkeypatch.setattr(Survey, "content", lambda *_: {"b": "empty"})
    swarm.networks.append({"Id": "n0", "Name": "funker", "Driver": "overlay", "Scope": "swarm"})
    for spec in (app(scale={"min": 0, "max": 2}), app("worker")):
        swarm.run(spec, "b")
    swarm.play()
    swarm.replicas |= {"app": "", "worker": ""}
    backend = Swarm(swarm.engine)
    backend.set_volume_home("data", "b", empty=True, force=False)
    swarm.play()
    return backend


@pytest.mark.parametrize(
    ("spec", "fix"),
    [
        (app(scale={"min": 0, "max": 2}), "app=auto"),
        (app(as_canary=True), "app=1"),
        (app("worker"), "worker=1"),
        (app("new", mounts=[READER]), "new=1"),
        (in_stack(app(constraints=["node.hostname==b"])), "app=1"),
    ],
    ids=["a new version", "a canary", "another user", "a new user", "a stack's function"],
)
def test_no_version_starts_on_an_empty_home(swarm, emptied, spec, fix):
    with pytest.raises(VolumeUnavailable, match="data got an empty home") as raised:
        claim(swarm.engine, spec)
    assert f"`funker scale {fix}`" in raised.value.hint


def test_only_a_users_own_command_runs_on_an_empty_home(swarm, emptied):
    service = Services(swarm.engine).existing("app")
    with pytest.raises(VolumeUnavailable, match="empty home"):  # a new secret or key
        ServiceEdit(swarm.engine, service).verify()
    assert emptied.restart("app") == 0
    emptied.scale("app", 0)
    assert all("empty home" in summary(function.conditions) for function in emptied.functions())
    assert claimed_for_exec(swarm.engine, service)["ID"] == service["ID"]
    swarm.play("down")
    with pytest.raises(VolumeUnavailable, match="on b, which is down"):
        claimed_for_exec(swarm.engine, service)


@pytest.mark.parametrize("command", ["scale", "auto", "home", "rm"])
def test_what_ends_the_wait_on_an_empty_home(swarm, emptied, monkeypatch, command):
    if command == "scale":
        emptied.scale("worker", 1, wait=False)
    elif command == "auto":
        emptied.unpin("app")
    elif command == "home":
        monkeypatch.setattr(Survey, "content", lambda *_: {"b": "files"})
        emptied.set_volume_home("data", "b", empty=False, force=False)
    else:
        for name in ("app", "worker"):
            assert swarm.homes.record("data").awaits_files
            swarm.engine.api.remove_service(name)
            swarm.play()
    claim(swarm.engine, app())
    assert not swarm.homes.record("data").awaits_files


def interrupt_move(swarm, spec):
    """Leave what a move leaves that is killed while it copies. Return the users' spec before."""
    swarm.run(spec, "bb")
    swarm.play()
    before, swarm.replicas["app"] = copy.deepcopy(swarm.spec()), ""
    dead = SimpleNamespace(leftovers=SimpleNamespace(recover=lambda _: None))
    users = [Services(swarm.engine).existing("app")]
    with (
        contextlib.suppress(KeyError),
        switching(swarm.engine, dead, ["data"], swarm.node("c"), users),
    ):
        raise KeyError
    assert swarm.spec()["Mode"]["Replicated"]["Replicas"] == 0
    return before


@pytest.mark.parametrize(
    "labels",
    [{}, {"funker.scale.max": "1", "funker.scale.pinned": "no"}, app()["Labels"]],
    ids=["another service", "with labels of scaling", "a function"],
)
def test_a_killed_move_gives_each_user_its_count_back(swarm, labels):
    before = interrupt_move(swarm, app() | {"Labels": dict(labels)})
    assert saved_count_of(swarm.spec()).replicas == 2
    Swarm(swarm.engine).operations.leftovers.recover("app")
    assert (swarm.spec(), swarm.homes.moves) == (before, [])


def test_a_move_changes_only_the_count_of_an_adopted_service_and_not_its_owners(swarm):
    before = interrupt_move(swarm, adopted())
    assert swarm.spec() == before | {"Mode": {"Replicated": {"Replicas": 0}}}
    assert owners_count(swarm) == 2


def owners_count(swarm):
    service = Services(swarm.engine).existing("app")
    return change_ownership(swarm.engine, service, lambda known: known).count


@pytest.mark.parametrize("labels", [{}, {"funker.enable": "true"}], ids=["plain", "adopted"])
def test_an_upgrade_keeps_the_count_in_an_unfinished_move(swarm, labels):
    swarm.run(app() | {"Labels": dict(labels)}, "")
    of_0_4_0 = {
        "format": 1,
        "revision": 2,
        "sources": ["data"],
        "destination": {"node_id": "c", "hostname": "c", "stamp": "", "is_replaced": False},
        "operations": ["app", f"volume.{key_of('data')}"],
        "replicas": {"app": 3, "removed": 1},
        "phase": "copying",
    }
    key = f"funker-volume-move-{key_of('data')}"
    content = json.dumps(of_0_4_0).encode()
    SwarmStore(swarm.engine).put("config", f"{key}-2", content, {store.MOVE_LABEL: key})
    convert_counts(swarm.engine)
    convert_counts(swarm.engine)
    Swarm(swarm.engine).operations.leftovers.recover("app")
    assert (swarm.spec()["Mode"]["Replicated"]["Replicas"], owners_count(swarm)) == (3, 3)
    assert (swarm.spec()["Labels"], swarm.homes.moves) == (labels, [])


def test_an_empty_home_is_refused_on_a_node_that_a_function_could_not_use(swarm, monkeypatch):
    monkeypatch.setattr(Survey, "content", lambda *_: {"c": "empty"})
    swarm.run(app(constraints=["node.hostname!=c"]), "b")
    swarm.play()
    with pytest.raises(BackendError, match="app may not run on c"):
        Swarm(swarm.engine).set_volume_home("data", "c", empty=True, force=True)
    assert swarm.homes.record("data").node_ids == {"b"}


def test_a_sleeping_adopted_service_stays_stopped_on_an_empty_volume(swarm, monkeypatch):
    monkeypatch.setattr(Survey, "content", lambda *_: {"b": "empty"})
    swarm.run(adopted("node.hostname==b"), "b")
    swarm.play()
    swarm.replicas["app"] = ""
    services, backend = Services(swarm.engine), Swarm(swarm.engine)
    services.set_replicas_if(services.existing("app"), 0, lambda _: True)
    change = backend.set_volume_home("data", "b", empty=True, force=False)
    assert change.start_commands == ("funker scale app=auto",)
    with pytest.raises(BackendError, match="has stopped app"):
        services.set_replicas_if(services.existing("app"), 1, lambda _: True)
    backend.scale_adopted("app", None)
    assert services.set_replicas_if(services.existing("app"), 1, lambda _: True)


@pytest.mark.parametrize("kind", ["tmpfs", "ramfs"])
def test_a_volume_in_memory_gets_no_home(swarm, kind):
    swarm.run(app(mounts=[VOLUME | {"volume_options": {"type": kind, "device": kind}}]), "b")
    swarm.play("down")
    assert (swarm.homes.records, swarm.homes.obstacle(swarm.spec())) == ({}, None)


@pytest.mark.parametrize(
    ("content", "home"), [({"b": "files"}, "b"), ({}, "b"), ({"b": "empty"}, "a")]
)
def test_an_unused_volume_gets_another_home_only_if_it_is_known_to_be_empty(
    swarm, monkeypatch, content, home
):
    claim(swarm.engine, app(constraints=["node.hostname==b"]))
    monkeypatch.setattr(Survey, "content", lambda *_: content)
    claim(swarm.engine, app(constraints=["node.hostname==a"]), starts_now=False)
    assert swarm.homes.record("data").node_ids == {home}


@pytest.mark.parametrize("node", "bc")
def test_the_label_of_an_earlier_release_decides_between_two_copies(swarm, monkeypatch, node):
    monkeypatch.setattr(Survey, "content", lambda *_: {"b": "files", "c": "files"})
    with pytest.raises(VolumeUnavailable, match="b and c each have files"):
        claim(swarm.engine, app())
    swarm.old_record("app", node)
    swarm.migrate()
    claim(swarm.engine, app())
    assert swarm.homes.record("data").node_ids == {node}


@pytest.fixture(params=["missing", "empty", "files"])
def found(request, swarm, monkeypatch):
    """A search with a controller finds the parameter on node c. Node b doesn't respond."""
    container = {"Image": "controller", "Labels": {COMPONENT_LABEL: "reconciler"}}
    swarm.run({"Name": "rec", "Labels": {}, "TaskTemplate": {"ContainerSpec": container}}, "a")
    swarm.replicas["anchor"] = "abc"
    monkeypatch.setattr(Survey, "content", lambda *_: {"a": "missing", "c": request.param})


@pytest.mark.parametrize("mount", [VOLUME, BIND], ids=["volume", "bind"])
def test_a_failed_search_gives_a_volume_no_home_until_the_user_chooses(swarm, found, mount):
    with pytest.raises(VolumeUnavailable, match=f"{mount['source']} has failed on b"):
        claim(swarm.engine, app(mounts=[mount]))
    assert not swarm.homes.record(mount["source"])
    claim(swarm.engine, app(mounts=[mount], constraints=["node.hostname==b"]))
    assert swarm.homes.record(mount["source"]).node_ids == {"b"}


def test_a_failed_search_does_not_overrule_the_label_of_an_earlier_release(swarm, found):
    swarm.old_record("app", "b")
    swarm.migrate()
    claim(swarm.engine, app())
    assert swarm.homes.record("data").node_ids == {"b"}


@pytest.mark.parametrize("mount", [VOLUME, BIND], ids=["volume", "bind"])
@pytest.mark.parametrize(
    ("step", "anchors"), [("down", "abc"), ("drain", "abc"), ("pause", "abc"), ("ready", "ac")]
)
def test_a_node_that_cannot_be_searched_is_named(swarm, found, step, anchors, mount):
    swarm.replicas["anchor"] = anchors
    swarm.play(step)
    notes = []
    with progress_handler(lambda _: None, note=notes.append):
        claim(swarm.engine, app(mounts=[mount]))
    assert swarm.homes.record(mount["source"])
    assert notes[0].startswith("b can't be searched")
    assert f"funker volume home {mount['source']} NODE" in notes[0]


@pytest.mark.parametrize("node", "ab", ids=["the engine's own node", "another node"])
@pytest.mark.parametrize(
    ("lines", "problem"),
    [
        ([listed("cron"), "end"], "the container cron on {} uses data"),
        ([listed()], "{} can't run the controller's image"),
        ([], "{} can't run the controller's image"),
    ],
)
def test_a_move_needs_both_nodes_to_report_no_other_writer(
    swarm, monkeypatch, node, lines, problem
):
    swarm.volumes.append({"Name": "data", "Driver": "local", "Options": None})
    claim(swarm.engine, app(constraints=["node.hostname==a"]))
    outputs = dict.fromkeys("abc", NodeOutput([listed(), "end"])) | {node: NodeOutput(lines)}
    monkeypatch.setattr(Survey, "_ask_engines", lambda *_: outputs)
    monkeypatch.setattr(swarm.engine.api, "info", lambda: {"Swarm": {"NodeID": "a"}})
    origin, destination = swarm.node("a"), swarm.node("b")
    plan = move._plan(swarm.engine, "data", destination)
    with pytest.raises(VolumeUnavailable, match=problem.format(node)):
        move._require_free(swarm.engine, plan, origin, destination, replace=True)


def test_down_removes_the_guards_and_keeps_the_home(swarm):
    swarm.run(app(), "b")
    swarm.play()
    assert swarm.held() == "b"
    Keeper(swarm.engine).release()
    assert (swarm.held(), swarm.allowed()) == ("", "b")


@pytest.mark.parametrize(
    ("new", "problem"),
    [
        (app(constraints=["node.hostname==a"]), "which its constraints or its image rule out"),
        (app("both", mounts=[VOLUME, BIND | {"target": "/srv"}]), "data on b, /srv/app on c"),
    ],
)
def test_a_deploy_that_could_not_have_all_its_data_is_refused(swarm, new, problem):
    swarm.run(app(), "b")
    swarm.run(app("other", mounts=[BIND]), "c")
    with pytest.raises(VolumeUnavailable, match=problem):
        claim(swarm.engine, new)


def test_a_new_volume_goes_to_a_node_that_has_room_for_its_function(swarm):
    gpu = {"NamedResourceSpec": {"Kind": "gpu", "Value": "GPU-1"}}
    swarm.node("c")["Description"]["Resources"]["GenericResources"] = [gpu]
    swarm.run(app("busy", mounts=()), "ccc")
    spec, needed = app(), {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}
    spec["TaskTemplate"]["Resources"] = {"Reservations": {"GenericResources": [needed]}}
    claim(swarm.engine, spec)
    assert swarm.allowed(spec) == "c"


@pytest.mark.parametrize(
    ("node", "constraints", "problem", "wrong_nodes"),
    [
        ("b", ["node.hostname==b"], None, ""),
        ("b", [], "--constraint-add node.hostname==b app", "ac"),
        ("b", ["node.hostname==c"], "`funker volume home data NODE --force`", ""),
        ("gone", ["node.hostname==c"], "has left the swarm", ""),
        ("", ["node.hostname==c"], None, ""),
        ("", [], "doesn't know which node", ""),
    ],
)
def test_an_adopted_service_wakes_only_if_no_node_but_its_home_could_get_it(
    swarm, node, constraints, problem, wrong_nodes
):
    swarm.run(adopted(*constraints), "")
    before = copy.deepcopy(swarm.spec())
    of_0_3_0 = json.dumps({"format": 1, "node_id": node, "node_name": node}).encode()
    SwarmStore(swarm.engine).put(
        "config", "old", of_0_3_0, {ADOPTIONS.label: swarm._find("app")["ID"]}
    )
    swarm.migrate()
    swarm.play()
    placement = swarm.homes.for_adopted(swarm.spec())
    assert problem in str(placement.obstacle) if problem else placement.obstacle is None
    assert (placement.wrong_nodes, swarm.spec()) == ({*wrong_nodes}, before)


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"task_overrides": {"b": ("rejected", "No such image")}}, "from a prune.*No such image"),
        ({"stamp": "7.0"}, "doesn't show if that is replaced"),
    ],
)
def test_a_volume_without_a_guard_or_a_birth_time_is_reported(swarm, change, problem):
    vars(swarm).update(change)
    swarm.run(app(), "b")
    swarm.play()
    assert re.search(problem, unguarded_message(swarm))
    assert swarm.allowed() == "b"


@pytest.mark.parametrize("field", ["Service.Name", "Service.ID", "Node.Hostname", "Task.Slot"])
@pytest.mark.parametrize("kind", [app, adopted])
def test_a_volume_with_a_placeholder_is_either_held_or_reported(swarm, kind, field):
    spec = kind()
    mount = {"Type": "volume", "Source": "data-{{." + field + "}}", "Target": "/data"}
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [mount]
    swarm.run(spec, "b")
    swarm.play()
    assert bool(swarm.held()) == (field == "Service.Name")
    assert ("give it a fixed name" in unguarded_message(swarm)) == (not swarm.held())
    swarm.keeper.require_checked(swarm.spec())  # one that is asleep already can still wake


def test_a_wake_up_needs_the_guard_that_has_seen_the_volume(swarm):
    swarm.run(app(), "b")
    with pytest.raises(BackendError, match="checked"):
        swarm.keeper.require_checked(swarm.spec())
    swarm.play()
    swarm.keeper.require_checked(swarm.spec())
    swarm.task_overrides["b"] = ("rejected", "No such image")
    with pytest.raises(BackendError, match="checked"):
        swarm.keeper.require_checked(swarm.spec())
    swarm.play()
    assert "`funker volume home data b`" in swarm.keeper.wake_problem(swarm.spec())


def test_a_record_of_a_later_release_changes_neither_labels_nor_constraints(swarm):
    swarm.run(app(), "b")
    swarm.play()
    name = f"funker-volume-{key_of('data')}"
    SwarmStore(swarm.engine).replace(
        "config", f"{name}-99", b'{"format": 2}', store.VOLUME_LABEL, name
    )
    configs = copy.deepcopy(swarm.configs)
    swarm.play()
    assert (swarm.allowed(), swarm.configs) == ("b", configs)
    with pytest.raises(BackendError, match="later release"):
        claim(swarm.engine, app())


def test_listing_functions_takes_no_request_for_each_of_them(swarm):
    requests = []
    swarm.engine.api.hooks["response"].append(lambda response, **_: requests.append(response.url))
    counts = set()
    for number in range(5):
        swarm.run(app(f"f{number}", mounts=[VOLUME | {"source": f"v{number}"}]), "b")
        swarm.run(app(f"plain{number}", mounts=()), "a")
        requests.clear()
        Swarm(swarm.engine).functions()
        counts.add(len(requests))
    assert counts == {6}


@pytest.mark.parametrize(
    ("mount", "is_shared", "expected"),
    [(VOLUME, False, True), (VOLUME, True, True), (BIND, False, True), (BIND, True, False)],
)
def test_the_keeper_ignores_only_a_shared_path(mount, is_shared, expected):
    labels = {"funker.shared-volumes": "true"} if is_shared else {}
    assert needs_keeper(app(mounts=[mount], labels=labels)) == expected


def test_a_path_that_becomes_shared_loses_its_constraint(swarm):
    swarm.run(app(mounts=[BIND]), "b")
    swarm.play()
    assert swarm.allowed() == "b"
    swarm.spec()["Labels"]["funker.shared-volumes"] = "true"
    swarm.play()
    assert swarm.allowed() == "abc"


@pytest.mark.parametrize(("event", "is_reported"), [("drain", True), ("pause", False)])
def test_a_replica_that_is_still_stopping_does_not_hide_the_obstacle(swarm, event, is_reported):
    swarm.run(app(), "b")
    swarm.play(event)
    swarm._find("app")["ServiceStatus"] = {"RunningTasks": 1, "DesiredTasks": 1}
    (function,) = Swarm(swarm.engine).functions()
    assert (function.running, "is on b" in summary(function.conditions)) == (1, is_reported)


@pytest.mark.parametrize(
    ("mount", "awaited"),
    [
        ({"Type": "volume", "Source": "data"}, ["data"]),
        ({"Source": "data"}, ["data"]),
        ({"Type": "volume", "Source": "{{.Service.Name}}-data"}, ["app-data"]),
        ({"Type": "volume", "Source": "data-{{.Task.Slot}}"}, ["data-{{.Task.Slot}}"]),
        ({"Type": "volume", "Source": "other-data"}, []),
        ({"Type": "bind", "Source": "/srv/app"}, []),
    ],
)
def test_rm_waits_for_each_volume_that_no_other_service_mounts(swarm, monkeypatch, mount, awaited):
    for name, own in (("app", mount), ("other", {"Source": "{{.Service.Name}}-data"})):
        container = {"Image": "app", "Mounts": [own | {"Target": "/data"}]}
        swarm.run({"Name": name, "Labels": {}, "TaskTemplate": {"ContainerSpec": container}}, "b")
    warnings = []
    monkeypatch.setattr(removal, "report_warning", warnings.append)
    swarm.play("down")
    with removal.releasing_volumes(swarm.engine, swarm.engine.api.inspect_service("app")):
        swarm.engine.api.remove_service("app")
    assert re.findall(r"b hasn't confirmed that it has released (.+?),", str(warnings)) == awaited


def test_down_waits_for_a_guard_that_the_reconciler_has_already_removed(swarm, monkeypatch):
    swarm.run(app(), "b")
    swarm.play()
    before, warnings = swarm.engine.api.services(), []
    monkeypatch.setattr(removal, "report_warning", warnings.append)
    swarm.engine.api.remove_service("anchor")
    swarm.play("down")
    assert swarm.held() == ""
    removal.remove_guards(swarm.engine, None, before)
    assert "b hasn't confirmed" in str(warnings)


def test_the_old_labels_keep_a_function_with_its_data_until_it_has_its_home(swarm):
    swarm.run(app(), "")
    swarm.old_record("app", "b")
    placement = {"Constraints": ["node.labels.funker.no-volume.v1.app!=true"]}
    swarm.spec()["TaskTemplate"]["Placement"] = placement
    before = copy.deepcopy((swarm.spec(), swarm.nodes))
    migration.record_homes(swarm.engine)
    assert (swarm.spec(), swarm.nodes) == before, "the old controller may return"
    swarm.migrate()
    assert swarm.allowed() == "b"
    assert "no-volume" not in str(swarm.spec())
    record_home(swarm.engine, "data", swarm.node("c"))
    swarm.play()
    assert swarm.allowed() == "c"
