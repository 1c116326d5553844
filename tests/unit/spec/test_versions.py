"""The choice of a version to roll back to."""

from __future__ import annotations

import json

import pytest

from funker.spec import FunctionSpec, canary
from funker.spec.versions import (
    CODE_LABEL,
    MAX_VERSIONS,
    DeployInfo,
    NoVersion,
    Version,
    code_of,
    find_rolled_back,
    find_rolled_back_code,
    is_same,
    next_version,
    rollback_target,
    rolled_back_numbers,
    with_running,
    with_version_labels,
)


def spec(number: int, **fields) -> FunctionSpec:
    image = {"image": f"sha256:{number}", "image_name": f"funker/add:{number:012x}"}
    return FunctionSpec(**{"name": "add", **image, **fields})


def history(*steps: int | str | FunctionSpec) -> list[Version]:
    """Deploys of these specs; "back" goes back as a command without a number does."""
    versions: list[Version] = []
    for step in steps:
        if step == "back":
            target = rollback_target("add", versions)
            assert target.spec is not None
            versions.insert(
                0, next_version(versions, target.spec, DeployInfo(), back_to=target.number)
            )
        else:
            deployed = spec(step) if isinstance(step, int) else step
            versions.insert(0, next_version(versions, deployed, DeployInfo()))
    return versions


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ((1, 2), 1),
        ((1, 2, 3, "back"), 1),
        ((1, 2, 3, "back", 4), 2),
        ((1, 2, "back", 2), 1),
        ((1, 2, 2), 1),
    ],
)
def test_the_default_is_the_last_good_version(steps, expected: int) -> None:
    assert rollback_target("add", history(*steps)).number == expected


def test_any_number_of_bad_releases_can_be_rolled_back() -> None:
    versions = history(1, 2)
    for bad in range(3, 30):
        versions = [next_version(versions, spec(bad), DeployInfo()), *versions][:MAX_VERSIONS]
        target = rollback_target("add", versions)
        assert target.spec == spec(2)
        back = next_version(versions, spec(2), DeployInfo(), back_to=target.number)
        versions = [back, *versions][:MAX_VERSIONS]


@pytest.mark.parametrize("steps", [(), (1,), (1, 1), (1, 2, "back")])
def test_without_a_good_version_there_is_an_error(steps) -> None:
    with pytest.raises(NoVersion, match="no version to roll back to"):
        rollback_target("add", history(*steps))


@pytest.mark.parametrize(
    ("runs", "newest"),
    [
        (spec(2), (2, 0, 0)),
        (spec(2, replicas=7), (2, 0, 0)),  # `funker scale`
        (spec(2, env={"A": "1"}), (3, 0, 0)),  # `docker service update`
        (spec(1), (3, 1, 2)),  # `docker service rollback`
        (spec(3, labels={"io.funker.version": "3"}), (3, 0, 0)),  # a killed deploy
        (
            with_version_labels(spec(1), history(1, 2), DeployInfo(), back_to=1),
            (3, 1, 2),
        ),  # a killed rollback
    ],
)
def test_the_newest_version_is_the_one_that_runs(
    runs: FunctionSpec, newest: tuple[int, int, int]
) -> None:
    versions = with_running(history(1, 2), runs, 7.0)
    assert (versions[0].number, versions[0].repeats, versions[0].gives_up) == newest
    assert len(versions) == newest[0]
    assert is_same(versions[0].spec, runs.changed(replicas=1))


def test_a_version_is_found_by_its_number() -> None:
    versions = history(1, 2, 3)
    assert rollback_target("add", versions, 1).spec == spec(1)
    with pytest.raises(NoVersion, match="no version 7") as caught:
        rollback_target("add", versions, 7)
    assert caught.value.hint == "Available versions: 3, 2, 1."


def test_a_rolled_back_version_is_recognized_until_it_is_deployed_again() -> None:
    versions = history(1, 2, 3, "back", "back")
    assert rolled_back_numbers(versions) == {2, 3, 4}
    for bad in (2, 3):
        assert find_rolled_back(versions, spec(bad)) is not None
        assert find_rolled_back(versions, spec(bad, timeout=1)) is None
    assert find_rolled_back(versions, spec(1)) is None
    assert find_rolled_back(history(1, 2, "back", 2), spec(2)) is None


def built(number: int, source: str, **fields) -> FunctionSpec:
    return spec(number, labels={CODE_LABEL: f"source:{source}"}, **fields)


