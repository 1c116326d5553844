"""The reports of `funker nodes`: what runs on a node, what it lacks, and what its loss costs."""

import pytest

from funker.backends.swarm.node_status import node_reports
from funker.backends.swarm.services import node_images
from funker.backends.swarm.volumes.record import VolumeRecord
from funker.backends.swarm.volumes.rule import Homes, home_on, local_mounts

LOCAL = "sha256:" + "a" * 64
EXTERNAL = "registry.example/add@sha256:" + "b" * 64
BUILTIN = "127.0.0.1:5000/add@sha256:" + "b" * 64
INVENTORY = ",".join(map(node_images.entry_of, (EXTERNAL, BUILTIN)))
PORT = {"Ports": [{"PublishedPort": 8080}]}
VOLUME = {"Type": "volume", "Source": "data", "Target": "/data"}
BIND = {"Type": "bind", "Source": "/srv", "Target": "/data"}
NFS = {"DriverConfig": {"Name": "local", "Options": {"device": ":/exports"}}}


def node(number, *, has_image=True, manager="reachable", state="ready", availability="active"):
    labels = {node_images.LABEL: INVENTORY} if has_image else {}
    role = "manager" if manager else "worker"
    return {
        "ID": f"id{number}",
        "Spec": {"Role": role, "Labels": labels, "Availability": availability},
        "Description": {"Hostname": f"node{number}"},
        "Status": {"State": state},
        **({"ManagerStatus": {"Reachability": manager, "Leader": number == 1}} if manager else {}),
    }


def service(name, *, component="", image=EXTERNAL, constraint="", endpoint=None, **container):
    container |= {"Image": image, "Labels": {"funker.control": component} if component else {}}
    placement = {"Constraints": [constraint] if constraint else []}
    spec = {
        "Name": name,
        "Mode": {"Replicated": {"Replicas": 1}},
        "Labels": {} if component else {"funker.function": "true"},
        "TaskTemplate": {"ContainerSpec": container, "Placement": placement},
        "EndpointSpec": endpoint,
    }
    return {"ID": name, "Spec": spec}


def component(name, **fields):
    return service(f"funker_{name}", component=name, **fields)


def task(owner, number, state="running", *, error="", desired="running"):
    return {
        "ServiceID": owner["ID"],
        "NodeID": f"id{number}",
        "Spec": owner["Spec"]["TaskTemplate"],
        "Status": {"State": state, "Err": error, "ContainerStatus": {"ContainerID": "c"}},
        "DesiredState": desired,
        "CreatedAt": "2026-01-31T12:00:00Z",
    }


def reports_of(nodes, services, tasks):
    """Writable volumes have their home on the second node."""
    homes = [*map(home_on, nodes[1:2])]
    mounts = (mount for each in services for mount in local_mounts(each["Spec"]).values())
    records = [
        VolumeRecord(source=m["Source"], homes=homes) for m in mounts if not m.get("ReadOnly")
    ]
    return node_reports(nodes, services, tasks, Homes({r.key: r for r in records}, nodes=nodes))


def losses(nodes, *placed):
    """`placed` are pairs of a service and the numbers of the nodes that run it."""
    tasks = [task(owner, number) for owner, numbers in placed for number in numbers]
    reports = reports_of(nodes, [owner for owner, _ in placed], tasks)
    return {int(report.name[-1]): [*report.takes_down] for report in reports if report.takes_down}


THREE = [node(1), node(2), node(3)]
REGISTRY = (component("registry", constraint="node.id==id1"), [1])


def test_a_report_lists_what_runs_on_a_node_and_what_the_node_lacks():
    nodes = [node(3, availability="drain"), node(2, has_image=False), node(1)]
    add, mail, anchor = service("add"), service("mail", image=LOCAL), component("anchor")
    services = [add, mail, anchor]
    tasks = [
        *(task(add, 1) for _ in range(2)),
        task(anchor, 1),
        task(anchor, 2, "starting"),
        task(mail, 2, "complete"),
        task(service("elsewhere"), 2),
        task(add, 3, desired="shutdown"),
    ]
    first, second, third = reports_of(nodes, services, tasks)
    assert (first.name, first.state, first.role) == ("node1", "ready", "leader")
    assert (first.functions, first.controller, first.lacks) == ({"add": 2}, ("anchor",), ())
    assert (second.functions, second.lacks) == ({}, ("the image of add",))
    assert (third.state, third.lacks) == ("drain", ())
    (lonely,) = reports_of([nodes[1]], services, [])
    assert lonely.lacks == ("the controller's image",)
    namesake = service("anchor")
    (mixed,) = reports_of([nodes[1]], [namesake, anchor], [task(namesake, 2)])
    assert (mixed.functions, mixed.controller, mixed.lacks) == ({"anchor": 1}, (), lonely.lacks)


