"""The router's access control, by key, token and caller name."""

from __future__ import annotations

import pytest

from funker.protocol.http_tokens import PROXY_PORT_CREDENTIAL, PUBLIC_PATH_CREDENTIAL
from funker.protocol.key_permissions import (
    ANONYMOUS_OWNER,
    ASYNC,
    CALLBACK,
    CONTROL,
    DASHBOARD_FUNCTION,
    DEFAULT_CALL_GRANTS,
    FILES,
    GATEWAY,
    JOBS,
    SIGN_IN,
    Key,
)
from funker.router.core.functions.access import UNDECIDED, Access, fingerprint

KEYS = [
    Key(GATEWAY, "gateway", call=("*",), for_others=True),
    Key("shop", "shop", call=("bill",), token="shop's"),
    Key("web", "web", call=DEFAULT_CALL_GRANTS),
]


CONTROL_KEY = Key(CONTROL, "jobs", call=("*", "funker.*"), serve=("funker.*",))


@pytest.fixture
def access() -> Access:
    access = Access([CONTROL_KEY, Key("", "shared", call=DEFAULT_CALL_GRANTS, serve=("*",))])
    access.update(KEYS, {"open"}, {"hook"})
    return access


@pytest.mark.parametrize(
    ("peer", "credential", "on_behalf_of", "functions"),
    [
        ("gateway", "", "", {"open", ASYNC, SIGN_IN}),
        ("gateway", "a guess", "", {"open", ASYNC, SIGN_IN}),
        ("gateway", "shop's", "", {"open", "bill", ASYNC, SIGN_IN, DASHBOARD_FUNCTION}),
        ("gateway", PUBLIC_PATH_CREDENTIAL, "", {"open", "hook", ASYNC, SIGN_IN}),
        ("gateway", PROXY_PORT_CREDENTIAL, "", set()),
        # A job has the rights of its submitter, and may send its callback.
        ("jobs", "", ANONYMOUS_OWNER, {"open", ASYNC, SIGN_IN, CALLBACK}),
        ("jobs", "", "shop", {"open", "bill", ASYNC, SIGN_IN, DASHBOARD_FUNCTION, CALLBACK}),
        ("jobs", "", "gone", {"open", ASYNC, SIGN_IN}),
        # Other callers can't choose a name.
        ("shop", "", ANONYMOUS_OWNER, {"bill", DASHBOARD_FUNCTION}),
        ("web", "", "shop", {"open", "hook", "bill", "add", JOBS, DASHBOARD_FUNCTION}),
        ("shared", "", "shop", {"open", "hook", "bill", "add", JOBS, DASHBOARD_FUNCTION}),
        ("nobody", "", "shop", set()),
    ],
)
def test_a_key_may_call_only_its_grants(
    access: Access, peer: str, credential: str, on_behalf_of: str, functions: set[str]
) -> None:
    all_functions = (
        "open",
        "hook",
        "bill",
        "add",
        JOBS,
        ASYNC,
        CALLBACK,
        DASHBOARD_FUNCTION,
        SIGN_IN,
        "funker.fleet",
    )
    allowed = {
        function
        for function in all_functions
        if access.check_call(fingerprint(peer), credential, function, on_behalf_of) is None
    }
    assert allowed == functions
    may_use_files = access.check_call(fingerprint(peer), credential, FILES, on_behalf_of) is None
    assert may_use_files == (DASHBOARD_FUNCTION in functions)  # that is, with any key


@pytest.mark.parametrize(
    ("peer", "credential", "on_behalf_of"),
    [("jobs", "", "shop"), ("gateway", "", ""), ("gateway", "new", ""), ("new", "", "")],
)
def test_no_key_is_refused_before_the_first_catalogue(
    peer: str, credential: str, on_behalf_of: str
) -> None:
    access = Access([CONTROL_KEY])
    request = (fingerprint(peer), credential, "add", on_behalf_of)
    assert access.check_call(*request) is UNDECIDED
    access.update(KEYS, (), is_cached=True)
    assert access.check_call(*request) is UNDECIDED, (
        "the key may be newer than the cached catalogue"
    )
    access.has_all_tokens = True
    access.update(KEYS[:1], ())
    refusal = access.check_call(*request)
    assert refusal is not None
    assert (refusal.code, refusal.retry_safe) == ("unauthorized", True)


def test_a_call_with_a_replica_s_token_waits_after_a_restart_until_the_replica_reports_it() -> None:
    access = Access([CONTROL_KEY])
    access.update(KEYS, (), is_cached=True)
    access.update(KEYS, ())
    request = (fingerprint("gateway"), "web's", "add")
    assert access.check_call(*request) is UNDECIDED
    access.add_token(fingerprint("web"), "web's")
    assert access.check_call(*request) is None


