"""No response ever comes from a version whose own settings forbid it.

The table has each way to change a function in both directions. The access setting varies, and so
does whether the reconciler is up or down.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import signal
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_network

import docker
import pytest

from funker.names.canaries import canary_of
from funker.spec.access import LABEL as RESTRICTED_ACCESS
from funker.spec.versions import DeployInfo
from tests.backend_cases import local, on_a_swarm, on_backends, on_both_backends, swarm
from tests.journeys.access import APP, SETTINGS, TRUSTED_PROXIES, App, Reconciler
from tests.processes import processes_with
from tests.waiting import WAIT_TIMEOUT_S, until

_numbers = itertools.count(1)
#: The status and `is_wide` of an anonymous request under the narrow access of each of `SETTINGS`.
NARROW_RESPONSES = [(401, False), (401, False), (200, False), (403, False), (200, False)]


@pytest.fixture(scope="module")
def token(platform):
    platform.funker.ok("up", env=TRUSTED_PROXIES)
    created = platform.funker.ok("keys", "create", "tester", "--call", "*", "-o", "json").json
    yield created["token"]
    platform.funker.ok("keys", "rm", "tester")


@pytest.fixture
def reconciler(platform):
    reconciler = Reconciler(platform)
    yield reconciler
    reconciler.resume()


@pytest.fixture
def new_app(platform, token, reconciler):
    apps = []

    def create(setting="public"):
        apps.append(
            App(platform.funker, platform.url, f"{setting}-{next(_numbers)}", setting, token)
        )
        return apps[-1]

    yield create
    reconciler.resume()
    if names := {app.name for app in apps} & {*platform.backend.deployed()}:
        platform.funker.ok("rm", "-y", *names)


class Change:
    """One app's way through a case."""

    def __init__(self, platform, app, direction, pause_reconciler=None):
        self.platform, self.app = platform, app
        self.old, self.new = ("narrow", "wide") if direction == "widened" else ("wide", "narrow")
        #: Returns a context manager. None if the reconciler stays up.
        self._pause_reconciler = pause_reconciler

    @contextlib.contextmanager
    def reconciler_paused_if_down(self):
        with (self._pause_reconciler or contextlib.nullcontext)():
            yield
            self.app.until_more_requests(5)

    @property
    def is_refused(self):
        return bool(self._pause_reconciler) and self.new == "narrow"

    def start_with(self, *accesses, **variables):
        for version, access in enumerate(accesses, start=1):
            last = variables if version == len(accesses) else {}
            assert (done := self.app.deploy(version, access, **last)).code == 0, done

    def run(self, command, *, before, after):
        """Run a command that replaces the version `before` with `after`."""
        app = self.app
        with self.reconciler_paused_if_down():
            done = command()
            if self.is_refused:
                assert done.code == 125, done
                assert f"{app.name} is still open" in done.stderr
                assert app.request().is_wide
            else:
                assert done.code == 0, done
                is_enforced = self.new == "wide" and not self._pause_reconciler
                assert app.request().is_wide == is_enforced, "the change applies at once"
        if self.is_refused:
            assert {response.version for response in [*app.authorized]} == {before}
            app.until_settled(before, is_wide=True)
        else:
            app.until_settled(after, is_wide=self.new == "wide")
        return done

    def assert_no_request_failed(self):
        assert {response.status for response in [*self.app.authorized]} == {200}, (
            self.app.authorized
        )

    @contextlib.contextmanager
    def canary(self, share, **variables):
        """Run the block once version 2 gets requests as a canary. Yields its command."""
        words = self.app.deploy_command(2, self.new, "--canary", share, **variables)
        with self.app.funker.started(*words) as command:
            try:
                self.app.until_served_by(2)
                yield command
            except BaseException:
                command.kill()
                raise


def deploy(change):
    change.start_with(change.old)
    with change.app.under_load():
        change.run(lambda: change.app.deploy(2, change.new, START_S="1"), before=1, after=2)
    change.assert_no_request_failed()


def project_deploy(change):
    app = change.app
    directory = change.platform.sources / app.name
    directory.mkdir()

    def deploy_project(version, access):
        function = {"source": str(APP), **app.fields(version, access, START_S="1")}
        project = {"name": app.name, "functions": {app.name: function}}
        (directory / "funker.yaml").write_text(json.dumps(project))
        return app.funker("deploy", cwd=directory)

    assert (done := deploy_project(1, change.old)).code == 0, done
    with app.under_load():
        change.run(lambda: deploy_project(2, change.new), before=1, after=2)
    change.assert_no_request_failed()