@pytest.mark.parametrize(("has_image", "lacks"), [(False, ("the image of add",)), (True, ())])
def test_a_rejected_task_shows_a_missing_image_until_the_node_has_pulled_it(has_image, lacks):
    add = service("add")
    rejected = task(add, 1, "rejected", error="No such image: add", desired="shutdown")
    (report,) = reports_of([node(1, has_image=has_image)], [add], [rejected])
    assert report.lacks == lacks


def test_a_rejection_does_not_count_once_a_later_task_has_run_on_the_node():
    anchor = component("anchor")
    rejected = task(anchor, 1, "rejected", error="No such image: funker", desired="shutdown")
    tasks = [rejected, task(anchor, 1, "shutdown", desired="shutdown")]
    (report,) = reports_of([node(1)], [anchor], tasks)
    assert "the image of anchor" not in report.lacks


def test_a_node_does_not_lack_the_image_of_a_function_that_may_not_run_there():
    nodes = [node(1), node(2, has_image=False)]
    reports = reports_of(nodes, [service("add", constraint="node.id==id1")], [])
    assert [report.lacks for report in reports] == [(), ()]


@pytest.mark.parametrize(
    ("nodes", "numbers"),
    [
        (THREE, []),
        ([node(1), node(2, manager=""), node(3, manager="")], [1]),
        ([node(1), node(2)], [1, 2]),
        ([node(1), node(2), node(3, manager="unreachable", state="down")], [1, 2]),
    ],
)
def test_the_quorum_needs_a_majority_of_the_managers(nodes, numbers):
    assert losses(nodes) == {number: ["the swarm's quorum"] for number in numbers}


def test_the_only_node_takes_down_everything():
    assert losses([node(1)], REGISTRY) == {1: ["everything"]}


@pytest.mark.parametrize(
    ("owner", "numbers", "loss"),
    [
        (component("gateway", endpoint=PORT), [2], "the gateway's address"),
        (component("gateway", endpoint=PORT), [2, 3], ""),
        (component("gateway"), [2], ""),
        (component("router", endpoint=PORT), [2], "the router's address"),
        (component("router", constraint="node.id==id2"), [2], "the router"),
        (component("reconciler"), [2], ""),
        (component("caddy", endpoint=PORT), [2], "Caddy"),
        (component("jobs"), [2], "the job store"),
        (component("jobs", constraint="node.id==id2"), [], "the job store"),
        (component("jobs", Env=["FUNKER_STORE_FILE=/run/secrets/funker-store"]), [2], ""),
        (component("registry"), [2], "the registry"),
        (component("anchor", constraint="node.id==id2"), [2], ""),
        (service("add"), [2], ""),
        (service("add", image=LOCAL, constraint="node.id==id2"), [], "the image of add"),
        (service("add", constraint="node.hostname==node2"), [2], "the only node for add"),
        (service("add", Mounts=[VOLUME]), [2], "the volume data of add"),
        (service("add", Mounts=[{**VOLUME, "VolumeOptions": NFS}]), [2], "the volume data of add"),
        (service("add", Mounts=[BIND]), [2], "the path /srv of add"),
        (service("add", Mounts=[{**BIND, "ReadOnly": True}]), [2], ""),
        (service("add", Mounts=[{"Type": "tmpfs", "Target": "/tmp"}]), [2], ""),
    ],
)
def test_what_cannot_move_is_lost_with_its_node(owner, numbers, loss):
    assert losses(THREE, (owner, numbers)) == ({2: [loss]} if loss else {})


def test_the_volume_of_a_sleeping_function_is_at_its_home():
    add = service("add", Mounts=[VOLUME])
    reports = reports_of(THREE, [add], [task(add, 3, "shutdown", desired="shutdown")])
    assert [report.takes_down for report in reports] == [(), ("the volume data of add",), ()]


@pytest.mark.parametrize(
    ("image", "copies", "is_registry_up", "number"),
    [
        (BUILTIN, [1], True, 1),
        (BUILTIN, [], True, 1),
        (BUILTIN, [1, 2], True, None),
        (BUILTIN, [2], True, None),
        (BUILTIN, [2], False, 2),
        (EXTERNAL, [1], True, None),
    ],
)
def test_an_image_is_lost_with_its_last_source(image, copies, is_registry_up, number):
    nodes = [node(each, has_image=each in copies) for each in (1, 2, 3)]
    registry = (REGISTRY[0], [1] if is_registry_up else [])
    lost = losses(nodes, registry, (service("add", image=image), []))
    assert [each for each in lost if "the image of add" in lost[each]] == [number] * bool(number)
