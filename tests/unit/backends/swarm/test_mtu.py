"""The MTU of new networks, the test of large packets, and the change of existing networks."""

import contextlib
import copy
import io
import json
import sys
from unittest import mock

import pytest

from funker import __version__, packaged
from funker.backends.errors import BackendError, NetworkUnusable
from funker.backends.installation_format import FORMAT
from funker.backends.swarm import pull_watch, temporary_service
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.backup import importer
from funker.backends.swarm.install import compose, mtu_change, saved_settings
from funker.backends.swarm.mtu import echo, probe
from funker.backends.swarm.rollout import preflight, stop_first
from funker.backends.swarm.services import components
from funker.backends.swarm.services.components import RELEASE_LABEL
from funker.backends.swarm.services.network import MTU_OPTION
from funker.backends.swarm.services.references import ensure_function_network
from funker.backends.swarm.services.saved_counts import stopped_spec
from funker.cli import main, session
from funker.migrations.swarm.saved_counts import convert_counts
from funker.progress_log import progress_handler
from funker.spec.labels import STOPPED_LABEL
from tests.unit.backends.swarm.fake_swarm import FakeSwarm


def overlay(name, mtu=None, **options):
    options |= {MTU_OPTION: str(mtu)} if mtu else {}
    return {"Id": name, "Name": name, "Driver": "overlay", "Scope": "swarm", "Options": options}


def service(name, *networks, component="", mode=None, **container):
    container |= {"Image": "a@b", "Labels": {"funker.control": component}}
    attachments = [{"Target": network, "Aliases": [name]} for network in networks]
    return {
        "Name": name,
        "Labels": {},
        "TaskTemplate": {"ContainerSpec": container, "Networks": attachments},
        "Mode": mode or {"Replicated": {"Replicas": 1}},
    }


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm


def mtus(swarm):
    return {network["Name"]: network["Options"].get(MTU_OPTION) for network in swarm.networks}


@pytest.mark.parametrize(
    ("others", "saved", "expected"),
    [
        ([None], None, None),
        ([None, 1400, 1280], None, "1280"),
        ([None, 9000], None, None),
        ([9000], None, "9000"),
        ([1280], "1500", "1500"),
        ([None], "1300", "1300"),
    ],
)
def test_a_new_network_takes_the_given_mtu_or_that_of_the_overlays(swarm, others, saved, expected):
    swarm.networks += [overlay(f"other{number}", mtu) for number, mtu in enumerate(others)]
    swarm.networks.append({**overlay("bridge", 600), "Driver": "bridge"})
    saved_settings.save(swarm.engine, {"settings": {"FUNKER_MTU": saved} if saved else {}})
    ensure_function_network(swarm.engine, subnet=None)
    assert mtus(swarm)["funker"] == expected


@pytest.mark.parametrize(
    ("archived", "ingress", "given", "expected"),
    [
        (1280, None, 0, "1280"),
        (None, 1280, 0, "1280"),
        (9000, None, 0, None),
        (1280, 900, 1400, "1400"),
    ],
)
def test_restored_networks_fit_both_swarms_and_stay_encrypted(
    swarm, archived, ingress, given, expected
):
    swarm.networks.append(overlay("ingress", ingress))
    names = ["proxy", "funker", "funker-registry"]
    networks = [overlay(name, archived, encrypted="") for name in names]
    networks[2]["IPAM"] = {"Config": [{"Subnet": "10.9.0.0/20"}]}
    importer._create_networks(swarm.engine, networks, dict.fromkeys(names[1:]), given)
    assert [mtus(swarm)[name] for name in names] == [expected] * 3
    assert all("encrypted" in network["Options"] for network in swarm.networks[1:])
    assert swarm.networks[2]["IPAM"] == networks[2]["IPAM"]


@pytest.mark.parametrize("file", ["compose.yaml", "compose.registry.yaml"])
def test_the_stack_files_leave_the_mtu_to_the_engine(file):
    # The option hides the engine's default even if it is 0, and an empty value is an error.
    for network in compose.load([packaged.text(file)], {})["networks"].values():
        assert MTU_OPTION not in network.get("driver_opts", {})