def test_a_new_key_may_connect_after_the_next_catalogue() -> None:
    access = Access([CONTROL_KEY])
    access.update(KEYS[:1], (), is_cached=True)
    assert [access.may_connect(key) for key in ("gateway", "web")] == [True, None]
    access.update(KEYS, ())
    assert [access.may_connect(key) for key in ("web", "nobody")] == [True, False]


def test_a_replicas_token_is_valid_as_long_as_its_key(
    access: Access,
) -> None:
    def may_call(credential: str) -> bool:
        return access.check_call(fingerprint("gateway"), credential, "add") is None

    access.add_token(fingerprint("nobody"), "nobody's")
    access.add_token(fingerprint("web"), "web's")
    access.add_token(fingerprint("web"), "")
    assert (may_call("nobody's"), may_call("web's"), may_call("")) == (False, True, False)
    # Announcing another key's token gains and loses nothing.
    access.add_token(fingerprint("web"), "shop's")
    assert access.caller(fingerprint("gateway"), "shop's") == "shop"
    access.add_token(fingerprint("web"), "web's")
    access.update(KEYS, {"open"})
    assert may_call("web's")
    access.update(KEYS[:2], {"open"})
    assert not may_call("web's")


@pytest.mark.parametrize(
    ("grants", "common"),
    [
        ([("bill", "mail"), ("bill",)], {"bill"}),
        ([("bill",), ("bill", "mail")], {"bill"}),
        ([("bill", "mail"), ("bill", "mail"), ("mail",)], {"mail"}),
        ([("bill",), ("mail",)], set()),
    ],
)
def test_a_job_gets_only_the_grants_that_all_keys_of_its_name_have(
    access: Access, grants: list[tuple[str, ...]], common: set[str]
) -> None:
    access.update([Key("shop", str(n), call=call) for n, call in enumerate(grants)], ())
    jobs = fingerprint("jobs")
    allowed = {
        name for name in ("bill", "mail") if access.check_call(jobs, "", name, "shop") is None
    }
    assert allowed == set(access.grants(jobs, "shop")) == common


@pytest.mark.parametrize(
    ("peer", "name", "grants"),
    [("jobs", "shop", ("bill",)), ("jobs", "gone", ()), ("web", "shop", ()), ("nobody", "web", ())],
)
def test_only_the_job_service_learns_the_grants_of_a_key(
    access: Access, peer: str, name: str, grants: tuple[str, ...]
) -> None:
    assert access.grants(fingerprint(peer), name) == grants


@pytest.mark.parametrize(
    ("peer", "credential", "visible"),
    [
        ("gateway", "", {"bill", "add"}),
        ("gateway", "shop's", {"bill"}),
        ("gateway", "a guess", set()),
        ("shop", "", {"bill"}),
        ("web", "shop's", {"bill", "add"}),  # only a gateway presents tokens
        ("nobody", "shop's", set()),
    ],
)
def test_a_caller_sees_only_what_it_may_call(
    access: Access, peer: str, credential: str, visible: set[str]
) -> None:
    all_functions = ("bill", "add", "funker.fleet")
    assert {
        name for name in all_functions if access.may_see(fingerprint(peer), credential, name)
    } == visible


@pytest.mark.parametrize(
    ("peer", "served"), [("jobs", {JOBS}), ("shared", {"add"}), ("web", set()), ("nobody", set())]
)
def test_a_key_serves_only_its_functions(access: Access, peer: str, served: set[str]) -> None:
    assert {name for name in ("add", JOBS) if access.may_serve(fingerprint(peer), name)} == served


@pytest.mark.parametrize(
    ("peer", "credential", "on_behalf_of", "name"),
    [
        ("gateway", "shop's", "", "shop"),
        ("gateway", "a guess", "", ""),
        ("gateway", "", "shop", ""),
        ("gateway", PUBLIC_PATH_CREDENTIAL, "", ""),
        ("jobs", "", CONTROL, CONTROL),
        ("jobs", "", "shop", "shop"),
        ("jobs", "", "", CONTROL),
        ("web", "shop's", "shop", "web"),
    ],
)
def test_only_a_gateway_and_the_job_service_call_under_another_name(
    access: Access, peer: str, credential: str, on_behalf_of: str, name: str
) -> None:
    assert access.caller(fingerprint(peer), credential, on_behalf_of) == name


def test_peers_with_the_same_key_have_the_same_owner(access: Access) -> None:
    shop, web = fingerprint("shop"), fingerprint("web")
    assert access.is_same_owner(shop + b"1", shop + b"2")
    assert not access.is_same_owner(shop + b"1", web + b"1")


def test_a_router_without_keys_allows_everything() -> None:
    access, peer = Access(), fingerprint("nobody")
    assert access.check_call(peer, "", "funker.fleet") is None
    assert access.may_see(peer, "", "add")
    assert access.may_know_of(peer, "", "", "add")
    assert access.acts_as_gateway(peer)
    assert access.may_serve(peer, "add")
    assert access.is_same_owner(peer, fingerprint("shop"))
    assert access.grants(peer, "") == ("*", "funker.*")