def failed_deploy(change):
    app = change.app
    change.start_with(change.old)
    with app.under_load():
        with change.reconciler_paused_if_down():
            done = app.deploy(2, change.new, FAULT="no start")
        assert done.code == (125 if change.is_refused else 1), done
        assert (f"{app.name} is still open" in done.stderr) == (change.old == "wide")
        app.until_settled(1, is_wide=change.old == "wide")
    change.assert_no_request_failed()


def rollback(change):
    app = change.app
    change.start_with(change.new, change.old)
    with app.under_load():
        if change.new == "narrow":
            done = change.run(lambda: app.funker("rollback", app.name), before=2, after=1)
        else:
            with change.reconciler_paused_if_down():
                done = app.funker.ok("rollback", app.name)
            app.until_settled(1, is_wide=False)
            assert not any(response.is_wide for response in app.anonymous)
    assert ("the narrower access stays, without `--" in done.stderr) == (change.new == "wide")


def automatic_rollback(change):
    app = change.app
    # On a swarm, the process also has to outlive its container's first health check.
    lifetime_s = 3 if change.platform.backend.name == "local" else 8
    change.start_with(change.new, change.old, FAULT=f"crash after {lifetime_s}")

    def rollback_message():
        rows = app.funker.ok("ls", "-o", "json").json
        (row,) = [row for row in rows if row["name"] == app.name]
        return next(
            (condition["says"] for condition in row["troubles"] if condition["kind"] == "rollback"),
            "",
        )

    with app.under_load():
        with change.reconciler_paused_if_down():
            app.until_more_requests(10)
        text = until(rollback_message, "the rollback", within=2 * WAIT_TIMEOUT_S)
        app.until_settled(1, is_wide=False)
    assert text.startswith("Rolled back from version 2 to 1: ")
    assert ("the narrower access stays, without `--" in text) == (change.new == "wide")
    assert not any(response.is_wide and response.version == 1 for response in app.anonymous)
    kept = app.funker.ok("deploy", "-e", "VERSION=3", "-e", "FAULT=", APP, app.name)
    assert not app.request().is_wide, kept


def canary(change):
    """A canary that a user aborts, which needs no reconciler."""
    app = change.app
    change.start_with(change.old)
    # Too slowly for a promotion, and for the gateway to reuse a reservation of either version.
    with app.under_load(pause_s=0.6), change.canary("30%") as command:
        with change.reconciler_paused_if_down():
            assert not app.request().is_wide
            done = app.funker.ok("rollback", app.name)
        assert ("the narrower access stays" in done.stderr) == (change.old == "wide")
        assert command.wait(WAIT_TIMEOUT_S) == 1
        app.until_settled(1, is_wide=False)


def promotion(change):
    app = change.app
    change.start_with(change.old)
    with app.under_load(), change.canary("70%") as command:
        with change.reconciler_paused_if_down():
            pass
        _, stderr = command.communicate(timeout=3 * WAIT_TIMEOUT_S)
        assert command.returncode == 0, stderr
        app.until_settled(2, is_wide=change.new == "wide")
    change.assert_no_request_failed()
    assert [version.number for version in change.platform.backend.versions(app.name)] == [2, 1]


def abort(change):
    app = change.app
    change.start_with(change.old)
    with app.under_load(), change.canary("70%", FAULT="errors") as command:
        with change.reconciler_paused_if_down():
            pass
        _, stderr = command.communicate(timeout=WAIT_TIMEOUT_S)
        assert (command.returncode, b"canary aborted" in stderr) == (1, True), stderr
        assert (b"the narrower access stays" in stderr) == (change.old == "wide")
        assert f"{app.name} updated".encode() not in stderr
        app.until_settled(1, is_wide=False)
    assert canary_of(app.name) not in change.platform.backend.deployed()
    assert [version.number for version in change.platform.backend.versions(app.name)] == [3, 2, 1]


