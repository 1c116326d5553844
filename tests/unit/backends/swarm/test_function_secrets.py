"""Which services the replacement of a secret writes, and which still have the old value."""

import contextlib
from datetime import UTC, datetime
from http import HTTPStatus

import pytest

from funker.backends.errors import BackendError, NameTaken
from funker.backends.labelled_store import Item
from funker.backends.policy import restarts
from funker.backends.swarm import function_secrets
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.rollout.preflight import preflight_spec
from funker.backends.swarm.rollout.release_command import one_off_spec
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services.saved_counts import stopped_spec
from funker.backends.swarm.services.service_reader import mounted_names
from funker.backends.swarm.temporary_service import EXEC_LABEL, secret_reference, single_task_spec
from tests.unit.backends.swarm.fake_swarm import CREATED, FakeSwarm
from tests.unit.backends.swarm.rollout.test_stop_first import app


@pytest.mark.parametrize(
    ("tasks", "users"),
    [
        ({"old": "shutdown", "staged": "running", "final": "starting"}, []),
        ({"old": "shutdown", "final": "failed"}, []),
        ({"old": "running", "staged": "failed", "final": "starting"}, [("app", False)]),
        ({"old": "running", "final": "failed"}, [("app", True)]),
        ({"old": "orphaned", "final": "running"}, [("app", True)]),
    ],
)
def test_a_service_has_the_old_value_while_a_task_with_it_may_run(monkeypatch, tasks, users):
    listed = [
        {"Spec": {"ContainerSpec": {"Secrets": [{"SecretID": id}]}}, "Status": {"State": state}}
        for id, state in tasks.items()
    ]
    with contextlib.closing(FakeSwarm()) as swarm:
        monkeypatch.setattr(swarm, "_tasks", lambda _: listed)
        swarm.add({"Name": "app"})
        edits = [ServiceEdit(swarm.engine, service) for service in swarm.services.values()]
        final = Item("secret", "token", {}, id="final")
        found = function_secrets._old_value_users(swarm.engine, edits, {"staged", "final"}, final)
        assert [*found] == users


class SwarmWithSecrets(FakeSwarm):
    """Has the secret `token`, and a server that uses it."""

    def __init__(self):
        super().__init__()
        #: The names of the services that were written.
        self.written = set()
        #: When each task has reached its state.
        self.timestamp = CREATED
        function_secrets.put(self.engine, "token", b"old", replace=False)
        self.old_id = self.secrets[0]["ID"]
        self.add_user(users_service("server", "any"))

    def add_user(self, spec):
        spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [secret_reference("token", self.old_id)]
        self.add(spec)

    def replace(self, *, force=True):
        return function_secrets.put(self.engine, "token", b"new", replace=True, force=force)

    def handle_request(self, method, path, filters, body):
        match method, path.strip("/").split("/"):
            case "POST", ["secrets", "create"]:
                number = next(self._numbers)
                secret = {"ID": f"secret-{number}", "Version": {"Index": number}, "Spec": body}
                self.secrets.append(secret | {"CreatedAt": CREATED})
                return secret
            case "DELETE", ["secrets", identity]:
                (secret,) = (item for item in self.secrets if item["ID"] == identity)
                name = secret["Spec"]["Name"]
                if any(name in mounted_names(item, "Secret") for item in self.services.values()):
                    return HTTPStatus.BAD_REQUEST
                self.secrets.remove(secret)
                return b""
            case "POST", ["services", _, "update"]:
                self.written.add(body["Name"])
        return super().handle_request(method, path, filters, body)

    def _tasks(self, service):
        for task in super()._tasks(service):
            task["Status"]["Timestamp"] = self.timestamp
            yield task


@pytest.fixture
def swarm():
    with contextlib.closing(SwarmWithSecrets()) as swarm:
        yield swarm


def users_service(name, condition, mode="Replicated"):
    template = {"ContainerSpec": {"Image": "own"}, "RestartPolicy": {"Condition": condition}}
    return {"Name": name, "Labels": {}, "TaskTemplate": template, "Mode": {mode: {"Replicas": 1}}}


def release():
    return one_off_spec(app(2), ["migrate"])


def exec_command():
    return release() | {"Name": "app-exec-1", "Labels": {EXEC_LABEL: "app"}}


