"""The steps for a state directory without a running controller."""

import json

import pytest

from funker.backends.installation_format import FIRST_FORMAT, FORMAT
from funker.backends.local.fleet import deployed_function
from funker.backends.local.install import saved_settings
from funker.backends.local.state import NotUnderstood, StateDirectory
from funker.migrations import defaults
from funker.migrations.local import LocalMigration
from tests.unit.migrations.test_defaults import SPARSE


@pytest.fixture
def state(tmp_path):
    """A directory as the earlier releases leave it."""
    state = StateDirectory(tmp_path)
    state.create()
    (tmp_path / "format").unlink()
    return state


def migrate(state):
    return LocalMigration(state).around(list, lambda: True)


def test_a_new_directory_needs_no_step(tmp_path):
    state = StateDirectory(tmp_path / "new")
    assert (state.stored_format(), migrate(state)) == (None, [])
    state.create()
    assert (state.stored_format(), migrate(state)) == (FORMAT, [])


def test_an_old_directory_keeps_its_format_until_it_is_migrated(state):
    state.create()
    LocalMigration(state).prepare()
    assert state.stored_format() == FIRST_FORMAT
    assert migrate(state) == [f"migrated the stored data to format {FORMAT}"]
    assert (state.stored_format(), migrate(state)) == (FORMAT, [])


def test_functions_and_versions_get_their_defaults_and_lose_nothing(state):
    spec = SPARSE | {"hide_errors": True}
    function = state.functions / "app.json"
    function.write_text(json.dumps({"spec": spec, "created": 1, "updated": 2}))
    state.versions("app").write_text(json.dumps([{"number": 1, "spec": spec}, "edited"]))
    (state.functions / "broken.json").write_text("{")

    migrate(state)

    completed = defaults.complete_spec(spec)
    assert json.loads(function.read_text()) == {"spec": completed, "created": 1, "updated": 2}
    assert json.loads(state.versions("app").read_text()) == [
        {"number": 1, "spec": completed},
        "edited",
    ]
    assert (state.functions / "broken.json").read_text() == "{"
    assert state.existing("app").spec.scale.min == 0


@pytest.mark.parametrize("pending", [True, False])
def test_a_function_that_release_0_4_0_has_restricted_stays_closed(state, pending):
    restriction = {"format": 1, "own": {"public": True}, "pending": pending}
    spec = SPARSE | {"labels": {"io.funker.access": json.dumps(restriction)}}
    function = {"spec": spec, "created": 1, "updated": 2}
    (state.functions / "app.json").write_text(json.dumps(function))

    migrate(state)

    record = state.existing("app")
    assert (record.spec.public, deployed_function(record, {"functions": {}}).http.public) == (
        False,
        False,
    )


def test_the_address_of_a_release_without_stored_options_is_found_in_its_log(state):
    state.agent_log.write_text(
        "funker-gateway: serving http://127.0.0.1:9000\n"
        '{"logger": "funker-gateway", "message": "serving http://[::1]:9001"}\n'
    )
    migrate(state)
    assert saved_settings.read(state).http == "[::1]:9001"


def test_a_format_file_without_a_number_is_not_taken_for_any_format(state):
    (state.root / "format").write_text("")
    with pytest.raises(NotUnderstood, match="format is stored in an invalid form"):
        migrate(state)