@pytest.mark.parametrize("lost_round", [None, 0, 1, 2])
@pytest.mark.parametrize(
    ("limit", "mtu"), [(0, 1450), (1230, 1450), (1449, 1450), (1450, 1450), (1450, 8950)]
)
def test_the_largest_packet_is_found_although_a_round_is_lost(limit, mtu, lost_round):
    rounds = iter(range(99))

    def exchange(sizes):
        return [] if next(rounds) == lost_round else [size for size in sizes if size <= limit]

    assert echo.largest_packet(exchange, mtu) == limit


NO_ICMP = BackendError("can't send ICMP echo requests")


@pytest.mark.parametrize(
    ("anchor", "door", "status", "problem"),
    [
        (1450, 1450, "ok", ""),
        (1230, 1450, "lost", "between one and two on funker, so"),
        (1300, 1230, "lost", "`funker up --mtu 1280`"),
        (NO_ICMP, 1230, "lost", "`funker up --mtu 1280`"),
        (0, 1450, "no reply", "UDP port 4789"),
        (1450, NO_ICMP, "untested", "weren't tested between one and two on funker-registry: can't"),
        (1450, None, "untested", ""),
    ],
)
def test_a_node_is_only_ok_if_large_packets_have_passed_on_both_networks(
    swarm, monkeypatch, anchor, door, status, problem
):
    def send(_engine, component, addresses):
        if isinstance(largest := anchor if component == "anchor" else door, Exception):
            raise largest
        return {address: [largest, 1450] for address in addresses}

    monkeypatch.setattr(probe, "_send", send)
    swarm.networks += [overlay("funker"), overlay("funker-registry")]
    networks = ["funker"] if door is None else ["funker", "funker-registry"]
    swarm.add(service("agent", *networks, mode={"Global": {}}))
    local, other = Swarm(swarm.engine).nodes()
    assert (local.large_packets, other.large_packets) == (None, status)
    assert problem in other.network_problem
    assert bool(problem) == bool(other.network_problem)


def wait_for_job(engine, spec):
    with temporary_service.running(engine, spec) as job:
        polls = iter([False, False, False, True])
        temporary_service.poll_tasks(engine, job, lambda _: next(polls), 60, interval_s=0)


def wait_for_preflight(engine, spec):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(preflight, "wait_for_preflight", lambda *args, **_: [args[3](), args[3]()])
        preflight.run_preflight(engine, spec)


@pytest.mark.parametrize("wait", [wait_for_job, wait_for_preflight])
@pytest.mark.parametrize(
    ("registry", "largest", "probe_after_s", "warning_count"),
    [
        ("127.0.0.1:5000", 1230, 0, 1),
        ("127.0.0.1:5000", 1230, 60, 0),
        ("127.0.0.1:5000", 1450, 0, 0),
        ("127.0.0.1:9", 1230, 0, 0),
    ],
)
def test_a_wait_names_the_pulling_node_and_warns_once_of_lost_packets(
    swarm, monkeypatch, wait, registry, largest, probe_after_s, warning_count
):
    monkeypatch.setattr(pull_watch, "_REPORT_AFTER_S", 0)
    monkeypatch.setattr(pull_watch, "_PROBE_AFTER_S", probe_after_s)
    monkeypatch.setattr(probe, "_address", lambda *_: "10.0.0.2")
    monkeypatch.setattr(probe, "_send", lambda *_: {"10.0.0.2": [largest, 1450]})
    swarm.networks.append(overlay("funker-registry"))
    swarm.task_overrides = {"node-2": ("preparing", "")}
    spec = service("check")
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = f"{registry}/a@b"
    spec["TaskTemplate"]["Placement"] = {"Constraints": ["node.id==node-2"]}
    lines, warnings = [], []
    with progress_handler(lines.append, warn=warnings.append):
        wait(swarm.engine, spec)
    assert sum(line.endswith("waiting for the image on two") for line in lines) == 1
    assert len(warnings) == warning_count
    assert all("`funker up --mtu 1280`" in warning for warning in warnings)


