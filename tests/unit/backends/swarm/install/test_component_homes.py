"""The homes of the job store, the registry and Caddy, against a fake engine with two nodes."""

import contextlib

import pytest

from funker import packaged
from funker.backends.errors import VolumeUnavailable
from funker.backends.labelled_store import Item
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.install import component_homes, compose, saved_settings
from funker.backends.swarm.install.address.keeper import keep_volumes
from funker.backends.swarm.install.job_store import creation, url_secrets
from funker.backends.swarm.services import components
from funker.backends.swarm.services.placement import hostname, matching_nodes
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.record import COMPONENT_CONSTRAINTS, COMPONENT_LABELS
from funker.backends.swarm.volumes.survey import Survey
from funker.migrations.swarm import components as migration
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

each_component = pytest.mark.parametrize("component", COMPONENT_LABELS)


def specs_of(*files, stack="funker", **variables):
    texts = [packaged.text(f"compose{name}.yaml") for name in ("", ".https", ".registry", *files)]
    variables = {"FUNKER_IMAGE": "registry.test/funker@sha256:" + "a" * 64, **variables}
    return compose.specs_by_component(compose.load(texts, variables), stack)


SPECS = specs_of()


class ControllerSwarm(FakeSwarm):
    def deploy(self, specs=SPECS):
        for spec in specs.values():
            self.add(spec)
        self.keep()

    def keep(self):
        keep_volumes(self.engine, components.services_by_component(self.engine))

    def runs_on(self, component):
        return [*map(hostname, matching_nodes(SPECS[component]["TaskTemplate"], self.nodes))]

    def creations(self):
        """Return the constraints of the services that have created a job store."""
        specs = (each for each in self.changes if isinstance(each, dict))
        tasks = (spec["TaskTemplate"] for spec in specs)
        own = (t for t in tasks if "funker.jobs.volume" in t["ContainerSpec"].get("Command", ()))
        return [task["Placement"]["Constraints"][0] for task in own]


@pytest.fixture
def swarm(monkeypatch):
    monkeypatch.setattr(Survey, "content", lambda *_: {})
    with contextlib.closing(ControllerSwarm()) as swarm:
        swarm.output = "jobs: 0"
        yield swarm


@pytest.mark.parametrize("stack", ["funker", "other"])
def test_a_stack_deploy_gets_its_homes_and_one_job_store(swarm, stack):
    swarm.nodes[1]["Spec"]["Labels"]["funker.registry"] = "here"
    swarm.deploy(specs_of(stack=stack, FUNKER_CADDY_PLACEMENT="node.hostname==two"))
    swarm.keep()
    assert [*map(swarm.runs_on, ("jobs", "registry", "caddy"))] == [["one"], ["two"], ["two"]]
    assert store.load(swarm.engine).of_component("jobs").source == f"{stack}_jobs"
    assert swarm.creations() == ["node.id==node-1"]


@pytest.mark.parametrize("files", [(), (".postgresql",)])
def test_the_reconciler_leaves_the_service_with_which_up_creates_a_store(swarm, monkeypatch, files):
    monkeypatch.setattr(url_secrets, "in_use", lambda _: Item("secret", "funker-store", {}, id="1"))
    creation.create(swarm.engine, SPECS["jobs"], swarm.nodes[0])
    of_up = swarm.changes[0]
    swarm.changes.clear()
    swarm.add(of_up)
    swarm.deploy(specs_of(*files))
    assert len(swarm.creations()) == 1
    assert f"removed {of_up['Name']}" not in swarm.changes


@pytest.mark.parametrize("place", [None, "a volume", "a node that has left", "PostgreSQL"])
def test_a_job_store_is_known_without_a_controller(swarm, monkeypatch, place):
    if place == "PostgreSQL":
        monkeypatch.setattr(url_secrets, "in_use", lambda _: Item("secret", "funker-store", {}))
    elif place:
        component_homes.assign(swarm.engine, SPECS["jobs"], swarm.nodes[1:])
    if place == "a node that has left":
        swarm.nodes.pop()
    assert Swarm(swarm.engine).has_job_store() == bool(place)


def test_each_https_node_is_a_home(swarm):
    swarm.deploy(specs_of(".https-nodes", FUNKER_HTTPS_NODES="2"))
    assert swarm.runs_on("caddy") == ["one", "two"]


@each_component
@pytest.mark.parametrize("event", ["labels are reset", "rejoins", "rejoins, and is still listed"])
def test_a_home_gets_its_label_back(swarm, component, event):
    component_homes.assign(swarm.engine, SPECS[component], swarm.nodes[1:])
    swarm.deploy()
    before, old = swarm.creations(), swarm.nodes.pop()
    new_id = "node-2" if event == "labels are reset" else "node-3"
    swarm.nodes.append(old | {"ID": new_id, "Spec": {"Availability": "active", "Labels": {}}})
    if event.endswith("listed"):
        swarm.nodes.append(old | {"Status": old["Status"] | {"State": "down"}})
    swarm.keep()
    (node,) = component_homes.labelled(component, swarm.nodes)
    assert (node["ID"], swarm.creations()) == (new_id, before)


