"""A command notices what a client without operation records does to the service."""

import contextlib
import copy
from types import SimpleNamespace

import pytest

from funker.backends.errors import Overtaken, Removed
from funker.backends.policy import restarts
from funker.backends.swarm import runtime_upgrade
from funker.backends.swarm.images import image_renewal
from funker.backends.swarm.rollout import (
    replica_readiness,
    service_change,
    version_update,
)
from funker.backends.swarm.rollout.service_change import ServiceChange
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.progress_log import progress_handler
from funker.spec import FunctionSpec
from funker.spec.versions import NUMBER_LABEL
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

AUTOSCALED = {"scale": {"min": 1, "max": 9}}
#: More replicas than the fake swarm ever starts, so only another command ends a wait for them.
TOO_MANY = 3


def app(version, **fields):
    fields |= {"env": {"VERSION": str(version)}, "labels": {NUMBER_LABEL: str(version)}}
    spec = FunctionSpec(name="app", image="sha256:" + "a" * 64, **fields)
    return service_spec(spec, SwarmContext(networks={"funker": "n0"}))


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        yield swarm


def service_of(swarm):
    return copy.deepcopy(swarm.services["service-1"])


def run_other(swarm, command):
    services, service = Services(swarm.engine), service_of(swarm)
    match command:
        case "scale":
            services.scale(service, 1)
        case "unpin":
            services.unpin(service)
        case "deploy":
            services.update(service["ID"], app(2, replicas=TOO_MANY))
        case "rm":
            services.remove(service, wait=False)


def while_waiting(swarm, command):
    """Run the other command when the first replicas are up."""
    pending = [command]

    def show(line):
        if "replicas up" in line and pending:
            run_other(swarm, pending.pop())

    return progress_handler(show)


@pytest.mark.parametrize("replicas", [2, TOO_MANY], ids=["last poll", "earlier poll"])
@pytest.mark.parametrize("command", ["scale", "unpin", "deploy", "rm"])
def test_scale_fails_as_soon_as_another_command_overtakes_it(swarm, replicas, command):
    swarm.add(app(1, **AUTOSCALED))
    with while_waiting(swarm, command), pytest.raises(Overtaken, match="in the meantime"):
        version_update.scale(swarm.engine, service_of(swarm), replicas, wait=True)


@pytest.mark.parametrize("command", ["deploy", "rm"])
def test_an_update_fails_as_soon_as_its_version_is_gone(swarm, command):
    swarm.add(app(1, replicas=TOO_MANY))
    with while_waiting(swarm, command), pytest.raises(Overtaken, match="in the meantime"):
        replica_readiness.wait_for_update(swarm.engine, service_of(swarm))


def test_an_update_waits_only_for_the_replicas_that_scale_has_left(swarm, monkeypatch):
    monkeypatch.setattr(replica_readiness, "_with_relay", lambda *_: None)
    swarm.add(app(1, replicas=TOO_MANY))
    with while_waiting(swarm, "scale"):
        replica_readiness.wait_for_update(swarm.engine, service_of(swarm))
    assert service_of(swarm)["Spec"]["Mode"] == {"Replicated": {"Replicas": 1}}


def test_a_restart_reports_what_it_finds_at_its_end(swarm, monkeypatch):
    commands = ["rm", "scale"]
    monkeypatch.setattr(restarts, "verify_all", lambda _: None)
    monkeypatch.setattr(
        service_change, "wait_for_update", lambda *_: run_other(swarm, commands.pop())
    )
    swarm.add(app(1, replicas=2))
    assert service_change.restart(swarm.engine, service_of(swarm), None) == 1
    with pytest.raises(Removed):
        service_change.restart(swarm.engine, service_of(swarm), None)


@pytest.mark.parametrize("update_order", ["start-first", "stop-first"])
@pytest.mark.parametrize("command", ["scale", "deploy", "rm"])
def test_a_write_replaces_only_what_its_command_has_read(swarm, update_order, command):
    fields = {"update_order": update_order, "scale": {"min": 1, "max": 1}}
    swarm.add(app(1, **fields))
    change = ServiceChange(swarm.engine, service_of(swarm), app(3, **fields))
    run_other(swarm, command)
    left = copy.deepcopy(swarm.services)
    with pytest.raises(Overtaken, match="in the meantime"):
        change.write()
    change.restore()
    assert swarm.services == left


def test_a_rebuild_does_not_bring_back_the_code_that_a_deploy_has_replaced(swarm, monkeypatch):
    def renew(image, **_):
        if image == "sha256:" + "b" * 64:  # it has the current runtime
            return None
        container_of(swarm.services["service-1"])["Image"] = "sha256:" + "b" * 64
        return SimpleNamespace(id="sha256:rebuilt", tag="rebuilt")

    monkeypatch.setattr(image_renewal, "renew", renew)
    monkeypatch.setattr(image_renewal, "buildx_for", lambda _: None)
    swarm.add(app(1))
    assert runtime_upgrade.upgrade_runtime(swarm.engine, "app", registry=None) is None
    assert container_of(service_of(swarm))["Image"] == "sha256:" + "b" * 64