@pytest.fixture
def in_use(swarm, monkeypatch):
    monkeypatch.setattr(mtu_change, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(mtu_change, "_SWARM_TIMEOUT_S", 0.0)
    swarm.networks += [overlay("funker", encrypted=""), overlay("edge")]
    swarm.add(service("db", "edge", "funker", Mounts=[{"Source": "data"}]))
    swarm.add(service("anchor", "funker", mode={"Global": {}}))
    release = {"Labels": {RELEASE_LABEL: __version__}}
    swarm.add(service("reconciler", "funker", component="reconciler") | release)
    swarm.add(service("wiki", "edge"))
    return swarm


def specs(swarm):
    """Return the specs with the networks' names, and without empty placements."""
    names = {network["Id"]: network["Name"] for network in swarm.networks}
    result = [copy.deepcopy(item["Spec"]) for item in swarm.services.values()]
    for spec in result:
        template = spec["TaskTemplate"]
        template["Placement"] = template.get("Placement", {}).get("Constraints", [])
        for attachment in template["Networks"]:
            attachment["Target"] = names[attachment["Target"]]
    return result


@pytest.mark.parametrize("interrupted_write", range(10))
def test_a_change_restores_all_services_wherever_it_is_interrupted(
    in_use, monkeypatch, interrupted_write
):
    before, engine = specs(in_use), in_use.engine
    saved_settings.save(engine, {"settings": {"FUNKER_MTU": "1400", "FUNKER_HTTP": "80"}})
    writes = iter(range(99))

    def interrupting(write):
        def call(*arguments):
            if next(writes) == interrupted_write:
                raise KeyboardInterrupt
            return write(*arguments)

        return call

    for name in ("_change", "_remove", "create_overlay"):
        monkeypatch.setattr(mtu_change, name, interrupting(getattr(mtu_change, name)))
    with contextlib.suppress(KeyboardInterrupt):
        mtu_change.apply(engine, mtu_change.plan(engine, 1280))
    mtu_change.finish(engine)
    assert specs(in_use) == before
    assert [network["Options"] for network in in_use.networks] == [
        {},
        {"encrypted": "", MTU_OPTION: "1280"},
    ]
    assert (mtu_change.unfinished(engine), mtu_change.plan(engine, 1280)) == (None, None)
    assert saved_settings.options(engine) == {"FUNKER_MTU": "1280", "FUNKER_HTTP": "80"}
    assert not any(node["Spec"]["Labels"] for node in in_use.nodes)


def test_a_service_that_another_change_has_stopped_stays_so(in_use):
    in_use.add(stopped_spec(service("migrating", "funker")))
    before = specs(in_use)
    mtu_change.apply(in_use.engine, mtu_change.plan(in_use.engine, 1280))
    assert specs(in_use) == before


def test_only_the_change_resumes_a_service_that_it_has_detached(in_use):
    interrupt_change(in_use.engine)
    before = specs(in_use)
    stop_first.resume(in_use.engine, "db")
    assert specs(in_use) == before


def test_an_upgrade_keeps_the_counts_in_an_unfinished_change(in_use):
    before = specs(in_use)
    interrupt_change(in_use.engine)
    of_0_4_0 = mtu_change.unfinished(in_use.engine)
    for record in of_0_4_0["services"]:
        spec = in_use.services[record["id"]]["Spec"]
        record["replicas"] = json.loads(spec["Labels"].pop(STOPPED_LABEL, "{}")).get("replicas")
    saved_settings.save(in_use.engine, {"mtu_change": of_0_4_0})
    convert_counts(in_use.engine)
    convert_counts(in_use.engine)
    mtu_change.finish(in_use.engine)
    assert specs(in_use) == before


def test_the_reconciler_stops_first_and_a_service_with_data_returns_to_its_node(in_use):
    services = mtu_change.plan(in_use.engine, 1280)["services"]
    holds = [(record["name"], record["hold"]) for record in services]
    assert holds == [("reconciler", []), ("db", ["node.id!=node-2"]), ("anchor", [])]


def test_the_services_start_again_if_the_network_can_t_be_removed(in_use):
    before = specs(in_use)
    in_use.are_networks_in_use = True
    with pytest.raises(NetworkUnusable, match="the network funker can't be recreated"):
        mtu_change.apply(in_use.engine, mtu_change.plan(in_use.engine, 1280))
    assert (specs(in_use), mtu_change.unfinished(in_use.engine)) == (before, None)
    assert not saved_settings.options(in_use.engine)
    assert not any(node["Spec"]["Labels"] for node in in_use.nodes)


def test_a_job_that_would_run_again_prevents_the_change(in_use):
    in_use.add(service("migration", "funker", mode={"GlobalJob": {}}))
    with pytest.raises(NetworkUnusable, match="while these use the network: migration"):
        mtu_change.plan(in_use.engine, 1280)


@pytest.fixture
def run(in_use, monkeypatch, capsys):
    """Run a command on the fake swarm, and return its exit status and stderr."""
    monkeypatch.setattr(session, "open_backend", lambda *_, **__: Swarm(in_use.engine))
    return lambda line: (main.run(["--backend", "swarm", *line.split()]), capsys.readouterr().err)


def interrupt_change(engine):
    with (
        mock.patch.object(mtu_change, "_remove", side_effect=KeyboardInterrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        mtu_change.apply(engine, mtu_change.plan(engine, 1280))


@pytest.mark.parametrize(
    "line", ["call blob", "scale blob=1", "nodes", "restart blob", "rm -y blob", "jobs ls"]
)
def test_commands_refuse_while_a_change_is_incomplete(in_use, run, monkeypatch, line):
    monkeypatch.setattr(components, "containers", lambda *_: [])
    in_use.networks[0]["Attachable"] = True
    in_use.add({**service("blob", "funker"), "Labels": {"funker.function": "true"}})
    interrupt_change(in_use.engine)
    before = specs(in_use)
    status, errors = run(line)
    assert (status, specs(in_use)) == (125, before)
    assert "MTU is incomplete" in errors
    assert "`funker up`" in errors


def test_a_label_without_a_record_is_removed(in_use):
    interrupt_change(in_use.engine)
    saved_settings.save(in_use.engine, {"mtu_change": None})
    with pytest.raises(BackendError, match="MTU is incomplete"):
        Swarm(in_use.engine).require_ready()
    mtu_change.finish(in_use.engine)
    Swarm(in_use.engine).require_ready()


@pytest.mark.parametrize(
    ("options", "is_interrupted", "answer", "status"),
    [
        ("--mtu 1280", False, None, 2),
        ("--mtu 1280", False, "n", 2),
        ("--mtu 1280", False, "y", 0),
        ("--mtu 1280 -y", False, None, 0),
        ("--mtu 1500", False, None, 0),
        ("", True, None, 0),
        ("--mtu 1280", True, None, 0),
        ("--mtu 1200", True, None, 2),
    ],
)
def test_up_asks_before_it_stops_services(
    in_use, run, monkeypatch, options, is_interrupted, answer, status
):
    calls = []
    monkeypatch.setattr(Swarm, "up", lambda *_, **__: calls.append("up") or ["changed"])
    monkeypatch.setattr(Swarm, "stored_format", lambda _: FORMAT)
    if is_interrupted:
        interrupt_change(in_use.engine)
    if answer:
        monkeypatch.setattr(sys, "stdin", io.StringIO(answer))
        for stream in (sys.stdin, sys.stderr):
            monkeypatch.setattr(stream, "isatty", lambda: True)
    actual_status, errors = run(f"up {options}")
    assert (actual_status, calls) == (status, [] if status else ["up"]), errors
    assert ("stop anchor, db, reconciler meanwhile" in errors) == bool(status or answer)
