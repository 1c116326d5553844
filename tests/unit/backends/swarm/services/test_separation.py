"""Which network a function is on, wherever that is decided."""

import contextlib

import pytest
from ruamel.yaml import YAML

from funker.backends.stack_file import stack_file
from funker.backends.swarm.services.network import MTU_OPTION, ensure_separate_network
from funker.backends.swarm.services.references import with_key
from funker.backends.swarm.services.separation import exposing_networks, required_network, separate
from funker.backends.swarm.services.service_reader import spec_of
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import CLIENT_SECRET, service_spec
from funker.protocol.defaults import LOOPBACK_ONLY_VARIABLE
from funker.spec import FunctionConfig, FunctionSpec, Network
from funker.spec.environments import (
    DEV_LABEL,
    LABEL,
    PROJECT_LABEL,
    TEMPORARY_LABEL,
    EnvironmentLabel,
)
from funker.spec.replica_env import environment
from tests.unit.backends.swarm.fake_swarm import FakeSwarm
from tests.unit.backends.swarm.test_mtu import overlay

APP = {"port": 80, "isolation": "none"}
STAGING = EnvironmentLabel("shop", "staging", "-staging", ("web",)).label()
PREVIEW = EnvironmentLabel("shop", "preview/7", "-7", ("web",), branch="7").label()


def spec(**fields):
    return FunctionSpec(name="web", image="sha256:1", **fields)


def service(**fields):
    context = SwarmContext(networks={"funker": "funker", "db": "db"}, secrets={CLIENT_SECRET: "1"})
    return service_spec(with_key(spec(**fields), [CLIENT_SECRET]), context)


@pytest.fixture
def swarm():
    with contextlib.closing(FakeSwarm()) as swarm:
        swarm.networks += [overlay("funker", 1400, encrypted=""), overlay("db")]
        yield swarm


@pytest.mark.parametrize(
    ("fields", "network"),
    [
        ({}, "funker"),
        ({"allow_ips": "192.0.2.7"}, "funker"),
        ({"worker": True, "isolation": "none"}, "funker"),
        ({"labels": PREVIEW}, "funker"),
        (APP | {"public": True}, "funker"),
        (APP | {"public": True, "rate_limit": "1/s"}, "funker"),
        (APP, "funker-private"),
        (APP | {"public_paths": "/hook"}, "funker-private"),
        (APP | {"public": True, "allow_ips": "192.0.2.7"}, "funker-private"),
        (APP | {"public": True, "login_proxy": "sso"}, "funker-private"),
        (APP | {"isolation": "container"}, "funker-private"),
        ({"env": {"FUNKER_SERVER_PORT": "80"}}, "funker-private"),
        (APP | {"labels": {PROJECT_LABEL: "shop/live"}}, "funker-private"),
        (APP | {"labels": STAGING}, "funker-staging"),
        (APP | {"labels": {LABEL: "{"}}, "funker-staging"),
        (APP | {"labels": STAGING, "public": True}, "funker"),
        (APP | {"labels": PREVIEW}, "funker-previews"),
    ],
)
def test_both_backends_and_stack_files_protect_the_same_apps(fields, network):
    assert required_network(service(**fields)) == network
    file = YAML().load(stack_file([FunctionConfig(name="web", image="web", **fields)]))
    assert file["services"]["web"]["networks"] == [*file["networks"]] == [network]
    assert (LOOPBACK_ONLY_VARIABLE in environment(spec(**fields))) == (network != "funker")


def test_an_app_without_a_key_stays_where_its_callers_are():
    assert required_network(service(**APP, env={"FUNKER_ROUTER": "direct"})) == "funker"


def test_an_invalid_allow_list_separates_an_app():
    public = service(**APP, public=True)
    public["Labels"]["funker.http.allow-ips"] = "office"
    assert required_network(public) == "funker-private"


@pytest.mark.parametrize("label", [DEV_LABEL, TEMPORARY_LABEL])
def test_a_temporary_app_is_not_on_the_network_of_production(label):
    assert required_network(service(**APP, labels={label: "1"})) == "funker-staging"


def test_a_server_under_dev_may_listen_anywhere():
    assert LOOPBACK_ONLY_VARIABLE not in environment(spec(**APP, labels={TEMPORARY_LABEL: "1"}))


def test_a_moved_app_keeps_its_settings_aliases_and_other_networks(swarm):
    networks = (Network(name="funker", aliases=("www",)), Network(name="db"))
    moved = service(**APP, networks=networks)
    separate(swarm.engine, moved)
    before = service(**APP, networks=networks)
    names = {network["Id"]: network["Name"] for network in swarm.networks}
    assert exposing_networks(before, names) == ["funker"]
    assert exposing_networks(moved, names) == []
    assert spec_of({"Spec": moved}, names) == spec_of({"Spec": before}, names)


@pytest.mark.parametrize(
    ("taken", "expected"), [("10.9.0.0/16", "10.212.16.0/20"), ("10.212.0.0/15", "10.214.0.0/16")]
)
def test_a_new_network_is_encrypted_like_funker_and_gets_a_free_subnet(swarm, taken, expected):
    swarm.networks[-1]["IPAM"] = {"Config": [{"Subnet": taken}]}
    ensure_separate_network(swarm.engine, "funker-private")
    created = swarm.networks[-1]
    assert created["Options"] == {"encrypted": "", MTU_OPTION: "1400"}
    assert created["IPAM"]["Config"] == [{"Subnet": expected}]
