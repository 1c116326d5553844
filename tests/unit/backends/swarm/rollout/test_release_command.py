"""A release command that fails says why, and leaves no service that blocks the next deploy."""

import contextlib
import math
import tempfile

import pytest

from funker.backends.errors import BackendError, ReleaseCommandFailed
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.rollout import release_command, stop_first
from funker.backends.swarm.rollout.release_command import (
    one_off_spec,
    release_state,
    run_release_command,
)
from funker.backends.swarm.services import saved_counts, tasks
from funker.images.dockerfiles.runtime_dockerfile import ENTRYPOINT, RELOCATABLE_ENTRYPOINT
from funker.images.runtime import SECRET_SUPPORT
from funker.progress_log import progress_handler
from tests.unit.backends.swarm.fake_swarm import FakeSwarm
from tests.unit.backends.swarm.rollout.test_stop_first import app


class ScriptedSwarm(FakeSwarm):
    """Each poll of the tasks gets the next of `statuses`, or removes the service if it is None."""

    def __init__(self):
        super().__init__()
        self.statuses = []

    def handle_request(self, method, path, filters, body):
        result = super().handle_request(method, path, filters, body)
        if path == "/tasks" and self.statuses:
            if (status := self.statuses.pop(0)) is None:
                self.services.clear()
                return None
            self.task_overrides["node-1"] = (status["State"], "")
            for task in result:
                task["Status"] |= status
        return result


@pytest.fixture
def swarm(monkeypatch):
    monkeypatch.setattr(
        release_command, "RELEASE_COMMAND_TIMEOUT_S", math.inf
    )  # the fake's services are old
    monkeypatch.setattr(release_command, "_POLL_INTERVAL_S", 0.0)
    with contextlib.closing(ScriptedSwarm()) as swarm:
        yield swarm


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        ({"State": "failed", "ContainerStatus": {"ExitCode": 3}}, "exited with status 3"),
        ({"State": "rejected", "Err": "invalid mount"}, "failed: invalid mount"),
        ({"State": "shutdown"}, "failed: shutdown"),
    ],
)
def test_a_failed_release_command_reports_its_reason_and_its_output(swarm, status, reason):
    swarm.statuses = [status]
    swarm.output = "no such column"
    with pytest.raises(ReleaseCommandFailed) as raised:
        run_release_command(swarm.engine, app(2), ["migrate"])
    assert raised.value.message == f"the release command of app {reason}"
    assert raised.value.output_tail == "no such column"
    assert not swarm.services


def test_an_app_stays_stopped_if_the_node_of_its_release_command_goes_down(swarm):
    swarm.add(saved_counts.stopped_spec(app(1)))
    swarm.nodes[0]["Status"]["State"] = "down"
    with pytest.raises(ReleaseCommandFailed, match="may still be running on a node that is down"):
        run_release_command(swarm.engine, app(2), ["migrate"])
    assert release_state(swarm.engine, "app") == "running"
    swarm.nodes[0]["Status"]["State"] = "ready"
    swarm.task_overrides["node-1"] = ("shutdown", "")
    assert release_state(swarm.engine, "app") == "ended"
    stop_first.resume(swarm.engine, "app")
    assert saved_counts.is_stopped(swarm.services["service-1"])


def test_a_line_is_printed_once_although_the_engine_sends_it_in_each_poll(swarm):
    swarm.statuses = [{"State": "running"}] * 3 + [{"State": "complete"}]
    swarm.output, messages = "migrating", []
    with progress_handler(messages.append):
        run_release_command(swarm.engine, app(2), ["migrate"])
    assert messages.count("  migrating") == 1


def test_a_release_command_that_never_ends_is_removed_after_its_timeout(swarm, monkeypatch):
    monkeypatch.setattr(release_command, "RELEASE_COMMAND_TIMEOUT_S", 0.0)
    swarm.statuses = [{"State": "running"}]
    with pytest.raises(ReleaseCommandFailed, match="didn't finish within"):
        run_release_command(swarm.engine, app(2), ["migrate"])
    assert not swarm.services


def test_a_release_command_that_another_command_removes_has_an_unknown_result(swarm):
    swarm.statuses = [{"State": "running"}, None]
    with pytest.raises(ReleaseCommandFailed, match="another command, so its result is unknown"):
        run_release_command(swarm.engine, app(2), ["migrate"])