@pytest.mark.parametrize(
    ("credential", "function", "message", "advises_public"),
    [
        ("", "add", "add isn't public: calls need a token", True),
        ("", JOBS, f"{JOBS} isn't public: calls need a token", False),
        ("a guess", "add", "this key is unknown or no longer valid", False),
        ("shop's", "add", "the key shop may not call add", False),
    ],
)
def test_a_refusal_names_its_reason_and_is_counted(
    access: Access, credential: str, function: str, message: str, advises_public: bool
) -> None:
    for _ in range(2):
        refusal = access.check_call(fingerprint("gateway"), credential, function)
    assert (refusal.message, refusal.function, access.refused) == (message, function, 2)
    assert "funker keys" in refusal.hint
    assert ("--public" in refusal.hint) is advises_public


def test_a_new_router_waits_only_for_keys_and_tokens_that_it_does_not_know() -> None:
    access, gateway = Access([CONTROL_KEY, Key("", "shared")]), fingerprint("gateway")
    assert access.check_call(fingerprint("shared"), "", "add").code == "unauthorized"
    access.update(KEYS, (), is_cached=True)
    access.update(KEYS, ())
    assert access.check_call(gateway, "shop's", "add").code == "unauthorized"
    assert access.check_call(fingerprint("nobody"), "", "add").code == "unauthorized"
    tokens = ("", "shop's", "web's")
    assert [token for token in tokens if access.may_become_known(gateway, token)] == ["web's"]
    access.has_all_tokens = True
    assert not access.may_become_known(gateway, "web's")


@pytest.mark.parametrize(
    ("credential", "known"),
    [("shop's", {"open", "hook", "bill"}), ("a guess", {"open", "hook"}), ("", {"open", "hook"})],
)
def test_a_hint_names_only_functions_that_the_caller_can_reach(
    access: Access, credential: str, known: set[str]
) -> None:
    gateway, names = fingerprint("gateway"), ("open", "hook", "bill", "add")
    assert {name for name in names if access.may_know_of(gateway, credential, "", name)} == known


def test_a_replica_s_new_token_replaces_only_its_own_previous_one(access: Access) -> None:
    def owners(*tokens: str) -> list[str]:
        return [access.caller(fingerprint("gateway"), token) for token in tokens]

    for token in ("shop's", "first", "second"):
        access.add_token(fingerprint("web"), token)
    assert owners("shop's", "first", "second") == ["shop", "", "web"]
    for token in ("shop's", "another"):
        access.add_token(fingerprint("shop"), token)
    assert owners("shop's", "another") == ["shop", "shop"], "a stored token stays valid"


@pytest.mark.parametrize(
    ("peer", "credential", "is_told"),
    [
        ("web", "", True),
        ("web", PROXY_PORT_CREDENTIAL, False),
        ("shop", "", False),
        ("nobody", "", False),
    ],
)
def test_an_adopted_service_is_called_only_from_a_gateway_s_proxy_port(
    access: Access, peer: str, credential: str, is_told: bool
) -> None:
    access.adopted = {"wiki"}
    assert access.check_call(fingerprint("gateway"), PROXY_PORT_CREDENTIAL, "wiki") is None
    error = access.check_call(fingerprint(peer), credential, "wiki")
    assert (error.code, error.function, error.retry_safe) == ("function_not_found", "wiki", True)
    assert ("adopted service" in error.message, "proxy" in error.hint) == (is_told, is_told)


@pytest.mark.parametrize(
    ("token", "credential", "has_token", "is_operator"),
    [
        ("t", "t", True, True),
        ("t", "", False, False),
        ("t", "x", False, False),
        ("", "", False, True),
    ],
)
def test_the_shared_key_is_an_operator_s_only_with_the_token_or_if_there_is_none(
    token: str, credential: str, has_token: bool, is_operator: bool
) -> None:
    control = Key(CONTROL, "c" * 40, call=("*", "funker.*"), serve=("funker.*",))
    shared = Key("", "s" * 40, call=("*", JOBS), serve=("*",))
    user = Key("ada", "a" * 40, call=("*",))
    access = Access([control, shared], token)
    access.update([user], ())

    assert access.has_operator_token(fingerprint(shared.public), credential) is has_token
    assert access.may_debug(fingerprint(shared.public), credential) is is_operator
    assert access.check_call(fingerprint(shared.public), credential, "funker.fleet") is not None
    assert access.grants(fingerprint(control.public), "") == (shared if token else control).call
    assert not access.has_operator_token(fingerprint(user.public), token)
    assert not access.may_debug(fingerprint(user.public), token)
