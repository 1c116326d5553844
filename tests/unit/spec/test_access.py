"""What two versions allow in common, and how a function records other versions."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.gateway.request.public_paths import is_below
from funker.spec import FunctionSpec
from funker.spec.access import (
    LABEL,
    Access,
    OtherVersions,
    effects_of,
    limited_http,
    options_of,
    with_access,
)
from funker.spec.policies.allowed_ips import allows
from funker.spec.policies.http_settings import HttpSettings

PATHS = ("/a", "/a/b", "/ab", "/c")
ORIGINS = ("*", "https://a.example", "https://b.example")
NETWORKS = ("10.0.0.0/8", "10.0.0.0/9", "10.128.0.0/9", "10.0.0.1/32", "192.0.2.0/24", "::/0")
#: An address in each part of these networks, and one outside of them.
CLIENTS = ("10.0.0.1", "10.0.0.2", "10.128.0.1", "192.0.2.1", "::1", "198.51.100.1")
PUBLIC, PRIVATE = Access(public=True), Access()
accesses = st.builds(
    Access,
    public=st.booleans(),
    paths=st.lists(st.sampled_from(PATHS), unique=True).map(tuple),
    origins=st.lists(st.sampled_from(ORIGINS), unique=True).map(tuple),
    login_proxy=st.sampled_from(["", "sso", "other"]),
    networks=st.lists(st.sampled_from(NETWORKS), unique=True).map(tuple),
)


def allowed(access):
    """Return what the gateway allows with these settings."""
    requests = ("/", "/x", *PATHS, *(f"{path}/x" for path in PATHS))
    return {
        *(path for path in requests if access.public or is_below(path, access.paths)),
        *(origin for origin in ORIGINS if {origin, "*"} & {*access.origins}),
        *([access.login_proxy] if access.login_proxy else []),
        *(client for client in CLIENTS if allows(access.networks, client)),
    }


@given(accesses, accesses)
def test_a_limited_access_allows_exactly_what_both_allow(first, second):
    assert allowed(first.limited_to(second)) == allowed(first) & allowed(second)


@given(accesses, accesses)
def test_an_access_is_beyond_another_exactly_if_it_allows_more(first, second):
    assert bool(first.beyond(second)) == bool(allowed(first) - allowed(second))


def test_lists_of_origins_with_nothing_in_common_still_replace_the_function_s_own_headers():
    first, second = (Access(origins=(origin,)) for origin in ORIGINS[1:])
    assert first.limited_to(second).origins


@given(st.lists(accesses, min_size=2, max_size=5))
def test_a_function_allows_no_more_than_any_version_with_live_replicas(versions):
    others = OtherVersions()
    for number, (old, new) in enumerate(itertools.pairwise(versions), start=1):
        live = [*map(str, range(number))]
        others = OtherVersions(replaced=others.replaced_by(old, new, live.copy))
    for number, old in enumerate(versions[:-1]):
        limit = others.replaced.get(str(number), versions[-1])
        assert allowed(versions[-1].limited_to(limit)) <= allowed(old)


def test_a_version_without_replicas_limits_no_later_one():
    others = OtherVersions(replaced={"first": PRIVATE})
    assert others.replaced_by(PUBLIC, PUBLIC, lambda: ["second"]) == {}


def test_a_write_that_widens_nothing_lists_no_replicas():
    assert OtherVersions().replaced_by(PUBLIC, PRIVATE, pytest.fail) == {}


def test_replicas_that_a_killed_deploy_has_closed_stay_closed_until_they_have_stopped():
    assert OtherVersions(PRIVATE).replaced_by(PUBLIC, PUBLIC, lambda: ["old"]) == {"old": PRIVATE}


@given(accesses, accesses, accesses)
def test_other_versions_are_recorded_beside_the_function_s_own_settings(own, upcoming, replaced):
    own_labels = with_access({"team": "blue"}, own)
    others = OtherVersions(upcoming, {"revision": replaced})
    labels = others.applied_to(own_labels)

    assert (Access.from_labels(labels), OtherVersions.from_labels(labels)) == (own, others)
    assert Access.of(limited_http(labels)) == own.limited_to(upcoming)
    assert OtherVersions().applied_to(labels) == own_labels


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '{"format":2,"upcoming":null,"replaced":{}}',
        '{"format":1,"upcoming":7,"replaced":{}}',
        '{"format":1,"upcoming":{"public_paths":7},"replaced":{}}',
        '{"format":1,"upcoming":null,"replaced":[]}',
    ],
)
def test_a_label_that_cannot_be_read_closes_the_function(text):
    assert allowed(Access.of(limited_http(with_access({LABEL: text}, PUBLIC)))) <= allowed(PRIVATE)


def test_each_setting_of_a_spec_is_part_of_its_access():
    origins = ("*",)
    http = {"public": True, "public_paths": ["/a"], "login_proxy": "sso"}
    spec = FunctionSpec(name="add", image="sha256:1", allow_origins=origins, **http)
    access = Access.of(spec)
    assert access == Access(public=True, paths=("/a",), origins=origins, login_proxy="sso")
    assert access.to_json() == http | {"origins": ["*"], "policies": ["login_proxy"]}
    settings = HttpSettings.from_json(http | {"host": "a.example"})
    assert PRIVATE.applied_to(settings).to_json() == {"host": "a.example"}
    assert PUBLIC.applied_to(settings).to_json() == {"public": True, "host": "a.example"}


def test_what_an_access_allows_beyond_another_is_named_by_its_options():
    access = Access(paths=("/a",), origins=ORIGINS[:2], login_proxy="sso")
    exposures = access.beyond(Access())
    assert options_of(exposures) == (
        "`--public-path /a`, `--allow-origin *`, `--allow-origin https://a.example`, "
        "`--login-proxy sso`"
    )
    assert "scripts of any site can read its responses; scripts of https://a." in effects_of(
        exposures
    )
    assert access.beyond(access) == []


@pytest.mark.parametrize(
    ("first", "second", "shared"),
    [
        (ORIGINS[:1], ORIGINS[1:], ORIGINS[1:]),
        (ORIGINS[1:], ORIGINS[2:], ORIGINS[2:]),
        (ORIGINS, (), ()),
        ((), ORIGINS, ()),
    ],
)
def test_a_limited_access_has_the_origins_that_both_allow(first, second, shared):
    assert Access(public=True, origins=first).limited_to(Access(origins=second)).origins == shared


@pytest.mark.parametrize("pending", ["true", "false"])
def test_a_restriction_of_release_0_4_0_is_the_function_s_own_setting(pending):
    labels = {
        "funker.http.public": "false",
        "io.funker.access": f'{{"format":1,"own":{{"public":true}},"pending":{pending}}}',
    }
    assert Access.of(limited_http(labels)) == Access.from_labels(labels) == PRIVATE


def test_messages_count_most_of_a_long_list_but_omit_no_option():
    networks = tuple(f"10.{number // 250}.{number % 250}.0/24" for number in range(600))
    paths = tuple(f"/{number}" for number in range(600))
    wide = Access(paths=paths, login_proxy="sso", networks=networks)
    exposures = wide.beyond(Access(networks=("192.0.2.7/32",)))

    for text in (options_of(exposures), effects_of(exposures)):
        assert "10.0.0.0/24" in text
        assert "595 more" in text
        assert len(text) < 600
    assert "--login-proxy sso" in options_of(exposures)
