"""When a deploy narrows a function's access, and what it waits for."""

from __future__ import annotations

import contextlib
from dataclasses import replace

import pytest

from funker.backends import narrowing, propagation
from funker.backends.errors import (
    AccessNotEnforced,
    ChangedOutside,
    DeployFailed,
    EngineUnavailable,
)
from funker.backends.models import Deployment
from funker.backends.narrowing import CONFIRMATION_TIMEOUT_S
from funker.progress_log import progress_handler
from funker.protocol.defaults import MIN_REFRESH_INTERVAL_S
from funker.spec import FunctionSpec
from funker.spec.access import Access, OtherVersions

PRIVATE, PUBLIC, HOOK = Access(), Access(public=True), Access(paths=("/hook",))
DEPLOYED = Deployment(
    name="add", outcome="updated", image="", replicas=1, network="", restarted=True
)
UNCONFIRMED = "the router hasn't confirmed this version of add"
STILL_PUBLIC = "add is still open: it is public, so anyone can call it without a token."


class Backend:
    """The function `add`, a router, and the clock of the deploy."""

    def __init__(self):
        self.now = 0.0
        self.own = self.upcoming = None
        #: The access that the router applies until it catches up.
        self.stale_access, self.router_catches_up_at = None, float("inf")
        self.router_starts_at = 0.0
        self.report_age_s = 0.0
        self.is_controller_started = True

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += max(seconds, 0.5)

    def access(self, name):
        own = {"add": self.own}[name]
        return own and OtherVersions(self.upcoming).limit(own)

    def set_upcoming_access(self, name, upcoming):
        former, self.upcoming = {"add": self.upcoming}[name], upcoming
        return former

    def has_controller(self):
        return self.is_controller_started

    def controller(self):
        if self.now < self.router_starts_at:
            raise EngineUnavailable("no router")
        return contextlib.nullcontext(self)

    @property
    def enforced(self):
        is_stale = self.stale_access is not None and self.now < self.router_catches_up_at
        return self.stale_access if is_stale else self.access("add")

    def query(self, _):
        function = {"http": self.enforced.to_json(), "version": 1}
        return {"functions": {"add": function}, "snapshot_age_s": self.report_age_s}

    def start_with(self, access):
        self.own = access

    def write(self, access):
        self.own, self.upcoming = access, None
        return DEPLOYED


@pytest.fixture
def backend(monkeypatch):
    backend = Backend()
    monkeypatch.setattr(narrowing, "time", backend)
    monkeypatch.setattr(propagation, "time", backend)
    return backend


def version(access):
    return access.applied_to(FunctionSpec(name="add", image="sha256:1"))


def deploy(backend, access, run=None):
    return narrowing.deploy(backend, version(access), run or (lambda: backend.write(access)))


def raising(error):
    def fail(*_):
        raise error

    return fail


# Widening


@pytest.mark.parametrize(("access", "waits"), [(PUBLIC, True), (HOOK, False), (PRIVATE, False)])
def test_a_deploy_that_widens_access_waits_until_the_gateways_have_it(backend, access, waits):
    backend.start_with(HOOK)
    assert deploy(backend, access).is_confirmed
    assert (backend.now >= MIN_REFRESH_INTERVAL_S) == waits


def test_a_deploy_leaves_widening_to_the_reconciler_if_old_replicas_stay(backend):
    backend.start_with(PRIVATE)
    backend.stale_access = PRIVATE
    assert deploy(backend, PUBLIC).warnings == (
        "add gets `--public` once its old replicas have stopped",
    )


def test_a_deploy_that_widens_access_returns_once_the_router_applies_it(backend):
    backend.start_with(PRIVATE)
    backend.stale_access, backend.router_catches_up_at = PRIVATE, 2
    assert deploy(backend, PUBLIC) == DEPLOYED
    assert backend.enforced == PUBLIC


@pytest.mark.parametrize(
    "fields", [{}, {"restarted": False}, {"replicas": 0}, {"outcome": "unchanged"}], ids=str
)
def test_each_update_waits_for_the_router(backend, fields):
    backend.start_with(PUBLIC)
    backend.stale_access, backend.router_catches_up_at = PRIVATE, 2
    deploy(backend, PUBLIC, lambda: replace(DEPLOYED, **fields))
    assert backend.now == 2


# Narrowing


@pytest.mark.parametrize("stored", [PUBLIC, PRIVATE], ids=["public", "just made private"])
def test_a_narrower_version_is_written_only_once_the_router_enforces_its_access(backend, stored):
    def run():
        assert backend.enforced == PRIVATE
        return backend.write(PRIVATE)

    backend.start_with(stored)
    backend.stale_access, backend.router_catches_up_at = PUBLIC, 3
    assert deploy(backend, PRIVATE, run) == DEPLOYED
    assert (backend.own, backend.upcoming) == (PRIVATE, None)


@pytest.mark.parametrize(
    "fault", [{"stale_access": PUBLIC}, {"router_starts_at": float("inf")}], ids=str
)
def test_a_narrower_version_is_not_deployed_without_the_router_s_confirmation(backend, fault):
    backend.start_with(PUBLIC)
    vars(backend).update(fault)
    with pytest.raises(AccessNotEnforced, match=STILL_PUBLIC) as raised:
        deploy(backend, PRIVATE)
    assert STILL_PUBLIC not in raised.value.hint
    assert (backend.access("add"), backend.now) == (PUBLIC, CONFIRMATION_TIMEOUT_S)