LOCAL_CASES = (
    (deploy, "widened", "up", "public"),
    (deploy, "narrowed", "down", "path"),
    (deploy, "narrowed", "up", "address"),
    (canary, "widened", "up", "address"),
    (automatic_rollback, "widened", "up", "address"),
    (rollback, "widened", "up", "address"),
    (failed_deploy, "widened", "up", "path"),
    (failed_deploy, "narrowed", "up", "origin"),
    (failed_deploy, "narrowed", "down", "public"),
    (canary, "widened", "down", "path"),
    (canary, "narrowed", "up", "identity"),
    (promotion, "widened", "down", "origin"),
    (promotion, "narrowed", "up", "path"),
    (abort, "widened", "down", "identity"),
    (abort, "narrowed", "up", "public"),
    (rollback, "widened", "down", "identity"),
    (rollback, "narrowed", "up", "origin"),
    (automatic_rollback, "widened", "up", "public"),
    (automatic_rollback, "narrowed", "down", "path"),
    (project_deploy, "widened", "up", "origin"),
    (project_deploy, "narrowed", "up", "identity"),
)
SWARM_CASES = ((deploy, "widened", "up", "public"), (rollback, "narrowed", "up", "origin"))
#: In these changes, the reconciler that was down is replaced by a new one.
WITH_RESTART = (promotion, abort, automatic_rollback)


def cases():
    for backend, backend_cases in ((local, LOCAL_CASES), (swarm, SWARM_CASES)):
        for change, *rest in backend_cases:
            yield backend(change, *rest, id="-".join((change.__name__, *rest)))


@on_backends(("change", "direction", "state", "setting"), [*cases()])
def test_no_version_is_served_with_wider_access_than_its_settings_allow(
    platform, new_app, reconciler, change, direction, state, setting
):
    @contextlib.contextmanager
    def pause_reconciler():
        reconciler.pause()
        yield
        reconciler.resume(signal.SIGKILL if change in WITH_RESTART else signal.SIGCONT)

    pause = pause_reconciler if state == "down" else None
    change(Change(platform, new_app(setting), direction, pause))


def test_a_request_that_waits_for_a_replica_is_checked_against_the_version_that_gets_it(
    platform, new_app
):
    apps = [new_app(setting) for setting in SETTINGS]

    def check(app):
        assert app.deploy(1, "wide", "--replicas", "0").code == 0
        with ThreadPoolExecutor(1) as client, platform.backend.controller() as router:
            until(lambda: app.name in router.query("status")["functions"], "the function")
            waiting = client.submit(app.request)
            until(lambda: router.query("status")["functions"][app.name]["queued"], "the request")
            assert app.deploy(2, "narrow").code == 0
            return waiting.result()

    with ThreadPoolExecutor(len(apps)) as threads:
        responses = list(threads.map(check, apps))
    assert [(response.status, response.is_wide) for response in responses] == NARROW_RESPONSES


@on_both_backends
def test_the_reconciler_widens_the_access_of_a_deploy_that_was_killed(platform, new_app):
    app = new_app()
    assert app.deploy(1, "narrow").code == 0
    with app.under_load():
        with app.funker.started(*app.deploy_command(2, "wide", START_S="3")) as command:
            until(lambda: RESTRICTED_ACCESS in platform.backend.find(app.name).labels, "the write")
            command.kill()
        app.until_settled(2, is_wide=True)
    app.anonymous.clear()
    with app.under_load():  # the replicas that a restart replaces are no narrower
        app.funker.ok("restart", app.name)
    assert all(response.is_wide for response in app.anonymous)


@on_a_swarm
def test_an_allow_list_refuses_clients_that_the_routing_mesh_hides(platform, new_app):
    app = new_app()
    assert app.deploy(1, "wide", "--allow-ip", "0.0.0.0/0").code == 0
    with contextlib.closing(docker.from_env()) as engine:
        (ingress,) = engine.api.inspect_network("ingress")["IPAM"]["Config"]
    assert app.request(client="192.0.2.1").status == 200
    assert app.request(client=str(ip_network(ingress["Subnet"])[2])).status == 403


@pytest.fixture
def endless_release_command(platform, tmp_path):
    """A release command that runs until the end of the test, since it outlives its deploy."""
    end = tmp_path / "end"
    yield f"sh -c 'until [ -e {end} ]; do sleep 0.1; done'"
    end.touch()
    scratch = bytes(platform.state.releases)
    until(lambda: not processes_with(scratch), "the end of the release command")