def backup():
    return single_task_spec("funker-backup-secrets", ContainerSpec={"Image": "funker"})


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize(
    ("spec", "state", "problem"),
    [
        (release(), "running", "the release command of app is using"),
        (release(), "complete", "the release command of app is using"),  # its deploy goes on
        (exec_command(), "running", "a `funker exec` of app is using"),
        (users_service("own", "none"), "running", "own has the secret token, and would run again"),
        (users_service("own", "none"), "failed", "would run again"),
        (users_service("own", "on-failure"), "complete", "would run again"),
        (users_service("own", "any", "ReplicatedJob"), "complete", "would run again"),
        (users_service("own", "any", "GlobalJob"), "running", "would run again"),
    ],
)
def test_a_service_that_runs_once_blocks_a_replacement(swarm, spec, state, problem, force):
    swarm.add_user(spec)
    swarm.task_overrides = dict.fromkeys(("node-1", "node-2"), (state, ""))
    swarm.timestamp = datetime.now(UTC).isoformat()
    with pytest.raises(NameTaken, match=problem) as raised:
        swarm.replace(force=force)
    assert "Nothing was changed" in raised.value.hint
    assert (swarm.written, swarm.changes) == (set(), [])
    assert [secret["ID"] for secret in swarm.secrets] == [swarm.old_id]


@pytest.mark.parametrize(
    ("spec", "state"),
    [
        (release(), "complete"),
        (release(), "failed"),
        (exec_command(), "complete"),
        (backup(), "complete"),
        (preflight_spec(app(2), "ab12"), "running"),
    ],
)
def test_a_replacement_removes_what_killed_commands_have_left(swarm, spec, state):
    swarm.add_user(spec)
    swarm.task_overrides["node-1"] = (state, "")
    assert swarm.replace().users == ("server",)
    assert (swarm.written, swarm.changes) == ({"server"}, [f"removed {spec['Name']}"])


def test_a_server_that_restarts_only_on_failure_gets_the_new_value(swarm):
    swarm.add_user(users_service("own", "on-failure"))
    assert swarm.replace().users == ("own", "server")


@pytest.mark.parametrize("user", ["app", "app-release"])
def test_a_replacement_does_not_start_an_app_that_is_stopped_for_its_migration(swarm, user):
    for spec in (stopped_spec(app(1)), release()):
        (swarm.add_user if spec["Name"] == user else swarm.add)(spec)
    swarm.task_overrides["node-1"] = ("complete", "")
    with pytest.raises(NameTaken, match="app is stopped for a release command"):
        Swarm(swarm.engine).set_secret("token", b"new", replace=True, force=True)
    assert (swarm.written, swarm.changes) == (set(), [])


def test_a_release_command_that_starts_during_the_preflights_blocks_the_replacement(
    swarm, monkeypatch
):
    monkeypatch.setattr(restarts, "verify_all", lambda _: swarm.add_user(release()))
    with pytest.raises(NameTaken, match="the release command of app is using"):
        swarm.replace(force=False)
    assert (swarm.written, len(swarm.secrets)) == (set(), 1)


@pytest.mark.parametrize("spec", [release(), exec_command(), backup()])
def test_a_replacement_that_a_late_service_holds_up_says_so_and_can_be_repeated(
    swarm, monkeypatch, spec
):
    def apply_all(*args, apply_all=restarts.apply_all, **options):
        swarm.add_user(spec)
        apply_all(*args, **options)

    name = spec["Name"]
    with monkeypatch.context() as late:
        late.setattr(restarts, "apply_all", apply_all)
        with pytest.raises(BackendError, match=f"the secret token is in use by {name}") as raised:
            swarm.replace()
    assert f"With the new value: server. With the old value: {name}." in raised.value.hint
    assert "repeat this command" in raised.value.hint
    swarm.task_overrides["node-1"] = ("complete", "")
    assert swarm.replace().users == ("server",)
    assert (swarm.written, len(swarm.secrets)) == ({"server"}, 1)


def test_a_secret_that_is_in_use_is_not_removed_and_the_error_names_its_users(swarm):
    swarm.add_user(release())
    with pytest.raises(BackendError, match="the secret token is in use by app-release, server"):
        function_secrets.remove(swarm.engine, "token")
