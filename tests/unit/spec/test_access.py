"""What two versions allow in common, and how a restriction is stored."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.gateway.request.public_paths import is_below
from funker.project.last_applied import dropped_options
from funker.spec import FunctionSpec
from funker.spec.access import LABEL, Access, AccessState, effects_of, options_of, with_own_access
from funker.spec.labels import write_all_policies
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


@given(accesses, accesses, accesses)
def test_no_state_of_a_deploy_allows_more_than_the_versions_that_may_run(old, new, third):
    prepared = AccessState(old, old).prepared_for(new)
    written = prepared.with_version(new)
    for state in (prepared, written, written.with_version(old)):
        assert allowed(state.current) == allowed(old) & allowed(new)
    overtaken = written.prepared_for(third).with_version(third)
    assert allowed(overtaken.current) == allowed(old) & allowed(new) & allowed(third)
    assert written.lifted().current == new


@given(accesses, accesses)
def test_a_restriction_is_stored_in_the_ordinary_settings(own, limit):
    spec = own.applied_to(FunctionSpec(name="add", image="sha256:1", labels={"team": "blue"}))
    state = AccessState(own, own).prepared_for(limit)

    stored = state.to_stored(spec)
    labels = state.to_labels(spec.labels | write_all_policies(spec))

    assert Access.of(stored) == state.current
    assert labels == stored.labels | write_all_policies(stored)
    assert AccessState.from_stored(stored) == AccessState.from_labels(labels) == state
    assert with_own_access(stored) == spec


@pytest.mark.parametrize(
    "text", ["", "[]", '{"format":2,"own":{"public":true},"pending":false}', '{"own":7}']
)
def test_a_label_that_cannot_be_read_widens_nothing(text):
    assert AccessState.from_labels({LABEL: text}) == AccessState(PRIVATE, PRIVATE)


def test_a_restriction_stays_pending_until_another_version_is_written():
    prepared = AccessState(PUBLIC, PUBLIC).prepared_for(PRIVATE)
    assert prepared.with_version(PUBLIC).is_pending
    assert prepared.with_version(PRIVATE) == AccessState(PRIVATE, PRIVATE)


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


def test_a_restriction_that_an_earlier_process_has_stored_is_read():
    labels = {"io.funker.access": '{"format":1,"own":{"public":true},"pending":true}'}
    state = AccessState(PUBLIC, PRIVATE, is_pending=True)
    assert AccessState.from_labels(labels) == state
    defaults = {"funker.http.public": "false"}
    assert state.to_labels({}) == labels | defaults


def test_a_label_is_ignored_once_the_settings_have_been_widened_by_hand():
    spec = FunctionSpec(name="add", image="sha256:1")
    stored = AccessState(Access(paths=("/a",)), PRIVATE).to_stored(spec).changed(public=True)
    assert AccessState.from_stored(stored) == AccessState(PUBLIC, PUBLIC)


def test_messages_count_most_of_a_long_list_but_omit_no_option():
    networks = tuple(f"10.{number // 250}.{number % 250}.0/24" for number in range(600))
    paths = tuple(f"/{number}" for number in range(600))
    wide = Access(paths=paths, login_proxy="sso", networks=networks)
    exposures = wide.beyond(Access(networks=("192.0.2.7/32",)))
    dropped = ", ".join(dropped_options({"allow_ips": [*networks], "public": True}, {}))

    for text in (options_of(exposures), effects_of(exposures), dropped):
        assert "10.0.0.0/24" in text
        assert "595 more" in text
        assert len(text) < 600
    assert "--login-proxy sso" in options_of(exposures)
    assert "--public" in dropped