GOOD, BAD = built(1, "good"), built(2, "bad")
REBUILT_WITHOUT_SOURCE = spec(3, labels={CODE_LABEL: code_of(spec(1))})


@pytest.mark.parametrize(
    ("steps", "deployed", "is_found"),
    [
        pytest.param((GOOD, BAD, "back"), built(9, "bad"), True, id="another runtime or base"),
        pytest.param((GOOD, BAD, "back"), built(9, "fixed"), False, id="a fix"),
        pytest.param((GOOD, BAD, "back"), spec(2), True, id="its image"),
        pytest.param((GOOD, BAD, "back"), spec(9), False, id="another image"),
        pytest.param((GOOD, BAD, "back", built(3, "good")), BAD, True, id="after a rebuild"),
        pytest.param((GOOD, BAD, "back", built(1, "good", timeout=1)), BAD, True, id="an update"),
        pytest.param((GOOD, BAD, "back", built(3, "fixed")), BAD, False, id="after a fix"),
        pytest.param((1, 2, "back"), built(9, "any"), True, id="unknown source"),
        pytest.param((1, 2, "back", REBUILT_WITHOUT_SOURCE), GOOD, True, id="unknown, rebuilt"),
        pytest.param((1, spec(1, timeout=1), "back"), GOOD, False, id="unknown, but it still runs"),
        pytest.param((1, 2, spec(2, timeout=1), "back"), GOOD, False, id="unknown, rolled back to"),
        pytest.param((1, 2, "back", 3), built(9, "any"), False, id="unknown, but replaced"),
    ],
)
def test_rolled_back_code_is_recognized_until_other_code_is_deployed(steps, deployed, is_found):
    found = find_rolled_back_code(history(*steps), deployed)
    assert (found and found.number) == (2 if is_found else None)


def test_versions_are_the_same_if_the_users_settings_are() -> None:
    assert is_same(spec(1), spec(1, labels={"io.funker.said": "{}"}))
    assert is_same(spec(1), spec(1).changed(image="sha256:built-elsewhere"))
    assert is_same(spec(1, scale={}), spec(1, scale={}, replicas=7))
    assert not is_same(spec(1), spec(1, replicas=7))
    assert not is_same(spec(1), spec(1, labels={"team": "blue"}))
    tagged = {"image_name": "add:latest"}
    assert not is_same(spec(1, **tagged), spec(1, **tagged).changed(image="sha256:2"))


def test_a_version_survives_json() -> None:
    version = next_version(history(1), spec(2, secrets=["db"]), DeployInfo(by="ann", commit="9f3"))
    assert Version.from_json(version.to_json()) == version
    later = version.to_json() | {"format": 2}
    assert Version.from_json(later).spec is None
    assert Version.from_json(version.to_json() | {"spec": {"colour": "red"}}).spec is None
    with pytest.raises(NoVersion, match="needs a later funker"):
        rollback_target("add", [Version.from_json(later)], 2)


def test_a_rollback_has_the_commit_of_the_version_that_it_restores():
    first = next_version([], spec(1), DeployInfo(commit="abc", subject="Add the shop"))
    versions = [next_version([first], spec(2), DeployInfo(commit="def")), first]
    rollback = next_version(versions, spec(1), DeployInfo(by="ann"), back_to=1)
    assert Version.from_json(rollback.to_json()).about == DeployInfo(
        by="ann", commit="abc", subject="Add the shop"
    )


def test_a_canary_keeps_the_subject_where_release_0_2_0_ignores_it():
    about = DeployInfo(commit="abc", subject="Add the shop")
    labels = canary.as_canary(spec(1), 0.2, about).labels
    assert canary.read_canary(labels).about == about
    assert json.loads(labels[canary.LABEL])["about"].keys() == {"by", "message", "commit"}


@pytest.mark.parametrize(
    ("field", "values"),
    [
        ("secrets", ["b", "a"]),
        ("configs", ["b", "a"]),
        ("mounts", ["source=b,target=/b", "source=a,target=/a"]),
        ("constraints", ["node.role==worker", "node.labels.disk==ssd"]),
        ("cap_add", ["NET_RAW", "CHOWN"]),
    ],
)
def test_the_order_in_which_a_swarm_stores_a_list_makes_no_other_version(field, values):
    assert is_same(spec(1, **{field: values}), spec(1, **{field: values[::-1]}))
    assert not is_same(spec(1, **{field: values}), spec(1, **{field: values[:1]}))