@pytest.mark.parametrize(
    ("interruption", "stays_closed"), [(signal.SIGKILL, True), (signal.SIGINT, False)]
)
def test_narrowed_access_stays_after_a_killed_deploy_and_is_undone_after_ctrl_c(
    platform, new_app, endless_release_command, interruption, stays_closed
):
    app = new_app()
    assert app.deploy(1, "wide").code == 0
    slow = app.deploy_command(2, "narrow", "--release-command", endless_release_command)
    with app.funker.started(*slow) as command:
        until(lambda: not app.request().is_wide, "narrower access")
        command.send_signal(interruption)
    if stays_closed:
        hint = "a deploy has turned off `--public`. If it didn't finish, deploy again"
        until(lambda: hint in app.funker.ok("ls").stderr, "the hint")
        app.until_settled(1, is_wide=False)
        planned = app.deploy(1, "narrow", "--dry-run", keep=True)
        assert (planned.code, "public: true → (default)" in planned.stdout) == (3, True), planned
        planned = app.deploy(1, "wide", "--dry-run")
        assert (planned.code, "access: without `--public`" in planned.stdout) == (3, True), planned
        assert app.deploy(1, "wide").code == 0
    app.until_settled(1, is_wide=True)
    assert [version.number for version in platform.backend.versions(app.name)] == [1]


@pytest.mark.parametrize("options", [("--check", "x=1"), ("--canary", "10%")], ids=str)
def test_no_canary_starts_if_its_narrower_access_cannot_be_enforced(
    platform, new_app, reconciler, options
):
    app = new_app()
    assert app.deploy(1, "wide").code == 0
    reconciler.pause()
    with platform.backend.controller() as router:
        until(lambda: router.query("controller")["snapshot_age_s"] > 5, "an overdue report")
    done = app.deploy(2, "narrow", *options)
    assert (done.code, f"{app.name} is still open: it is public" in done.stderr) == (125, True)
    assert canary_of(app.name) not in platform.backend.deployed()


@pytest.mark.parametrize("command", ["rollback {app} 1", "rm -y {app}--next"])
def test_only_removing_a_private_canary_by_name_opens_the_app_again(platform, new_app, command):
    app = new_app()
    change = Change(platform, app, "narrowed")
    change.start_with("wide", "wide")
    with app.funker.started(*app.deploy_command(3, "narrow", "--canary", "10%")) as canary:
        until(lambda: not app.request().is_wide, "narrower access")
        done = app.funker.ok(*command.format(app=app.name).split())
        assert canary.wait(WAIT_TIMEOUT_S) == 1
    if command.startswith("rollback"):
        assert "the narrower access stays" in done.stderr
        app.until_settled(1, is_wide=False)
    else:
        assert "again: it is public" in done.stderr
        until(lambda: app.request().is_wide, "wider access")


def test_a_canary_s_own_name_has_only_the_access_of_the_function(platform, new_app):
    apps = [new_app(setting) for setting in SETTINGS]

    def has_canary(app):
        """Whether the canary has its weight. Before that, its deploy would undo an abort."""
        return any(record.is_canary for record in platform.backend.rollouts(app.name))

    def check(app):
        name = canary_of(app.name)
        assert app.deploy(1, "narrow").code == 0
        with app.funker.started(*app.deploy_command(2, "wide", "--canary", "10%")) as command:
            until(lambda: has_canary(app), "the canary")
            assert app.request(with_token=True, name=name).version == 2
            response = app.request(name=name)
            app.funker.ok("rollback", app.name)
            assert command.wait(WAIT_TIMEOUT_S) == 1
        return response.status, response.is_wide

    with ThreadPoolExecutor(len(apps)) as threads:
        responses = list(threads.map(check, apps))
    assert responses == NARROW_RESPONSES


def test_a_deploy_does_not_restore_access_that_a_canary_has_narrowed(platform, new_app):
    app = new_app()
    assert app.deploy(1, "wide").code == 0
    with app.under_load():
        with app.funker.started(*app.deploy_command(2, "narrow", "--canary", "10%")) as canary:
            until(lambda: not app.request().is_wide, "narrower access")
            hint = "its canary has turned off `--public`"
            until(lambda: hint in app.funker.ok("ls").stderr, "the hint")
            done = app.deploy(3, "narrow", keep=True)
            assert canary.wait(WAIT_TIMEOUT_S) == 1
        assert (done.code, ", private" in done.stderr) == (0, True), done
        app.until_settled(3, is_wide=False)


def test_a_project_deploy_that_skips_a_private_version_warns_that_the_app_is_public(
    platform, new_app, tmp_path
):
    app = new_app()

    def deploy(version, access):
        function = {"source": str(APP), **app.fields(version, access)}
        (tmp_path / "funker.yaml").write_text(json.dumps({"functions": {app.name: function}}))
        return app.funker.ok("deploy", cwd=tmp_path)

    deploy(1, "wide")
    deploy(2, "narrow")
    # Like `docker service rollback`, this restores all settings.
    platform.backend.roll_back(platform.backend.versions(app.name)[1], about=DeployInfo())
    assert "was rolled back. It is still open: it is public" in deploy(2, "narrow").stderr
