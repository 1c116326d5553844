"""What a key for deploys may set, for every setting in the table."""

from __future__ import annotations

import pytest

from funker.function_settings import SETTINGS
from funker.reconciler.deployers_settings import with_operators
from funker.spec import FunctionConfig, SpecError
from funker.spec.function import FunctionSettings
from tests.unit.test_function_settings import CASES, parsed

#: Options that a deploy turns into an image or variables.
_BUILT = ("--env-file", "--runtime", "--registry")
#: What a new function has anyway.
_SAME = "--may-call ''"
OPTIONS = [text for text in (case["options"] for case in CASES) if not text.startswith(_BUILT)]


@pytest.mark.parametrize("options", OPTIONS, ids=lambda text: text or "none")
def test_a_deployer_sets_and_repeats_what_the_table_allows(
    options: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for row in SETTINGS.values():
        if row.envvar:
            monkeypatch.delenv(row.envvar, raising=False)
    given = parsed(options)
    fields = given.fields()
    config = FunctionConfig(name="add", image="add:1", **fields)
    stored = {name: fields[name] for name in fields.keys() & FunctionSettings.model_fields.keys()}
    runs = FunctionSettings(name="add", **stored)
    assert with_operators(config, runs, ()) == config
    operators = {SETTINGS[name].field for name in given.given if SETTINGS[name].deployers != "set"}
    if operators and options != _SAME:
        with pytest.raises(SpecError) as refused:
            with_operators(config, None, ())
        assert refused.value.field in operators | {field.partition(".")[0] for field in operators}
    else:
        assert with_operators(config, None, ()) == config.changed(may_call=())
