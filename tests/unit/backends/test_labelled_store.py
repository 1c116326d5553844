"""Storing versions, project file contents and keys, in memory and in the local backend's files."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from funker.backends.errors import NameTaken
from funker.backends.labelled_store import LabelledStore, VersionStore
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import StoreBackend, stored_keys
from funker.protocol.key_permissions import Key
from funker.spec import FunctionSpec
from funker.spec.versions import (
    MAX_VERSIONS,
    DeployInfo,
    next_version,
    rollback_target,
    with_version_labels,
)
from tests.effort import combinations
from tests.unit.cli.fake_backend import MemoryStore


@pytest.fixture
def state(tmp_path: Path) -> StateDirectory:
    state = StateDirectory(tmp_path)
    state.create()
    return state


@pytest.fixture(params=["memory", "files"])
def store(request: pytest.FixtureRequest, state: StateDirectory) -> LabelledStore:
    return MemoryStore() if request.param == "memory" else FileStore(state)


def spec(number: int) -> FunctionSpec:
    return FunctionSpec(name="add", image=f"sha256:{number}")


def test_the_last_versions_are_kept(store: LabelledStore) -> None:
    versions = VersionStore(store)
    for number in range(1, MAX_VERSIONS + 3):
        versions.add("add", next_version(versions.history("add"), spec(number), DeployInfo()))
    versions.add("add-more", next_version((), spec(1), DeployInfo()))
    stored = versions.history("add")
    assert [version.number for version in stored] == [*range(MAX_VERSIONS + 2, 2, -1)]
    assert stored[0].spec == spec(MAX_VERSIONS + 2)
    assert f"sha256:{MAX_VERSIONS}" in versions.all_text()
    versions.remove_all("add")
    assert (versions.history("add"), len(versions.history("add-more"))) == ([], 1)


@pytest.mark.parametrize(
    ("store", "aborts_in_a_row"), combinations(["memory", "files"], [12, 1]), indirect=["store"]
)
def test_aborted_canaries_displace_no_version_that_has_run(store, aborts_in_a_row):
    versions, deployed = VersionStore(store), []
    for number in range(1, MAX_VERSIONS + 3):
        history = versions.history("add")
        labelled = with_version_labels(spec(number), history, DeployInfo())
        versions.add("add", next_version(history, labelled, DeployInfo()))
        deployed.insert(0, labelled.image)
        for abort in range(aborts_in_a_row):
            versions.reject(spec(1000 + abort), DeployInfo(), at=number * 100 + abort)
        history = versions.history("add")
        rejected = {version.gives_up for version in history}
        has_run = [entry for entry in history if not (entry.gives_up or entry.number in rejected)]
        assert [version.spec.image for version in has_run] == deployed[:MAX_VERSIONS]
        assert len(history) <= 2 * MAX_VERSIONS
        if number > 1:
            assert rollback_target("add", history).spec.image == deployed[1]


def test_deploys_at_the_same_time_get_different_numbers(store: LabelledStore) -> None:
    versions = VersionStore(store)
    firsts = [next_version((), spec(number), DeployInfo()) for number in range(MAX_VERSIONS)]
    with ThreadPoolExecutor(MAX_VERSIONS) as threads:
        list(threads.map(versions.add, ["add"] * MAX_VERSIONS, firsts))
    assert [version.number for version in versions.history("add")] == [*range(MAX_VERSIONS, 0, -1)]


@pytest.mark.parametrize("content_name", ["shop_token", "a" * 70])
def test_each_content_of_a_projects_file_has_a_number(
    store: LabelledStore, content_name: str
) -> None:
    backend = StoreBackend(store)
    first, second, third = (f"{content_name[:62]}.{number}" for number in (1, 2, 3))
    assert backend.store_content("secret", content_name, b"one") == (first, True)
    assert backend.store_content("secret", content_name, b"one") == (first, False)
    assert backend.store_content("secret", content_name, b"two", create=False) == (second, True)
    assert backend.store_content("secret", content_name, b"two") == (second, True)
    assert backend.store_content("config", content_name, b"two") == (first, True)
    backend.prune_contents()  # the newest may be about to be given to a function
    assert backend.store_content("secret", content_name, b"two") == (second, False)
    assert backend.store_content("secret", content_name, b"one") == (third, True)


def test_contents_of_functions_and_their_versions_stay(state: StateDirectory) -> None:
    backend = StoreBackend(FileStore(state))
    for content in (b"one", b"two", b"three", b"four"):
        backend.store_content("secret", "token", content)
    (state.functions / "add.json").write_text('{"format": 99, "secrets": "token.1"}')
    held = spec(1).changed(secrets=["token.2"])
    VersionStore(FileStore(state)).add("add", next_version((), held, DeployInfo()))
    backend.prune_contents()
    remaining = {path.name for path in state.contents("secret").glob("t*")}
    assert remaining == {"token.1", "token.2", "token.4"}


#: What release 0.2.0-1 wrote for the content `one`.
DIGEST = (
    "61c6cc74da578e81b27102e9f56ece94:"
    "79bfa3525e4ceb349ce4f3d55a79ab31e2eee387ecf5fa960ac4d18737a583d6"
)


def test_a_secret_in_the_released_file_layout_is_reused_only_with_its_digest(
    state: StateDirectory,
) -> None:
    directory = state.contents("secret")
    directory.mkdir()
    (directory / "shop_token.7").write_bytes(b"one")
    (directory / ".shop_token.7.digest").write_text(DIGEST)
    backend = StoreBackend(FileStore(state))
    assert backend.store_content("secret", "shop_token", b"one") == ("shop_token.7", False)
    (directory / "shop_token.8").write_bytes(b"half")  # its deploy was killed
    assert backend.store_content("secret", "shop_token", b"two") == ("shop_token.8", True)
    assert (directory / "shop_token.8").read_bytes() == b"two"


#: Written by release 0.2.0-1.
STORED: dict[str, Any] = {
    "format": 1,
    "funker": "0.1.0",
    "number": 3,
    "at": 1790000000.5,
    "by": "ann@laptop",
    "message": "",
    "commit": "9f3c2a1",
    "repeats": 1,
    "gives_up": 2,
    "spec": {"name": "add", "image": "sha256:1", "timeout": 5.0},
}


def test_versions_of_other_releases_stay_as_they_are(state: StateDirectory) -> None:
    file = state.functions / "add.versions"
    later = STORED | {"number": 4, "format": 99, "zone": "north"}
    file.write_text(json.dumps([later, STORED], indent=1) + "\n")
    versions = VersionStore(FileStore(state))
    newest, old = versions.history("add")
    assert (newest.number, newest.spec) == (4, None)
    assert old.about == DeployInfo(by="ann@laptop", commit="9f3c2a1")
    assert (old.repeats, old.gives_up) == (1, 2)
    assert old.spec == spec(1).changed(timeout=5)
    versions.add("add", next_version(versions.history("add"), spec(2), DeployInfo()))
    added, *others = json.loads(file.read_text())
    assert (added["number"], others) == (5, [later, STORED])


def test_a_key_is_stored_under_one_name_until_it_is_removed(store: LabelledStore) -> None:
    backend = StoreBackend(store)
    ann, ben = Key("ann", "a" * 40, call=("add",)), Key("ben", "b" * 40, expires=1.5)
    backend.add_key(ben)
    backend.add_key(ann)
    with pytest.raises(NameTaken, match="a key ann already exists"):
        backend.add_key(Key("ann", "c" * 40))
    assert backend.keys() == [ann, ben]
    backend.remove_key("ann")
    backend.remove_key("nobody")
    assert backend.keys() == [ben]


def test_keys_of_a_later_format_and_corrupt_keys_are_ignored(
    state: StateDirectory,
) -> None:
    key = Key("ann", "a" * 40, call=("add",))
    # Release 0.1.0-2 wrote no format.
    for name, format_field in (("ann", {}), ("ben", {"format": 99})):
        fields = {**format_field, **key.to_json(), "name": name}
        (state.keys / f"{name}.json").write_text(json.dumps(fields, indent=2) + "\n")
    (state.keys / "broken.json").write_text("[")
    assert stored_keys(FileStore(state)) == [key]
