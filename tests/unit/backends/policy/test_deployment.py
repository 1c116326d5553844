"""The steps of a deploy, and the rollback after a failure."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.errors import (
    BackendError,
    DeployFailed,
    EngineUnavailable,
    NoNodeFits,
    Overtaken,
    Unverified,
)
from funker.backends.labelled_store import VersionStore
from funker.backends.policy import deployment as sequence
from funker.backends.policy.deployment import RolloutPlan, assign_version, with_replicas
from funker.spec import FunctionSpec, ScalePolicy
from funker.spec.canary import LABEL as CANARY_LABEL
from tests.unit.cli.fake_backend import MemoryStore, memory_operations


def spec(**fields) -> FunctionSpec:
    return FunctionSpec(**{"name": "add", "image": "sha256:1", "image_name": "add:1", **fields})


def store() -> VersionStore:
    return VersionStore(MemoryStore())


def deploy(spec, rollout, versions, **options):
    return sequence.deploy(spec, rollout, versions, memory_operations(), **options)


class FakeRollout:
    """A rollout with a given plan and, if given, an error of `wait`."""

    def __init__(self, error=None, *, replicas=1, is_verified=False, **plan):
        old = None if plan.get("outcome") == "created" else spec(timeout=1)
        self.plan = RolloutPlan(**{"old": old, "outcome": "updated", "restarted": True} | plan)
        self.error, self.replicas, self.is_verified = error, replicas, is_verified
        self.steps: list[str] = []

    def prepare(self):
        return self.plan

    def stop(self):
        self.steps.append("stop")

    def run_release_command(self):
        self.steps.append("release")

    def preflight(self, _url_check):
        return self.is_verified

    def write(self):
        self.steps.append("write")
        return self.replicas

    def wait(self) -> None:
        self.steps.append("wait")
        if self.error:
            raise self.error

    def restore(self):
        self.steps.append("put back")


def test_a_deploy_writes_waits_and_reports() -> None:
    rollout = FakeRollout(outcome="created", replicas=3, warnings=("one node",))
    deployment = deploy(spec(), rollout, store(), network="funker")
    assert rollout.steps == ["write", "wait"]
    assert (deployment.name, deployment.outcome, deployment.replicas) == ("add", "created", 3)
    assert (deployment.image, deployment.network, deployment.restarted) == ("add:1", "funker", True)
    assert deployment.warnings == ("one node",)


def test_a_change_of_funker_s_own_labels_makes_no_version() -> None:
    old = spec(labels={"io.funker.said": "{}"})
    rollout, versions = FakeRollout(restarted=False, old=old), store()
    for _ in range(2):
        assert deploy(
            assign_version(spec(), None, versions), rollout, versions, network=""
        ).outcome == ("unchanged")
    assert [version.number for version in versions.history("add")] == [1]


def test_a_deploy_without_replicas_doesn_t_wait() -> None:
    rollout = FakeRollout(replicas=0)
    deployment = deploy(spec(replicas=0), rollout, store(), network="")
    assert rollout.steps == ["write"]
    assert deployment.warnings == ("add has no replicas, so its calls get no response",)


@pytest.mark.parametrize(("scale", "has_warning"), [(ScalePolicy(), True), (None, False)])
def test_a_deploy_ends_the_pinning(scale, has_warning: bool) -> None:
    deployment = deploy(
        spec(scale=scale),
        FakeRollout(was_pinned=True),
        store(),
        network="",
    )
    assert any("is autoscaled again" in warning for warning in deployment.warnings) is has_warning


@pytest.mark.parametrize("old", ["start-first", "stop-first"])
@pytest.mark.parametrize("new", ["start-first", "stop-first"])
def test_the_app_is_stopped_for_its_release_command_if_either_version_asks_for_that(old, new):
    rollout = FakeRollout(DeployFailed("x"), old=spec(update_order=old))
    with pytest.raises(DeployFailed) as raised:
        deploy(spec(update_order=new), rollout, store(), network="", with_release_command=True)
    stop = ["stop"] if "stop-first" in (old, new) else []
    assert rollout.steps == [*stop, "release", "write", "wait", "put back"]
    assert raised.value.hint.endswith("The release command has run, and isn't undone.")


@pytest.mark.parametrize(
    ("fields", "is_restored"),
    [({}, True), ({"is_verified": True}, False), ({"outcome": "created"}, False)],
)
def test_an_interrupt_restores_the_old_version_unless_the_new_one_is_verified(fields, is_restored):
    rollout = FakeRollout(KeyboardInterrupt(), **fields)
    with pytest.raises(KeyboardInterrupt):
        deploy(spec(), rollout, store(), network="")
    assert ("put back" in rollout.steps) == is_restored


def test_the_json_of_a_result_has_only_the_fields_that_released_clients_accept():
    fields = deploy(spec(), FakeRollout(), store(), network="").to_json()
    assert " ".join(fields) == "name outcome image replicas network restarted warnings"


BROKEN = {"traceback": "Traceback ..."}


@pytest.mark.parametrize(
    ("outcome", "error", "steps", "hint"),
    [
        ("updated", DeployFailed("x", **BROKEN), 3, "The version of add that was deployed before"),
        ("updated", NoNodeFits("x", hint="Add one."), 3, "Add one. The version of add that was"),
        ("created", DeployFailed("x"), 3, "add was removed again."),
        ("created", NoNodeFits("x"), 3, "add was removed again."),
        (
            "created",
            DeployFailed("x", **BROKEN),
            2,
            "It stays deployed and keeps retrying; `funker rm add`",
        ),
        ("unchanged", DeployFailed("x"), 2, "Nothing was changed."),
    ],
)
def test_a_failed_deploy_restores_the_old_version_and_reports_it_in_the_hint(
    outcome: str, error: BackendError, steps: int, hint: str
) -> None:
    versions = store()
    deploy(spec(), FakeRollout(), versions, network="")
    rollout = FakeRollout(error, outcome=outcome)
    with pytest.raises(type(error)) as caught:
        deploy(spec(), rollout, versions, network="")
    assert rollout.steps == ["write", "wait", "put back"][:steps]
    assert caught.value.hint.startswith(hint)


UNVERIFIED = Unverified("add", "no relay")


@pytest.mark.parametrize(
    ("written", "labels", "error"),
    [
        ({}, {}, UNVERIFIED),
        ({"outcome": "created"}, {CANARY_LABEL: "{}"}, UNVERIFIED),
        ({"outcome": "created"}, {CANARY_LABEL: "{}"}, DeployFailed("x", **BROKEN)),
        ({}, {}, EngineUnavailable("no engine")),
    ],
)
def test_an_unverified_version_takes_no_calls_from_another(written, labels, error) -> None:
    rollout, versions = FakeRollout(error, **written), store()
    with pytest.raises(type(error)):
        deploy(spec(labels=labels), rollout, versions, network="")
    assert rollout.steps == ["write", "wait", "put back"]
    assert versions.history("add") == []


@pytest.mark.parametrize(
    ("written", "is_stored"),
    [({"is_verified": True}, True), ({"outcome": "created"}, False), ({"restarted": False}, False)],
)
def test_unverified_replicas_stay_if_no_working_version_is_at_risk(written, is_stored) -> None:
    rollout, versions = FakeRollout(UNVERIFIED, **written), store()
    assert deploy(spec(), rollout, versions, network="").warnings == (UNVERIFIED.message,)
    assert rollout.steps == ["write", "wait"]
    assert bool(versions.history("add")) is is_stored


@pytest.mark.parametrize("passed_preflight", [False, True])
def test_a_version_without_replicas_is_stored_only_after_a_preflight(
    passed_preflight: bool,
) -> None:
    versions = store()
    deploy(spec(), FakeRollout(replicas=0, is_verified=passed_preflight), versions, network="")
    assert bool(versions.history("add")) is passed_preflight


def test_the_hint_reports_if_the_old_version_could_not_be_restored() -> None:
    def restore() -> None:
        raise EngineUnavailable("no engine")

    rollout = FakeRollout(DeployFailed("it crashes"))
    rollout.restore = restore
    with pytest.raises(DeployFailed, match="it crashes") as caught:
        deploy(spec(), rollout, store(), network="")
    assert caught.value.hint.startswith("add couldn't be restored (no engine)")


def test_the_hint_never_claims_that_an_unverified_version_serves() -> None:
    with pytest.raises(DeployFailed) as caught:
        deploy(spec(), FakeRollout(DeployFailed("x")), store(), network="")
    assert caught.value.hint == "add was restored to its previous state."


def test_another_user_s_change_stays_after_a_failed_deploy() -> None:
    overtaken = FakeRollout(Overtaken("changed", hint="Look."))
    with pytest.raises(Overtaken) as caught:
        deploy(spec(), overtaken, store(), network="")
    assert overtaken.steps == ["write", "wait"]
    assert caught.value.hint == "Look. The new version was written, but not verified."


@pytest.mark.parametrize(
    ("fields", "current", "replicas"),
    [
        ({"scale": ScalePolicy(min=0)}, None, 1),
        ({"scale": ScalePolicy(min=3)}, None, 3),
        ({"scale": ScalePolicy(min=0)}, 0, 1),
        ({"scale": ScalePolicy()}, 7, 7),
        ({"scale": ScalePolicy(max=5)}, 7, 5),
        ({"scale": ScalePolicy(min=8)}, 7, 8),
        ({"replicas": 2}, 7, 2),
        ({"replicas": 0}, None, 0),
    ],
)
def test_a_deploy_keeps_the_number_that_the_autoscaler_has_chosen(
    fields: dict[str, Any], current: int | None, replicas: int
) -> None:
    assert with_replicas(spec(**fields), current).replicas == replicas


@pytest.mark.parametrize(
    ("is_public", "is_enforced", "steps"),
    [(False, True, ["put back"]), (True, True, ["narrow", "put back"]), (True, False, ["narrow"])],
)
def test_a_narrower_version_is_restored_only_once_the_router_enforces_its_access(
    is_public: bool, is_enforced: bool, steps: list[str]
) -> None:
    rollout = FakeRollout(DeployFailed("no database"))

    def narrow(old: FunctionSpec) -> None:
        assert old == rollout.plan.old
        rollout.steps.append("narrow")
        if not is_enforced:
            raise EngineUnavailable("no router")

    with pytest.raises(DeployFailed):
        deploy(spec(public=is_public), rollout, store(), network="", narrow=narrow)
    assert rollout.steps == ["write", "wait", *steps]