def test_a_release_command_starts_only_after_that_of_an_interrupted_deploy_has_ended(
    swarm, monkeypatch
):
    def add(spec, add=swarm.add):
        assert not swarm.statuses, "the earlier command is still running"
        swarm.task_overrides["node-1"] = ("complete", "")
        add(spec)

    swarm.add(one_off_spec(app(1), ["earlier"]))
    swarm.statuses = [{"State": "running"}] * 5 + [{"State": "failed"}]
    monkeypatch.setattr(swarm, "add", add)
    Swarm(swarm.engine).operations.wait_for_release_command("app")
    run_release_command(swarm.engine, app(2), ["migrate"])
    first, created, last = swarm.changes
    assert first == last == "removed app-release"
    assert created["TaskTemplate"]["ContainerSpec"]["Command"] == ["migrate"]
    assert release_state(swarm.engine, "app") == "none"


def test_the_command_of_an_interrupted_deploy_is_stopped_after_its_timeout(swarm, monkeypatch):
    monkeypatch.setattr(release_command, "RELEASE_COMMAND_TIMEOUT_S", 0.0)
    swarm.add(one_off_spec(app(1), ["earlier"]))
    assert [release_state(swarm.engine, "app") for _ in range(2)] == ["running", "ended"]


@pytest.mark.parametrize(
    ("entrypoint", "variables", "command"),
    [
        (ENTRYPOINT, [SECRET_SUPPORT], ENTRYPOINT),
        (RELOCATABLE_ENTRYPOINT, [SECRET_SUPPORT], RELOCATABLE_ENTRYPOINT),
        (["/usr/bin/tini", "--", "python3", "own.py"], [SECRET_SUPPORT], ENTRYPOINT),
        (ENTRYPOINT, [], ["migrate"]),  # an image of an older release
    ],
)
def test_the_runtime_masks_a_release_command_whatever_the_entrypoint_is(
    swarm, entrypoint, variables, command
):
    spec = app(2)
    container = spec["TaskTemplate"]["ContainerSpec"]
    container["Secrets"] = [{"SecretID": "s1", "SecretName": "db", "File": {"Name": "db"}}]
    config = {"Entrypoint": entrypoint, "Env": variables}
    swarm.images[container["Image"]] = {"Id": container["Image"], "Config": config}
    swarm.statuses = [{"State": "complete"}]
    run_release_command(swarm.engine, spec, ["migrate"])
    created = swarm.changes[0]["TaskTemplate"]["ContainerSpec"]
    assert created["Command"] == command
    assert ("FUNKER_MASK_OUTPUT=1" in created["Env"]) == bool(variables)


@pytest.mark.parametrize(
    ("variables", "is_shown"),
    [([SECRET_SUPPORT], True), ([], False), (None, False)],
    ids=["current image", "older image", "image on another node"],
)
def test_output_that_no_runtime_has_masked_goes_only_to_a_private_file(
    swarm, tmp_path, monkeypatch, variables, is_shown
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    spec, messages = app(2), []
    container = spec["TaskTemplate"]["ContainerSpec"]
    container["Secrets"] = [{"SecretID": "s1", "SecretName": "db", "File": {"Name": "db"}}]
    if variables is not None:
        config = {"Entrypoint": ENTRYPOINT, "Env": variables}
        swarm.images[container["Image"]] = {"Id": container["Image"], "Config": config}
    swarm.statuses, swarm.output = [{"State": "failed"}], "bad password"
    with progress_handler(messages.append), pytest.raises(ReleaseCommandFailed) as raised:
        run_release_command(swarm.engine, spec, ["migrate"])
    assert ("  bad password" in messages) == is_shown
    if is_shown:
        assert raised.value.output_tail == "bad password"
    else:
        (file,) = tmp_path.glob("funker-release-*")
        assert raised.value.output_tail == f"The last lines are in {file}"
        assert (file.read_text(), file.stat().st_mode & 0o777) == ("bad password\n", 0o600)


def test_a_release_command_that_no_node_can_run_fails_before_its_timeout(swarm, monkeypatch):
    monkeypatch.setattr(tasks, "_SCHEDULING_TIMEOUT_S", 0)
    pending = {"State": "pending", "Err": "no suitable node (insufficient resources on 1 node)"}
    swarm.statuses = [pending] * 5 + [{"State": "complete"}]
    with pytest.raises(BackendError, match="insufficient resources"):
        run_release_command(swarm.engine, app(2), ["migrate"])