@pytest.mark.parametrize(("old", "has_controller"), [(PUBLIC, False), (PRIVATE, True)])
def test_no_confirmation_is_needed_if_nothing_is_served_or_nothing_narrows(
    backend, old, has_controller
):
    backend.start_with(old)
    backend.is_controller_started, backend.router_starts_at = has_controller, float("inf")
    warnings = (f"{UNCONFIRMED}: no router",) if has_controller else ()
    expected = replace(DEPLOYED, warnings=warnings, is_confirmed=not has_controller)
    assert (deploy(backend, PRIVATE), backend.now) == (expected, 0)


@pytest.mark.parametrize(
    ("name", "fault", "problem"),
    [
        ("gone", {}, ""),
        ("add", {}, "the router hasn't received the change in time"),
        ("add", {"report_age_s": 60}, "the reconciler isn't responding. `funker up` restarts it"),
        ("gone", {"router_starts_at": 60}, "no router"),
        ("gone", {"router_starts_at": 60, "is_controller_started": False}, ""),
    ],
)
def test_a_removal_warns_unless_the_router_confirms_it_or_there_is_none(
    backend, name, fault, problem
):
    backend.start_with(PUBLIC)
    vars(backend).update(fault)
    warnings = []
    with progress_handler(lambda _: None, warn=warnings.append):
        propagation.wait_for_removal(backend, [name])
    assert [warning.partition(": ")[2] for warning in warnings] == ([problem] if problem else [])


@pytest.mark.parametrize(
    ("new", "has_controller", "report_age_s", "is_refused"),
    [
        (PRIVATE, True, 600, True),
        (PRIVATE, True, 0, False),
        (PRIVATE, False, 600, False),
        (PUBLIC, True, 600, False),
    ],
)
def test_a_narrower_canary_needs_a_working_reconciler(
    backend, new, has_controller, report_age_s, is_refused
):
    backend.start_with(PUBLIC)
    backend.is_controller_started, backend.report_age_s = has_controller, report_age_s
    refusal = pytest.raises(AccessNotEnforced, match=f"{STILL_PUBLIC}.* reconciler")
    with refusal if is_refused else contextlib.nullcontext():
        narrowing.require_enforceable(backend, version(new))


# Failed deploys


def test_a_failed_deploy_reopens_the_function(backend):
    backend.start_with(PUBLIC)
    with pytest.raises(DeployFailed) as raised:
        deploy(backend, PRIVATE, raising(DeployFailed("no database")))
    assert (raised.value.hint, backend.access("add"), backend.now) == (STILL_PUBLIC, PUBLIC, 0)


def test_an_interrupted_deploy_reopens_the_function(backend):
    backend.start_with(PUBLIC)
    with pytest.raises(KeyboardInterrupt):
        deploy(backend, PRIVATE, raising(KeyboardInterrupt()))
    assert (backend.access("add"), backend.now) == (PUBLIC, 0)


@pytest.mark.parametrize("access", [PRIVATE, HOOK, PUBLIC])
def test_a_failed_deploy_does_not_reopen_what_a_killed_deploy_has_closed(backend, access):
    backend.own, backend.upcoming = PUBLIC, HOOK
    with pytest.raises(DeployFailed) as raised:
        deploy(backend, access, raising(DeployFailed("no database")))
    assert backend.access("add") == HOOK
    assert ("/hook is public" in raised.value.hint) == (access == PRIVATE)


def test_a_deploy_that_was_overtaken_leaves_the_function_closed(backend):
    def run():
        backend.set_upcoming_access = raising(ChangedOutside("add"))
        raise ChangedOutside("add")

    backend.start_with(PUBLIC)
    with pytest.raises(ChangedOutside):
        deploy(backend, PRIVATE, run)
    assert backend.access("add") == PRIVATE


def test_a_new_function_needs_no_confirmation(backend):
    backend.router_starts_at = float("inf")
    narrowing.require_enforceable(backend, version(PRIVATE))
    deployed = deploy(backend, PRIVATE, lambda: DEPLOYED)
    assert (deployed, backend.now) == (
        replace(DEPLOYED, warnings=(f"{UNCONFIRMED}: no router",), is_confirmed=False),
        0,
    )


def test_a_function_that_the_router_does_not_serve_over_http_counts_as_closed(backend):
    backend.start_with(PUBLIC)
    backend.query = lambda _: {"functions": {}}

    def run():
        assert backend.now == 0
        return backend.write(Access(networks=("192.0.2.0/24",)))

    (warning,) = deploy(backend, Access(networks=("192.0.2.0/24",)), run).warnings
    assert warning.startswith(UNCONFIRMED)


@pytest.mark.parametrize("is_reporting", [True, False])
@pytest.mark.parametrize(("delay_s", "warns"), [(20.0, False), (40.0, True)])
def test_a_deploy_waits_for_a_slow_reconciler_and_warns_if_it_gives_up(
    backend, is_reporting, delay_s, warns
):
    def status(_):
        if backend.now >= delay_s:
            return {"functions": {"add": {"version": 0}}, "snapshot_age_s": 0.0}
        return {"functions": {}, "snapshot_age_s": 0.0 if is_reporting else backend.now}

    backend.query, messages = status, []
    with progress_handler(messages.append):
        deployed = deploy(backend, PRIVATE, lambda: DEPLOYED)
    assert bool(deployed.warnings) == warns
    assert backend.now == min(delay_s, propagation.VERSION_TIMEOUT_S)
    assert messages == ["add: waiting for the router to get this version"]


def test_a_deploy_says_that_it_narrows_the_access(backend):
    backend.start_with(HOOK)
    messages = []
    with progress_handler(messages.append):
        deploy(backend, Access(login_proxy="sso"))
    assert messages == ["add: narrowing its access first"]
