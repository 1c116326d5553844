"""Which nodes have the addresses of the gateway and Caddy."""

import contextlib

import pytest

from funker import packaged
from funker.backends.errors import NoNodeFits
from funker.backends.swarm import stranded_tasks
from funker.backends.swarm.install import compose, gateway_changes, node_affinity
from funker.backends.swarm.install.address import (
    gateway_return,
    homes,
    keeper,
)
from funker.backends.swarm.install.up import https_nodes
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import matching_nodes
from funker.backends.swarm.snapshot import read_snapshot
from funker.migrations.swarm import saved_counts as migration
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

GATEWAY = homes.Label(homes.GATEWAY.name, "8080")


def service(component, **variables):
    texts = [packaged.text(f"compose{name}.yaml") for name in ("", ".http", ".https")]
    return {"Spec": compose.specs_by_component(compose.load(texts, variables), "funker")[component]}


def nodes(label, labelled, down=""):
    return [
        {
            "ID": name,
            "Spec": {"Labels": dict([label] if name in labelled else [])},
            "Status": {"State": "down" if name in down else "ready"},
        }
        for name in "abcd"
    ]


def ids(nodes):
    return "".join(sorted(node["ID"] for node in nodes))


@pytest.mark.parametrize(
    ("recorded", "running", "variables", "expected"),
    [
        ("", "b", {}, "b"),
        ("a", "b", {}, "a"),
        ("a", "", {}, "a"),
        ("a", "b", {"FUNKER_HTTP": "9090"}, "b"),
        ("a", "b", {"FUNKER_PLACEMENT": "node.id!=a"}, "b"),
        ("a", "ac", {"FUNKER_GATEWAYS": "2"}, "ac"),
        ("ab", "bc", {"FUNKER_GATEWAYS": "2"}, "ab"),
        ("ab", "b", {}, "b"),
    ],
)
def test_a_home_changes_only_with_the_settings(recorded, running, variables, expected):
    chosen = homes.choose(service("gateway", **variables), running, nodes(GATEWAY, recorded))
    assert ids(chosen) == expected


def choose_https_nodes(count, current, down="", allowed="abcd"):
    swarm = nodes(homes.HTTPS_NODE, current, down)
    allowed = [node for node in swarm if node["ID"] in allowed]
    return ids(https_nodes.choose(count, allowed=allowed, nodes=swarm, local_node_id="c"))


@pytest.mark.parametrize(
    ("count", "current", "options", "expected"),
    [
        (1, "", {}, "c"),
        (1, "d", {}, "d"),
        (2, "", {}, "ac"),
        (3, "d", {"down": "a"}, "bcd"),
        (3, "abd", {"down": "a"}, "abd"),
        (3, "abd", {"allowed": "bcd"}, "bcd"),
        (1, "abd", {"down": "a"}, "b"),
    ],
)
def test_https_keeps_its_nodes(count, current, options, expected):
    assert choose_https_nodes(count, current, **options) == expected


@pytest.mark.parametrize(
    ("count", "options", "message"),
    [
        (1, {"down": "d"}, "on d: unavailable"),
        (1, {"allowed": "a"}, "on d: excluded"),
        (3, {"down": "d"}, "on d: unavailable"),
        (3, {"allowed": "abc"}, "on d: excluded"),
        (3, {"allowed": "d"}, "needs 3 nodes, and can use d"),
    ],
)
def test_https_does_not_leave_its_certificates_behind(count, options, message):
    with pytest.raises(NoNodeFits, match=message):
        choose_https_nodes(count, "d", **options)


@pytest.mark.parametrize(
    ("component", "running", "down", "hints"),
    [
        ("gateway", "a", "b", []),
        ("gateway", "b", "a", ["--label-rm funker.address.v1.gateway a"]),
        ("gateway", "b", "", ["docker service ps"]),
        ("caddy", "", "a", ["funker volume home funker_caddy"]),
    ],
)
def test_only_a_home_without_a_replica_is_reported(component, running, down, hints):
    published = service(component)
    reports = keeper.outages(published, running, nodes(homes.label_of(published), "a", down))
    for report, hint in zip(reports, hints, strict=True):
        assert report.message.endswith("address on a is down")
        assert hint in report.hint


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm


def test_a_caddy_whose_node_has_left_is_reported():
    (report,) = keeper.outages(service("caddy"), "", nodes(homes.HTTPS_NODE, ""))
    assert report.message == "Caddy has 0 of 1 nodes for HTTPS"


def test_an_interrupted_return_leaves_no_replica_and_no_restriction(swarm, monkeypatch):
    monkeypatch.setattr(gateway_return.serving, "responds", lambda *_: True)
    usual = service("gateway")["Spec"]
    moving = gateway_return._with_additional_replica(usual)
    assert gateway_changes.with_operator_changes(usual, moving) == usual
    services = Services(swarm.engine)
    services.create(moving)
    node_affinity.restrict(swarm.engine, "gateway", ["node-1"])
    gateway_return.finish(swarm.engine, services.existing("funker_gateway"))
    spec = services.existing("funker_gateway")["Spec"]
    assert (spec["Mode"], spec["Labels"]) == (usual["Mode"], usual["Labels"])
    assert matching_nodes(spec["TaskTemplate"], swarm.nodes) == swarm.nodes


