"""The settings that say when a service wakes: as options, and as labels."""

import pytest

from funker.adoption.labels import read_labels
from funker.spec import FunctionConfig, SpecError
from funker.spec.labels import read_http, read_policies, read_settings

PATHS = "funker.http.no-wake-paths"
AGENTS = "funker.http.no-wake-agents"
HOURS = "funker.awake-hours"


def test_functions_and_adopted_services_read_the_same_labels():
    labels = {PATHS: "/robots.txt, /feed/*", AGENTS: "Googlebot, Yahoo! Slurp", HOURS: " Sat "}
    http = {
        "no_wake_paths": ["/robots.txt", "/feed"],
        "no_wake_agents": ["Googlebot", "Yahoo! Slurp"],
    }
    adopted = read_labels(labels)
    assert read_http(labels).to_json() == read_http(adopted.http_labels).to_json() == http
    assert read_settings(labels)["awake_hours"] == adopted.awake_hours == "Sat"
    assert adopted.errors == adopted.ignored == read_policies(labels).problems == ()


@pytest.mark.parametrize(
    ("label", "value", "problem"),
    [
        (PATHS, "/", "covers all paths"),
        (PATHS, "robots.txt", "isn't a path"),
        (PATHS, "/*.png", "isn't a path"),
        (PATHS, "/a/../b", "isn't a path"),
        (PATHS, ",".join(f"/{number}" for number in range(101)), "more than 100 entries"),
        (AGENTS, ".*bot", "is a pattern"),
        (AGENTS, "bingbot|Googlebot", "is a pattern"),
        (AGENTS, "Mozilla", "matches all browsers"),
        (AGENTS, "böt", "isn't printable ASCII"),
        (HOURS, "9-17", "isn't a range of times"),
    ],
)
def test_an_invalid_label_is_reported_and_has_no_effect(label, value, problem):
    labels = {label: value}
    adopted = read_labels(labels)
    for (message,) in (read_policies(labels).problems, map(str, adopted.errors)):
        assert message.startswith(f"label {label}: ")
        assert problem in message
    assert read_settings(labels) == read_settings({})
    assert (read_http(labels).to_json(), adopted.http_labels, adopted.awake_hours) == ({}, {}, "")


@pytest.mark.parametrize(
    ("field", "option"), [("no_wake_paths", "no-wake-path"), ("no_wake_agents", "no-wake-agent")]
)
def test_only_a_web_app_has_requests_that_do_not_wake_it(field, option):
    with pytest.raises(SpecError, match="only applies to web apps") as raised:
        FunctionConfig(source=".", **{field: ["/feed"]})
    assert raised.value.field == option