@each_component
@pytest.mark.parametrize("event", ["down", "left", "has a namesake"])
def test_no_other_node_becomes_the_home(swarm, component, event):
    component_homes.assign(swarm.engine, SPECS[component], swarm.nodes[1:])
    swarm.nodes[1]["Status"]["State"] = "down"
    if event == "left":
        swarm.nodes.pop()
    elif event == "has a namesake":
        swarm.nodes[0]["Description"]["Hostname"] = "two"
    swarm.deploy()
    assert store.load(swarm.engine).of_component(component).node_ids == {"node-2"}


@each_component
def test_volume_home_changes_the_node_of_a_component(swarm, monkeypatch, component):
    component_homes.assign(swarm.engine, SPECS[component], swarm.nodes[:1])
    monkeypatch.setattr(Survey, "content", lambda *_: {"node-2": "files"})
    backend, source = Swarm(swarm.engine), f"funker_{component}"
    with pytest.raises(VolumeUnavailable, match="one is still in the swarm"):
        backend.set_volume_home(source, "two", empty=False, force=False)
    backend.set_volume_home(source, "two", empty=False, force=True)
    assert swarm.runs_on(component) == ["two"]


@pytest.mark.parametrize(
    ("found", "home"),
    [({}, "one"), ({"node-1": "empty", "node-2": "files"}, "two")],
)
def test_a_first_installation_uses_the_store_that_a_node_has(swarm, monkeypatch, found, home):
    monkeypatch.setattr(Survey, "content", lambda *_: found)
    assert hostname(creation.ensure(swarm.engine, SPECS)) == home


def test_a_first_installation_does_not_choose_between_two_stores(swarm, monkeypatch):
    monkeypatch.setattr(Survey, "content", lambda *_: {"node-1": "files", "node-2": "files"})
    with pytest.raises(VolumeUnavailable, match="one and two each have a job store"):
        creation.ensure(swarm.engine, SPECS)


def test_up_neither_leaves_a_store_nor_replaces_it(swarm):
    component_homes.assign(swarm.engine, SPECS["jobs"], swarm.nodes[1:])
    with pytest.raises(VolumeUnavailable, match="which the placement rules out"):
        creation.ensure(swarm.engine, specs_of(FUNKER_JOBS_PLACEMENT="node.hostname==one"))
    swarm.nodes.pop()
    with pytest.raises(VolumeUnavailable, match="on two, which has left the swarm"):
        creation.ensure(swarm.engine, SPECS)
    assert swarm.creations() == []


@pytest.mark.parametrize(("state", "home"), [("ready", "two"), ("down", "one")])
def test_new_jobs_creates_a_store_at_the_home_if_that_is_available(swarm, state, home):
    component_homes.assign(swarm.engine, SPECS["jobs"], swarm.nodes[1:])
    swarm.nodes[1]["Status"]["State"] = state
    for jobs in ("3", "unknown"):
        swarm.output = f"jobs: {jobs}"
        with pytest.raises(VolumeUnavailable, match=f"{home} has a job store"):
            creation.replace_lost(swarm.engine, SPECS, keeps_jobs=False)
        assert swarm.runs_on("jobs") == ["two"]
    swarm.output = "jobs: 0"
    creation.replace_lost(swarm.engine, SPECS, keeps_jobs=False)
    assert swarm.runs_on("jobs") == [home]


def pinned(component, *constraints):
    """Return the spec as earlier releases have it, without the label of its home."""
    spec = specs_of()[component]
    placement = spec["TaskTemplate"]["Placement"]
    placement["Constraints"].remove(COMPONENT_CONSTRAINTS[component])
    placement["Constraints"] += constraints
    return spec


@pytest.mark.parametrize(
    ("component", "labels", "saved", "spec"),
    [
        ("jobs", {"funker.jobs": "here"}, None, None),
        ("jobs", {}, {"node": "node-2", "hostname": "two"}, None),
        ("jobs", {}, {"node": "before it rejoined", "hostname": "two"}, None),
        ("jobs", {}, None, pinned("jobs", "node.id!=node-1")),
        ("caddy", {"funker.address.v1.caddy": "true"}, None, None),
        ("caddy", {"funker.address.v1.https": "true"}, None, None),
        ("registry", {}, None, pinned("registry", "node.id==node-2")),
    ],
)
def test_an_upgrade_keeps_each_component_on_its_node(swarm, component, labels, saved, spec):
    swarm.nodes[1]["Spec"]["Labels"] = dict(labels)
    saved_settings.save(swarm.engine, {"jobs": saved})
    if spec:
        swarm.add(spec)
    migration.record_homes(swarm.engine)
    assert swarm.nodes[1]["Spec"]["Labels"] == labels, "the old controller may return"
    component_homes.repair(swarm.engine)
    migration.remove_old_places(swarm.engine)
    assert swarm.runs_on(component) == ["two"]
    assert "funker.address.v1.caddy" not in swarm.nodes[1]["Spec"]["Labels"]