@pytest.mark.parametrize("began", ["before the upgrade", "during the upgrade"])
def test_an_upgrade_keeps_the_usual_count_of_a_returning_gateway(swarm, monkeypatch, began):
    monkeypatch.setattr(gateway_return.serving, "responds", lambda *_: True)
    usual, services = service("gateway")["Spec"], Services(swarm.engine)
    labels = usual["Labels"] | {"funker.return.v1.replicas": "1"}
    services.create(usual | {"Labels": labels, "Mode": {"Replicated": {"Replicas": 2}}})
    if began == "before the upgrade":
        migration.convert_counts(swarm.engine)
        assert gateway_return.is_unfinished(services.existing("funker_gateway"))
    migration.remove_gateway_label(swarm.engine)
    gateway_return.finish(swarm.engine, services.existing("funker_gateway"))
    spec = services.existing("funker_gateway")["Spec"]
    assert (spec["Mode"], spec["Labels"]) == (usual["Mode"], usual["Labels"])


def test_up_keeps_the_older_gateway_when_it_abandons_a_move(swarm, monkeypatch):
    usual = service("gateway")["Spec"]
    services = Services(swarm.engine)
    services.create(gateway_return._with_additional_replica(usual))
    allowed = []
    monkeypatch.setattr(gateway_return, "_WAIT_TIMEOUT_S", 0)
    monkeypatch.setattr(
        gateway_return,
        "poll_tasks",  # the fake doesn't stop tasks whose node no longer matches
        lambda *_: allowed.append(ids(matching_nodes(usual["TaskTemplate"], swarm.nodes))),
    )
    gateway_return.wait(swarm.engine)
    assert allowed == ["node-1"]
    assert services.existing("funker_gateway")["Spec"]["Mode"] == usual["Mode"]
    assert matching_nodes(usual["TaskTemplate"], swarm.nodes) == swarm.nodes


@pytest.mark.parametrize(
    ("running_on", "down", "free"),
    [("aab", "", "cd"), ("aab", "c", "d"), ("aab", "cd", ""), ("abc", "", ""), ("aa", "", "")],
)
def test_gateways_that_share_a_node_spread_once_all_of_them_run(running_on, down, free):
    running = {"DesiredState": "running", "Status": {"State": "running"}}
    tasks = [{**running, "NodeID": node} for node in running_on]
    gateway = service("gateway", FUNKER_GATEWAYS="3")
    found = gateway_return.free_nodes(gateway, tasks, nodes(GATEWAY, "", down))
    assert [node["ID"] for node in found] == [*free]


def test_a_displaced_gateway_keeps_the_address_of_its_home(swarm):
    Services(swarm.engine).create(service("gateway")["Spec"])
    assert keeper.gateway_addresses(swarm.engine) == ["192.0.2.1:8080"]
    swarm.nodes[1]["Spec"]["Labels"] = dict([GATEWAY])
    assert keeper.gateway_addresses(swarm.engine) == ["192.0.2.2:8080"]


@pytest.mark.parametrize("component", homes.COMPONENTS)
def test_an_address_is_down_from_the_loss_of_its_node_until_it_responds(
    swarm, monkeypatch, component
):
    def ages(*, node, responds):
        swarm.nodes[0]["Status"]["State"] = node
        monkeypatch.setattr(keeper.serving, "responds", lambda *_: responds)
        snapshot = read_snapshot(swarm.engine)
        next(addresses.reconcile(snapshot)).run()
        _, *conditions = addresses.reconcile(snapshot)
        return [condition.age_s for condition in conditions]

    Services(swarm.engine).create(service(component)["Spec"])
    swarm.nodes[0]["Spec"]["Labels"] = dict([homes.label_of(service(component))])
    addresses = keeper.AddressKeeper(swarm.engine)
    for node in ("down", "ready"):
        assert min(ages(node=node, responds=False)) >= keeper.DOWN_THRESHOLD_S
    assert ages(node="ready", responds=True) == []


@pytest.mark.parametrize(
    ("created", "down", "expected"),
    [("2026-01-01", "cd", True), ("2026-01-01", "bcd", False), ("2026-01-03", "cd", False)],
)
def test_a_task_is_stranded_if_it_predates_a_write_and_ignores_a_free_node(created, down, expected):
    tasks = [
        {"ID": "1", "NodeID": "a", "Status": {"State": "running"}},
        {
            "ID": "2",
            "CreatedAt": created,
            "UpdatedAt": created,
            "Status": {"State": "pending", "Err": "no node"},
        },
    ]
    gateway = {**service("gateway"), "UpdatedAt": "2026-01-02"}
    changed = [{**node, "UpdatedAt": "2026-01-04"} for node in nodes(GATEWAY, "ab", down)]
    assert stranded_tasks.is_stranded(gateway, tasks, changed) == expected
