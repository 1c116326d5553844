"""What the gateway and the owners of services learn about the swarm's Traefiks."""

import pytest

from funker.adoption.service import ServiceDescription
from funker.adoption.traefik.instances import find_traefiks
from funker.backends.swarm.adopted.reader import SwarmLayout
from funker.backends.swarm.adopted.traefiks import (
    missing_setup,
    reported_traefik,
    setups_by_traefik,
)

LAYOUT = SwarmLayout([], {})
SWARM = "--providers.swarm"
POLLS = "--providers.http.endpoint=http://funker_gateway:8082/traefik"
API = ("--api=true", "--entrypoints.traefik.address=:9000")


def traefik(*arguments, **fields):
    fields = {"name": "edge", "image": "traefik:v3.7", "networks": ("proxy",)} | fields
    return find_traefiks([ServiceDescription(arguments=arguments, **fields)])[0]


def task(state, **addresses):
    attachments = [
        {"Network": {"Spec": {"Name": network}}, "Addresses": [f"{address}/24"]}
        for network, address in addresses.items()
    ]
    return {"Status": {"State": state}, "NetworksAttachments": attachments}


def test_only_the_addresses_of_tasks_that_have_not_ended_are_traefik_s():
    tasks = [
        task("running", proxy="10.0.1.2", ingress="10.0.0.2"),
        task("preparing", proxy="10.0.1.3"),
        task("failed", proxy="10.0.1.4"),
    ]
    reported = reported_traefik(traefik(), tasks, LAYOUT, is_trusted=True)
    assert reported.addresses == ["10.0.1.2", "10.0.1.3"]


@pytest.mark.parametrize(
    ("service", "api_port", "has_only_labels"),
    [
        (traefik(), 8080, False),
        (traefik(SWARM, POLLS), 0, True),
        (traefik(SWARM, POLLS, "--api=true"), 0, True),
        (traefik(SWARM, POLLS, *API), 9000, True),
        (traefik(SWARM, POLLS, "--api.insecure"), 8080, True),
        (traefik(SWARM, POLLS, "--providers.file.directory=/routes"), 0, False),
        (traefik(SWARM, POLLS, "--providers.docker"), 0, False),
        (traefik(SWARM, POLLS, files=("/etc/traefik/traefik.yml",)), 8080, False),
        (traefik(SWARM), 0, False),
    ],
)
def test_its_options_show_where_its_api_and_its_routes_are(service, api_port, has_only_labels):
    reported = reported_traefik(service, [], LAYOUT, is_trusted=False)
    assert (reported.api_port, reported.has_only_labels) == (api_port, has_only_labels)


@pytest.mark.parametrize(
    ("traefiks", "is_missing"),
    [
        ([traefik(SWARM)], True),
        ([traefik(SWARM), traefik(SWARM, POLLS)], False),
        ([traefik()], False),
        ([traefik(SWARM, networks=("other",))], False),
    ],
)
def test_the_setup_is_missing_only_if_the_options_of_each_traefik_show_that(traefiks, is_missing):
    assert (POLLS in missing_setup(traefiks, ["proxy"])) == is_missing


def constrained(expression):
    return traefik(f"{SWARM}.constraints={expression}")


@pytest.mark.parametrize(
    ("service", "may_route"),
    [
        (traefik(SWARM), True),
        (traefik(), True),
        (traefik("--providers.docker.swarmmode=true"), True),
        (traefik("--providers.docker"), False),
        (traefik(SWARM, networks=("other",)), False),
        (traefik(f"{SWARM}.exposedbydefault=false"), False),
        (constrained("Label(`zone`,`lan`)"), False),
        (constrained("!Label(`zone`,`public`)"), False),
        (constrained("Label(`zone`,`lan`) || Label(`zone`,`vpn`)"), False),
        (constrained("Label(`zone`,`lan`) || Label(`zone`,`public`)"), True),
        (constrained("!(Label(`zone`,`lan`) && Label(`a`,`b`))"), True),
        (constrained("LabelRegex(`zone`,`lan`)"), True),
    ],
)
def test_a_traefik_may_route_to_a_service_unless_its_options_rule_that_out(service, may_route):
    assert bool(setups_by_traefik([service], ["proxy"], {"zone": "public"})) == may_route
