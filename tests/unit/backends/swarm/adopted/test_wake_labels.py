"""The labels that say when an adopted service wakes reach the autoscaler and the gateway."""

import pytest

from funker.adoption.settings import read_adoptions
from funker.backends.swarm.adopted.reader import SwarmLayout, adopted_function, describe
from funker.gateway.http.parser import Head
from funker.gateway.request.adopted_request import AdoptedRequest
from funker.gateway.request.function_cache import FunctionCache
from funker.gateway.request.routes import Target
from funker.protocol.status import FunctionStatus

LAYOUT = SwarmLayout([], {"1": {"Name": "proxy", "Driver": "overlay"}})
SERVICE = {
    "Version": {"Index": 1},
    "CreatedAt": "2026-01-01T00:00:00Z",
    "UpdatedAt": "2026-01-01T00:00:00Z",
    "Spec": {
        "Name": "wiki",
        "Labels": {
            "funker.enable": "true",
            "funker.scale.min": "0",
            "funker.port": "80",
            "funker.http.host": "wiki.example.com",
            "funker.awake-hours": "Sat",
            "funker.http.no-wake-paths": "/robots.txt",
            "funker.http.no-wake-agents": "Googlebot",
        },
        "TaskTemplate": {"ContainerSpec": {"Image": "wiki"}, "Networks": [{"Target": "1"}]},
        "Mode": {"Replicated": {"Replicas": 0}},
    },
}


@pytest.fixture
def wiki():
    adoption = read_adoptions([describe(SERVICE, LAYOUT)], {"proxy"})["wiki"]
    return adopted_function(SERVICE, adoption, [], LAYOUT)


def test_the_labels_add_its_hours_and_no_access(wiki):
    assert (wiki.spec.awake_hours, wiki.warnings) == ("Sat", ())
    assert wiki.http.to_json().keys() == {"port", "no_wake_paths", "no_wake_agents"}


@pytest.mark.parametrize(
    ("path", "agent", "is_probe"),
    [("/robots.txt", b"curl", True), ("/", b"Googlebot/2.1", True), ("/", b"curl", False)],
)
def test_only_listed_requests_do_not_wake_it(wiki, path, agent, is_probe):
    cache = FunctionCache()
    cache.update(
        {"wiki": FunctionStatus(http=wiki.http.to_json(), sleeps=True, adopted={"kind": "web"})}
    )
    target = Target("wiki", path, is_adopted=True)
    head = Head("GET", path.encode(), b"", [(b"user-agent", agent)])
    assert AdoptedRequest(head, target, 0, cache.function_for(target)).is_probe == is_probe
