"""The values and labels of `--allow-ip`."""

from __future__ import annotations

import copy

import pytest

from funker.adoption.settings import read_adoptions
from funker.backends import traefik_labels
from funker.backends.swarm.adopted.reader import adopted_function, describe
from funker.spec import SpecError
from funker.spec.labels import read_http, read_policies
from funker.spec.policies.allowed_ips import NOBODY, parse_allowed_ips
from tests.unit.backends.swarm.adopted.test_wake_labels import LAYOUT, SERVICE
from tests.unit.backends.test_traefik_labels import DIRECT, PUBLIC

LABEL = "funker.http.allow-ips"
INVALID = ["", " , ", "office", "10.0.0.1/8", "10.0.0.0/33", "fe80::1%eth0", "192.0.2.1,x"]


def adopted(labels, networks=("proxy",), **spec):
    service = copy.deepcopy(SERVICE)
    service["Spec"] |= spec
    merged = service["Spec"]["Labels"] | labels
    service["Spec"]["Labels"] = {name: text for name, text in merged.items() if text is not None}
    adoption = read_adoptions([describe(service, LAYOUT)], networks)["wiki"]
    return adopted_function(service, adoption, [], LAYOUT)


def test_addresses_and_networks_are_normalized():
    given = ["192.0.2.7, 2001:DB8::/32", "::ffff:10.0.0.0/104", "192.0.2.7/32"]
    assert parse_allowed_ips(given) == ("192.0.2.7/32", "2001:db8::/32", "10.0.0.0/8")


@pytest.mark.parametrize("value", [*INVALID, ["192.0.2.7", ""], None, 7])
def test_an_invalid_value_is_refused(value):
    with pytest.raises(SpecError, match="allow-ip"):
        parse_allowed_ips(value)


@pytest.mark.parametrize("text", INVALID)
def test_an_invalid_label_allows_nobody(text):
    assert read_http({LABEL: text}).allow_ips == adopted({LABEL: text}).http.allow_ips == NOBODY
    assert read_policies({LABEL: text}).problems[0].startswith(f"label {LABEL}: ")
    assert f"label {LABEL}: " in adopted({LABEL: text}).warnings[0]


def test_an_adopted_service_has_the_label_of_a_function():
    wiki = adopted({LABEL: "192.0.2.0/24"})
    assert (wiki.http.allow_ips, wiki.warnings) == (("192.0.2.0/24",), ())


@pytest.mark.parametrize(
    ("labels", "options", "warning"),
    [
        ({}, {"networks": ()}, "don't pass the gateway"),
        ({}, {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 81}]}}, "port 80"),
        (DIRECT | {"funker.http.host": None}, {}, "when Traefik restarts"),
    ],
)
def test_each_way_around_the_gateway_gets_a_warning(labels, options, warning):
    warnings = adopted(labels | {LABEL: "192.0.2.7"}, **options).warnings
    assert any(warning in text and LABEL in text for text in warnings), warnings


def test_a_function_with_a_traefik_router_of_its_own_gets_a_warning():
    (conflict,) = traefik_labels.conflicts(DIRECT | PUBLIC | {LABEL: "192.0.2.7"})
    assert "bypass `--allow-ip`" in conflict
