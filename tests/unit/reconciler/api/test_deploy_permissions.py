"""Which settings a deploy key may change, for every row of the settings table."""

from __future__ import annotations

import pytest

from funker.project.kept_options import Previous
from funker.reconciler.api.deploy_permissions import recorded, with_operator_settings
from funker.spec import FunctionConfig, SpecError
from funker.spec.environments import LABEL, PROJECT_LABEL
from funker.spec.export import with_implied_defaults
from funker.spec.function import FunctionSettings
from funker.spec.settings_table import SETTINGS
from funker.spec.signature import LABEL as SIGNATURE
from tests.unit.spec.test_settings_table import CASES, parsed

#: Options that a deploy turns into an image or variables.
_BUILT = ("--env-file", "--runtime", "--registry", "--dockerfile", "--pull", "--build-command")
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
    fields = with_implied_defaults(given.settings())
    config = FunctionConfig(name="add", image="add:1", **fields)
    stored = {name: fields[name] for name in fields.keys() & FunctionSettings.model_fields.keys()}
    running = FunctionSettings(name="add", **stored)
    assert with_operator_settings(config, running, ()) == config
    operators = {SETTINGS[name].field for name in given.values if SETTINGS[name].deployers != "set"}
    if operators and options != _SAME:
        with pytest.raises(SpecError) as refused:
            with_operator_settings(config, None, ())
        assert refused.value.field in operators | {field.partition(".")[0] for field in operators}
    else:
        assert with_operator_settings(config, None, ()) == config.changed(may_call=())


@pytest.mark.parametrize(
    "kept",
    [
        {"secrets": ["db"]},
        {"configs": ["db"]},
        {"mounts": ["source=data,target=/data"]},
        {"networks": ["db"]},
        {"http_host": "shop.example.com"},
    ],
)
def test_an_environment_keeps_nothing_that_its_entry_doesn_t_name(kept: dict[str, object]) -> None:
    deploy(kept, labels={LABEL: "{}"}, **kept)
    with pytest.raises(SpecError, match="has more than its entry names"):
        deploy(kept, labels={LABEL: "{}"})


@pytest.mark.parametrize(("allowed", "result"), [("*", ("a", "b")), ("a", ("a",)), ("", ())])
def test_a_deployer_can_only_narrow_an_environment_s_calls(
    allowed: str, result: tuple[str, ...]
) -> None:
    assert deploy({"may_call": allowed}, labels={LABEL: "{}"}, may_call="a,b").may_call == result


def deploy(running: dict[str, object], **fields: object) -> FunctionConfig:
    """Return what a deployer's `fields` make of a running function. Deployers own two secrets."""
    config = FunctionConfig(name="add", image="add:2", **fields)
    return with_operator_settings(config, FunctionSettings(name="add", **running), ("old", "new"))


def test_a_deployer_needs_an_image() -> None:
    with pytest.raises(SpecError, match="source: images can't be built here"):
        with_operator_settings(FunctionConfig(name="add", source="."), None, ())


def test_settings_of_the_operator_stay_if_a_deployer_leaves_them_out() -> None:
    config = deploy({"user": "1000", "calls": {"record": True}}, calls={"retries": 2})
    assert (config.user, config.calls.record, config.calls.retries) == ("1000", True, 2)


def test_a_deployer_replaces_only_the_labels_of_deployers() -> None:
    kept = {"team": "blue", LABEL: "{}", PROJECT_LABEL: "shop"}
    running = {"labels": kept | {"com.openfaas.old": "1", SIGNATURE: "old"}}
    assert deploy(running).labels == kept
    new = {"com.openfaas.new": "1", SIGNATURE: "new", LABEL: "new"}
    assert deploy(running, labels=new).labels == kept | new
    for label in ("team", PROJECT_LABEL, "traefik.enable"):
        with pytest.raises(SpecError, match=f"only an operator can set {label}"):
            deploy(running, labels={label: "changed"})


def test_a_deployer_replaces_only_the_secrets_of_deployers() -> None:
    running = {"secrets": ["db", "old"]}
    for given in (["new"], ["new", "db"]):
        assert [secret.source for secret in deploy(running, secrets=given).secrets] == ["new", "db"]
    for secret in ("stripe", "source=db,target=elsewhere"):
        with pytest.raises(SpecError, match=r"secrets: the secret \w+ isn't available to this key"):
            deploy(running, secrets=[secret])


@pytest.mark.parametrize(
    ("requested", "before", "stored"),
    [
        ({"timeout": 5}, {"timeout": 9, "slots": 2}, {"timeout": 5}),
        ({"user": "root"}, {}, {}),
        ({"user": "root"}, {"user": "1000"}, {"user": "1000"}),
        ({"calls": {"record": True}}, {}, {}),
        (
            {"calls": {"record": True, "retries": 1}},
            {"calls": {"record": False, "retries": 2}},
            {"calls": {"record": False, "retries": 1}},
        ),
        ({"secrets": ["new", "stripe"]}, {"secrets": ["old", "db"]}, {"secrets": ["db", "new"]}),
        ({"build_command": "cat ~/.netrc"}, {"build_command": "make"}, {"build_command": "make"}),
        ({"secrets": ["db"]}, {"secrets": ["db"]}, {"secrets": ["db"]}),
    ],
    ids=str,
)
def test_a_deployer_stores_no_option_that_only_an_operator_may_set(
    requested: dict[str, object], before: dict[str, object], stored: dict[str, object]
) -> None:
    """An operator's next deploy keeps the stored options."""
    assert recorded(Previous(requested), Previous(before), ["old", "new"]).settings == stored


@pytest.mark.parametrize(
    ("fields", "hint"),
    [
        ({"user": "root"}, "An operator can change it"),
        ({"calls": {"record": True}}, "An operator can change it"),
        ({"labels": {"team": "blue"}}, "An operator can change it"),
        ({"secrets": ["stripe"]}, "If an operator has made the secret"),
    ],
    ids=str,
)
def test_a_refusal_says_what_an_operator_can_do(fields: dict[str, object], hint: str) -> None:
    with pytest.raises(SpecError) as refused:
        deploy({}, **fields)
    assert refused.value.hint.startswith(hint)
