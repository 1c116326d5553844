"""`funker up` on unusual hosts. Their `docker info` fields are written here, not recorded."""

import platform

import pytest

from funker.backends.swarm.services.components import component_of
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.temporary_service import container_like
from tests.unit.backends.controllers import INFO, controller_of

DEFAULT = "/var/run/docker.sock"
COLIMA = "/Users/ada/.colima/default/docker.sock"


@pytest.fixture
def controller():
    with controller_of("swarm") as controller:
        yield controller


def set_host(controller, socket=DEFAULT, **fields):
    controller.engine.host = f"unix://{socket}"
    controller.engine.require_manager = controller.engine.info = lambda: INFO | fields


@pytest.mark.parametrize("command", ["up", "up --dry-run"])
@pytest.mark.parametrize(
    ("option", "error"),
    [("rootless", "rootless mode, which has no overlay networks"), ("userns", "`userns-remap`")],
)
def test_docker_without_real_root_is_refused_before_any_change(controller, command, option, error):
    set_host(controller, SecurityOptions=["name=seccomp,profile=builtin", f"name={option}"])
    before = controller.snapshot()
    assert error in controller.run(command)["error"]
    assert "--backend local" in controller.errors
    assert controller.snapshot() == before


def test_under_selinux_only_the_users_of_docker_s_socket_are_unconfined(controller):
    for options in (["name=selinux"], []):  # the second manager has no SELinux
        set_host(controller, SecurityOptions=options)
        controller.run("up")
        assert ("SELinux" in controller.errors) is bool(options)
        contexts = {
            component_of(service): privileges["SELinuxContext"]
            for service in controller.services
            if (privileges := container_like(container_of(service)).get("Privileges"))
        }
        assert contexts == {"reconciler": {"Disable": True}}


@pytest.mark.parametrize(
    ("socket", "fields", "is_virtual"),
    [
        (COLIMA, {"Name": "colima"}, True),
        ("/Users/ada/.rd/docker.sock", {"KernelVersion": "6.6.14-0-virt"}, True),
        ("/home/ada/.docker/desktop/docker.sock", {"OperatingSystem": "Docker Desktop"}, True),
        ("/srv/docker.sock", {"KernelVersion": platform.release()}, False),
    ],
)
def test_the_reconciler_gets_the_socket_of_the_engine_s_host(
    controller, socket, fields, is_virtual
):
    set_host(controller, socket, **fields)
    assert controller.run("up")["reconciler mounts"] == (DEFAULT if is_virtual else socket)
    assert ("virtual machine" in controller.errors) is is_virtual


def test_a_socket_outside_of_the_virtual_machine_is_refused(controller):
    set_host(controller, COLIMA, Name="colima")
    before = controller.snapshot()
    assert "can't mount" in controller.run(f"FUNKER_DOCKER_SOCKET={COLIMA} up")["error"]
    assert controller.snapshot() == before
