"""The steps of a deploy, and the rollback after a failure."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.deployment import (
    CurrentState,
    WriteResult,
    as_observed,
    assign_version,
    deploy,
    with_replicas,
)
from funker.backends.errors import (
    BackendError,
    DeployFailed,
    EngineUnavailable,
    NoNodeFits,
    Overtaken,
    Removed,
    Unverified,
)
from funker.backends.labelled_store import VersionStore
from funker.spec import FunctionSpec, ScalePolicy
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.versions import NUMBER_LABEL
from tests.unit.cli.fake_backend import MemoryStore


def spec(**fields) -> FunctionSpec:
    return FunctionSpec(**{"name": "add", "image": "sha256:1", "image_name": "add:1", **fields})


def store() -> VersionStore:
    return VersionStore(MemoryStore())


class FakeRollout:
    """A rollout with a given result of `write` and, if given, an error of `wait`."""

    def __init__(self, error: BackendError | None = None, *, is_ours: bool = True, **written):
        self.written = WriteResult(
            **{"outcome": "updated", "replicas": 1, "restarted": True} | written
        )
        self.error = error
        self.is_ours = is_ours
        self.steps: list[str] = []

    def old_spec(self) -> FunctionSpec | None:
        return None if self.written.outcome == "created" else spec(timeout=1)

    def new_spec(self) -> FunctionSpec:
        return spec()

    def write(self, _before_update) -> WriteResult:
        self.steps.append("write")
        return self.written

    def wait(self) -> None:
        self.steps.append("wait")
        if self.error:
            raise self.error

    def revert(self) -> bool:
        self.steps.append("put back")
        return self.is_ours


def test_a_deploy_writes_waits_and_reports() -> None:
    rollout = FakeRollout(outcome="created", replicas=3, warnings=("one node",))
    deployment = deploy(spec(), rollout, store(), network="funker")
    assert rollout.steps == ["write", "wait"]
    assert (deployment.name, deployment.outcome, deployment.replicas) == ("add", "created", 3)
    assert (deployment.image, deployment.network, deployment.restarted) == ("add:1", "funker", True)
    assert deployment.warnings == ("one node",)


def test_a_change_of_funker_s_own_labels_makes_no_version() -> None:
    rollout, versions = FakeRollout(restarted=False), store()
    rollout.old_spec = lambda: spec(labels={"io.funker.said": "{}"})  # type: ignore[method-assign]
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


def observed(current):
    """Return the result of a deploy of one replica, at whose end the function is `current`."""

    def current_state():
        if isinstance(current, BackendError):
            raise current
        return current

    rollout = FakeRollout()
    rollout.current_state = current_state
    return as_observed(deploy(spec(), rollout, store(), network=""), rollout)


SCALED = "another command has scaled add to 0 in the meantime"
NEXT_VERSION = {NUMBER_LABEL: "2"}


@pytest.mark.parametrize(
    ("fields", "is_pinned", "replicas", "warning"),
    [
        pytest.param({}, False, 1, "", id="undisturbed"),
        pytest.param({"labels": NEXT_VERSION}, False, 1, "", id="the same deploy"),
        pytest.param({"scale": ScalePolicy(), "replicas": 4}, False, 1, "", id="the autoscaler"),
        pytest.param({"scale": ScalePolicy()}, True, 1, "", id="pinned at the same count"),
        pytest.param({"replicas": 0}, False, 0, SCALED, id="scaled"),
        pytest.param(
            {"scale": ScalePolicy(), "replicas": 0},
            True,
            0,
            f"{SCALED}, and pinned it there; `funker scale add=auto` unpins it",
            id="scaled and pinned",
        ),
    ],
)
def test_a_deploy_reports_the_replicas_that_it_finds_at_its_end(
    fields, is_pinned, replicas, warning
):
    deployment = observed(CurrentState(spec(**fields), is_pinned))
    assert (deployment.replicas, deployment.is_pinned) == (replicas, is_pinned)
    assert "".join(deployment.warnings) == warning


@pytest.mark.parametrize(
    "current", [CurrentState(spec(labels=NEXT_VERSION, timeout=1), False), Removed("add")]
)
def test_a_deploy_fails_if_its_version_is_gone_at_its_end(current):
    with pytest.raises(Overtaken, match="in the meantime"):
        observed(current)


def test_a_deploy_warns_if_it_cannot_read_the_function_at_its_end():
    assert observed(EngineUnavailable("no engine")).warnings == (
        "can't check that add still has this version: no engine",
    )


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
    def revert() -> bool:
        raise EngineUnavailable("no engine")

    rollout = FakeRollout(DeployFailed("it crashes"))
    rollout.revert = revert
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
    assert (overtaken.steps, caught.value.hint) == (["write", "wait"], "Look.")
    with pytest.raises(DeployFailed) as failed:
        deploy(
            spec(),
            FakeRollout(DeployFailed("x"), is_ours=False),
            store(),
            network="",
        )
    assert failed.value.hint == ""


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
