"""When a deploy narrows a function's access, and when it widens it."""

from __future__ import annotations

import contextlib
from dataclasses import replace

import pytest

from funker.backends import access_change, propagation
from funker.backends.access_change import (
    CONFIRMATION_TIMEOUT_S,
    FAILED_REPLICAS_TIMEOUT_S,
    OLD_REPLICAS_TIMEOUT_S,
)
from funker.backends.errors import AccessNotEnforced, DeployFailed, EngineUnavailable, Overtaken
from funker.backends.models import Deployment, OldReplicas
from funker.progress_log import progress_handler
from funker.protocol.defaults import MIN_REFRESH_INTERVAL_S
from funker.spec import FunctionSpec
from funker.spec.access import Access, AccessState

PRIVATE, PUBLIC, HOOK = Access(), Access(public=True), Access(paths=("/hook",))
#: A public version has been written over a private one.
WITHHELD = AccessState(PUBLIC, PRIVATE)
#: A private version is about to be written over a public one.
PENDING = AccessState(PUBLIC, PRIVATE, is_pending=True)
ALIVE = OldReplicas(alive=frozenset({"add.1"}))
UNREACHABLE = OldReplicas(unreachable=frozenset({"add.1"}))
SERVING = [{"replica": "add.1"}]
DRAINING = [{"replica": "add.1", "leaving": True}]
DEPLOYED = Deployment(
    name="add", outcome="updated", image="", replicas=1, network="", restarted=True
)
UNCONFIRMED = "the router hasn't confirmed this version of add"
STILL_PUBLIC = "add is still open: it is public, so anyone can call it without a token."


class Backend:
    """The function `add`, a router, and the clock of the deploy."""

    def __init__(self):
        self.now = 0.0
        self.state = None
        self.old, self.old_stop_at = OldReplicas(), float("inf")
        #: The replicas that the router lists, and the access that it applies until it catches up.
        self.listed = []
        self.stale_access, self.router_catches_up_at = None, float("inf")
        self.router_starts_at = 0.0
        self.report_age_s = 0.0
        self.is_controller_started = True

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += max(seconds, 0.5)

    def access(self, name):
        return {"add": self.state}[name]

    def update_access(self, name, change):
        self.state = change(self.access(name))
        return self.state

    def old_replicas(self, name):
        return {"add": self.old}[name] if self.now < self.old_stop_at else OldReplicas()

    def has_controller(self):
        return self.is_controller_started

    def controller(self):
        if self.now < self.router_starts_at:
            raise EngineUnavailable("no router")
        return contextlib.nullcontext(self)

    @property
    def enforced(self):
        is_stale = self.stale_access is not None and self.now < self.router_catches_up_at
        return self.stale_access if is_stale else self.state.current

    def query(self, _):
        function = {"http": self.enforced.to_json(), "replicas": self.listed, "version": 1}
        return {"functions": {"add": function}, "snapshot_age_s": self.report_age_s}

    def start_with(self, access):
        self.state = AccessState(access, access)

    def write(self, access):
        self.state = access_change.access_after_write("add", self.state, access)
        return DEPLOYED


@pytest.fixture
def backend(monkeypatch):
    backend = Backend()
    monkeypatch.setattr(access_change, "time", backend)
    monkeypatch.setattr(propagation, "time", backend)
    return backend


def version(access):
    return access.applied_to(FunctionSpec(name="add", image="sha256:1"))


def deploy(backend, access, run=None):
    return access_change.deploy(backend, version(access), run or (lambda: backend.write(access)))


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


@pytest.mark.parametrize(
    ("old", "listed", "is_lifted"),
    [
        pytest.param(OldReplicas(), SERVING, True, id="none"),
        pytest.param(ALIVE, SERVING, False, id="serving"),
        pytest.param(ALIVE, [], False, id="about to join"),
        pytest.param(ALIVE, DRAINING, True, id="draining"),
        pytest.param(
            OldReplicas(alive=frozenset({"add.1", "add.2"})),
            DRAINING,
            False,
            id="one of two drains",
        ),
        pytest.param(UNREACHABLE, SERVING, False, id="serving from a lost node"),
        pytest.param(UNREACHABLE, DRAINING, True, id="draining on a lost node"),
        pytest.param(UNREACHABLE, [{"replica": "add.new"}], True, id="lost with its node"),
        pytest.param(ALIVE, None, False, id="alive, without a router"),
        pytest.param(UNREACHABLE, None, True, id="on a lost node, without a router"),
    ],
)
def test_access_widens_only_if_no_old_replica_can_get_a_call(backend, old, listed, is_lifted):
    backend.state, backend.old, backend.listed = WITHHELD, old, listed
    if listed is None:
        backend.router_starts_at = float("inf")

    withheld = access_change.lift(backend, "add")

    assert backend.state == (WITHHELD.lifted() if is_lifted else WITHHELD)
    assert withheld == backend.state.withheld


def test_a_restriction_for_a_version_that_is_not_written_yet_is_not_lifted(backend):
    backend.state = PENDING
    assert access_change.lift(backend, "add") == PENDING.withheld
    assert backend.state == PENDING


def test_access_does_not_widen_for_a_version_that_was_written_during_the_check(backend):
    def old_replicas(_):
        backend.write(HOOK)
        return OldReplicas()

    backend.state, backend.old_replicas = WITHHELD, old_replicas
    assert access_change.lift(backend, "add")
    assert backend.state == AccessState(HOOK, PRIVATE)


def test_a_removed_function_has_nothing_to_lift_or_clear(backend):
    assert access_change.lift(backend, "add") == []
    access_change.clear_pending(backend, "add", PRIVATE)
    assert backend.state is None


def test_a_deploy_widens_access_as_soon_as_the_old_replicas_have_stopped(backend):
    backend.start_with(PRIVATE)
    backend.old, backend.old_stop_at = ALIVE, 5
    assert deploy(backend, PUBLIC) == DEPLOYED
    assert (backend.state.current, backend.now) == (PUBLIC, 5.5)  # one sleep for the gateways


def test_a_deploy_leaves_widening_to_the_reconciler_if_old_replicas_stay(backend):
    backend.start_with(PRIVATE)
    backend.old = ALIVE
    assert deploy(backend, PUBLIC).warnings == (
        "add gets `--public` once its old replicas have stopped",
    )
    assert (backend.state, backend.now) == (WITHHELD, OLD_REPLICAS_TIMEOUT_S)


def test_a_deploy_that_cannot_list_the_old_replicas_keeps_the_narrower_access(backend):
    backend.start_with(PRIVATE)
    backend.old_replicas = raising(EngineUnavailable("no engine"))
    assert deploy(backend, PUBLIC).warnings == ("add keeps its narrower access for now: no engine",)
    assert backend.state == WITHHELD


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
    assert backend.state == AccessState(PRIVATE, PRIVATE)


@pytest.mark.parametrize(
    "fault", [{"stale_access": PUBLIC}, {"router_starts_at": float("inf")}], ids=str
)
def test_a_narrower_version_is_not_deployed_without_the_router_s_confirmation(backend, fault):
    backend.start_with(PUBLIC)
    vars(backend).update(fault)
    with pytest.raises(AccessNotEnforced, match=STILL_PUBLIC) as raised:
        deploy(backend, PRIVATE)
    assert STILL_PUBLIC not in raised.value.hint
    assert (backend.state, backend.now) == (AccessState(PUBLIC, PUBLIC), CONFIRMATION_TIMEOUT_S)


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


def test_a_version_is_not_written_if_another_command_has_widened_the_access_again():
    with pytest.raises(Overtaken, match="add was changed by another client") as raised:
        access_change.access_after_write("add", AccessState(PUBLIC, PUBLIC), PRIVATE)
    assert raised.value.hint == "See `funker versions add`, and try again."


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
        access_change.require_enforceable(backend, version(new))


# Failed deploys


@pytest.mark.parametrize(
    ("old", "access", "waited_s"),
    [(OldReplicas(), PUBLIC, 0), (ALIVE, PRIVATE, FAILED_REPLICAS_TIMEOUT_S)],
)
def test_a_failed_deploy_reopens_the_function_unless_its_own_replicas_still_serve(
    backend, old, access, waited_s
):
    backend.start_with(PUBLIC)
    backend.old = old
    with pytest.raises(DeployFailed) as raised:
        deploy(backend, PRIVATE, raising(DeployFailed("no database")))
    assert raised.value.hint == STILL_PUBLIC
    assert (backend.state, backend.now) == (AccessState(PUBLIC, access), waited_s)


def test_an_interrupted_deploy_leaves_reopening_to_the_reconciler_without_waiting(backend):
    backend.start_with(PUBLIC)
    backend.old = ALIVE
    with pytest.raises(KeyboardInterrupt):
        deploy(backend, PRIVATE, raising(KeyboardInterrupt()))
    assert (backend.state, backend.now) == (WITHHELD, 0)


@pytest.mark.parametrize(
    ("left", "expected"),
    [
        pytest.param(WITHHELD, PENDING, id="reverted"),
        pytest.param(AccessState(HOOK, PRIVATE), AccessState(HOOK, PRIVATE), id="not reverted"),
        pytest.param(WITHHELD.lifted(), WITHHELD.lifted(), id="reopened by another deploy"),
    ],
)
def test_a_failed_deploy_does_not_reopen_what_a_killed_deploy_has_closed(backend, left, expected):
    def run():
        backend.state = left
        raise DeployFailed("no database")

    backend.state = PENDING
    with pytest.raises(DeployFailed) as raised:
        deploy(backend, HOOK, run)
    assert backend.state == expected
    assert raised.value.hint == (STILL_PUBLIC if expected.current.public else "")


@pytest.mark.parametrize(("upcoming", "expected"), [(PRIVATE, WITHHELD), (HOOK, PENDING)])
def test_only_the_restriction_for_the_given_version_is_cleared(backend, upcoming, expected):
    backend.state = PENDING
    access_change.clear_pending(backend, "add", upcoming)
    assert backend.state == expected


def test_a_restriction_that_another_deploy_has_just_replaced_is_not_cleared(backend):
    backend.state = PENDING
    latest = AccessState(HOOK, PRIVATE, is_pending=True)
    written = []
    backend.update_access = lambda _, change: written.append(change(latest))
    access_change.clear_pending(backend, "add", PRIVATE)
    assert written == [latest]


def test_a_new_function_needs_no_confirmation(backend):
    backend.router_starts_at = float("inf")
    access_change.require_enforceable(backend, version(PRIVATE))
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


def test_a_deploy_says_what_it_waits_for(backend):
    backend.start_with(HOOK)
    backend.old, messages = ALIVE, []
    with progress_handler(messages.append):
        deploy(backend, Access(login_proxy="sso"))
    assert messages == [
        "add: narrowing its access first",
        "add: waiting for old replicas, before its access widens",
    ]


def test_without_old_replicas_access_widens_without_asking_the_router(backend, monkeypatch):
    monkeypatch.delattr(propagation, "router_status")
    backend.state = WITHHELD
    backend.old_replicas = lambda _: OldReplicas()
    assert access_change.lift(backend, "add") == []
