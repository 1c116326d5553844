"""Reading `funker.yaml`, and the errors for mistakes in the file."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from funker.project.reader import Project, find, read_function, read_project, require_variables
from funker.project.yaml_document import MAX_VALUES, Document, FileError
from funker.spec import FunctionConfig

SHOP = """\
name: shop
x-note: anybody's own
defaults:
  timeout: 30s
  env: {REGION: eu, LEVEL: "${LEVEL:-info}"}
functions:
  thumb:
    source: functions/thumb
    scale: {min: 1, max: 4}
    env:
      - SIZE=200
      - HOME
  resize:
    image: ghcr.io/me/resize:1.10
    triggers: {schedule: "@daily"}
environments:
  prod:
    context: far
    suffix: -prod
    defaults: {timeout: 10s}
    functions:
      thumb: {replicas: 3, env: {SIZE: 300}}
"""
HOME = {"HOME": "/home/ann"}


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Project]:
    """Read a `funker.yaml` in the current directory."""
    monkeypatch.chdir(tmp_path)
    for name in ("thumb", "resize"):
        (tmp_path / "functions" / name).mkdir(parents=True)
        (tmp_path / "functions" / name / "handler.py").write_text("def handle(): ...\n")

    def read(text: str, *, encoding: str = "utf-8", **options) -> Project:
        Path("funker.yaml").write_text(textwrap.dedent(text), encoding)
        file = find(Path())
        assert file is not None
        return read_project(file, HOME, **options)

    return read


def test_flags_override_the_environment_which_overrides_function_and_defaults(
    project: Callable[..., Project],
) -> None:
    thumb, resize = project(SHOP).functions
    assert (thumb.name, thumb.config.source, thumb.project) == ("thumb", "functions/thumb", "shop")
    assert thumb.config.timeout == 30
    assert thumb.config.env == {
        "REGION": "eu", "LEVEL": "info", "SIZE": "200", "HOME": "/home/ann"
    }  # fmt: skip
    assert thumb.config.scale is not None
    assert (thumb.config.scale.min, thumb.config.scale.max) == (1, 4)
    assert (resize.config.image, resize.config.triggers.schedule) == (
        "ghcr.io/me/resize:1.10", "@daily"
    )  # fmt: skip
    assert resize.config.scale is not None, "autoscaling is the default"

    in_environment = project(SHOP, environment="prod", flags={"timeout": "5s"})
    assert (in_environment.label, in_environment.context) == ("shop/prod", "far")
    thumb, resize = in_environment.functions
    assert (thumb.name, thumb.config.replicas, thumb.config.scale) == ("thumb-prod", 3, None)
    assert (thumb.config.env["SIZE"], thumb.config.timeout) == ("300", 5)
    assert resize.name == "resize-prod"


def test_a_function_s_own_file_supplies_settings_that_the_project_can_override(
    project: Callable[..., Project],
) -> None:
    own = "timeout: 7s\nmax_body: 1m\nenv_file: more.env\n"
    Path("functions/thumb/funker.yaml").write_text(own)
    Path("functions/thumb/more.env").write_text("A=file\n")
    thumb = project("functions: {thumb: {source: functions/thumb, max_body: 2m}}").functions[0]
    assert (thumb.config.timeout, thumb.config.max_body) == (7, 2 << 20)
    assert thumb.config.env == {"A": "file"}
    assert read_function({"name": "a", "source": "functions/thumb"}, {}).settings["timeout"] == "7s"
    assert read_function({"name": "a", "source": "functions/resize"}, {}).settings == {}


def test_a_path_selects_all_functions_with_that_source(project: Callable[..., Project]) -> None:
    read = project("functions:\n  a: {source: functions/thumb}\n  b: {source: functions/thumb}\n")
    assert read.names_of(["functions/thumb"]) == ("a", "b")


def test_a_project_is_found_from_a_subdirectory(
    project: Callable[..., Project], monkeypatch: pytest.MonkeyPatch
) -> None:
    project(SHOP)
    monkeypatch.chdir("functions/thumb")
    file = find(Path())
    assert file is not None
    in_environment = read_project(file, HOME)
    assert in_environment.names_of(["."]) == in_environment.names_of(["thumb"]) == ("thumb",)
    assert in_environment.names_of([".", "nothing"]) is None


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-8"])
def test_a_file_is_read_as_editors_save_it(project: Callable[..., Project], encoding: str) -> None:
    text = SHOP.replace("\n", "\r\n").replace("eu", "zürich")
    thumb = project(text, encoding=encoding).functions[0]
    assert thumb.config.env["REGION"] == "zürich"


def test_variables_come_from_the_environment_or_a_file_beside(
    project: Callable[..., Project],
) -> None:
    Path(".env").write_text('TAG="3" # three\nHOME=file\n')
    text = "functions: {a: {image: 'a:${TAG}', env: {B: $HOME, C: '$$x ${D:-}'}}}"
    loaded = project(text)
    assert loaded.functions[0].config.image == "a:3"
    assert loaded.functions[0].config.env == {"B": "/home/ann", "C": "$x "}


@pytest.mark.parametrize(
    ("settings", "fields"),
    [
        ("env: [A: b, C=d=e, {F: g=h, HOME: }]",
         {"env": {"A": "b", "C": "d=e", "F": "g=h", "HOME": "/home/ann"}}),
        ("env: {A: on, B: 0123, C: 1e3, D: 2026-12-23, E: 1.10, F: 'null', G: '', HOME: ~}",
         {"env": {"A": "on", "B": "0123", "C": "1e3", "D": "2026-12-23", "E": "1.10", "F": "null",
                  "G": "", "HOME": "/home/ann"}}),
        ("env: [BESIDE, HOME]", {"env": {"BESIDE": "file", "HOME": "/home/ann"}}),
        ("labels: [a: b, c=d]", {"labels": {"a": "b", "c": "d"}}),
        ("generic_resources: [gpu: 1, tpu=2]", {"generic_resources": {"gpu": 1, "tpu": 2}}),
        ("isolation: process, ulimits: [cpu: 9, nproc=5]", {"ulimits": {"cpu": 9, "nproc": 5}}),
        ("triggers: {schedule: null}, labels: {a: null}", {"labels": {}}),
    ],
)  # fmt: skip
def test_a_mapping_may_be_a_list_and_values_stay_as_written(
    project: Callable[..., Project], settings: str, fields: dict[str, Any]
) -> None:
    Path(".env").write_text("BESIDE=file\n")
    config = (
        project(f"functions: {{thumb: {{source: functions/thumb, {settings}}}}}")
        .functions[0]
        .config
    )
    assert {name: getattr(config, name) for name in fields} == fields
    Path("functions/thumb/funker.yaml").write_text(
        settings.replace(", ulimits", "\nulimits").replace(", labels", "\nlabels")
    )
    Path("functions/thumb/.env").write_text("BESIDE=file\n")
    config = project("functions: {thumb: {source: functions/thumb}}").functions[0].config
    assert {name: getattr(config, name) for name in fields} == fields


def test_an_env_file_names_its_unset_variables(
    project: Callable[..., Project],
) -> None:
    Path("thumb.env").write_text("A=1\nFILED\nQUOTED='x'\n")
    text = """\
        functions:
          thumb:
            source: functions/thumb
            env_file: thumb.env
            env: [A]
    """
    with pytest.raises(FileError, match="the variable FILED isn't set"):
        require_variables(project(text).functions)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("min: 1", "min: two", '9:18: functions.thumb.scale.min: expected an integer, got "two"'),
        ("min: 1", "minimum: 1", "scale.minimum: no such setting | Did you mean `min`"),
        ("min: 1", "min: 9", "functions.thumb.scale.min: 9 is more than the maximum of 4"),
        ("30s", "soon", '4:12: defaults.timeout: "soon" isn\'t a duration'),
        ("timeout: 30s", "time_out: 3", "4:3: defaults.time_out: no such setting | Did you"),
        ("timeout: 30s", "memory: 3g", "no such setting | It is called `limit_memory`"),
        ("timeout: 30s", "schedule: x", "It is called `triggers.schedule` here"),
        ("timeout: 30s", "schedul: x", "Did you mean `triggers.schedule`?"),
        ("timeout: 30s", "events: [a]", "It is called `triggers.subscribe` here"),
        ("timeout: 30s", "slots: 3", "defaults.slots: with isolation"),
        ("functions/thumb", "functions/tumb", "source: functions/tumb doesn't exist"),
        ("functions/thumb", "functions\\thumb", "exist | Separate directories with `/`."),
        ("    source: functions/thumb\n", "", "7:3: functions.thumb: a function needs a `source`"),
        ("scale: {min: 1, max: 4}", "scale: 3", "functions.thumb.scale: expected a mapping"),
        ("scale: {min: 1, max: 4}", "secrets: db", "functions.thumb.secrets: expected a list"),
        ("scale: {min: 1, max: 4}", "secrets: [{source: a, mode: 9}]", "thumb.secrets.0: mode"),
        ("scale: {min: 1, max: 4}", "replicas: 2\n    scale: {min: 1}", "exclude each other"),
        ("scale: {min: 1, max: 4}", "env_file: none.env", "thumb.env_file: can't read none"),
        ("scale: {min: 1, max: 4}", "constraints: [a]", 'functions.thumb.constraints: "a" isn\'t'),
        ("timeout: 30s", "http_host: a.b", "http_host: thumb has the address a.b"),
        ("SIZE=200", "SIZE 200", '11:9: functions.thumb.env.0: "SIZE 200" isn\'t a variable'),
        ("SIZE=200", "SIZE: [200]", "11:9: functions.thumb.env.0: expected `NAME=VALUE` or"),
        ("SIZE=200", "[SIZE=200]", "11:9: functions.thumb.env.0: expected `NAME=VALUE` or"),
        ("SIZE=200", "", "functions.thumb.env.0: expected `NAME=VALUE` or"),
        ("SIZE=200", "FUNKER_TIMEOUT=3", "functions.thumb.env: FUNKER_TIMEOUT is reserved"),
        ('"@daily"', "often", "functions.resize.triggers.schedule"),
        ("name: shop", "name: My Shop", '1:7: name: "My Shop" can\'t be'),
        ("  thumb:", "  Thumb:", "functions.Thumb:"),
        ("  resize:", "  thumb:", "13:3: functions.thumb: given twice"),
        ("x-note", "nota", "2:1: nota: no such setting"),
        ("x-note", "networks", "2:1: networks: no such setting | Move it into"),
        ("{REGION: eu", "{REGION: ${R}", "5:18: invalid YAML"),
        ("    source:", "\tsource:", "invalid YAML: found character '\\t'"),
        ("name: shop", "name:\xa0shop", "Line 1 has a no-break space"),
        ('"${LEVEL:-info}"', '"${LEVEL:?say which}"', "defaults.env.LEVEL: LEVEL: say which"),
    ],
)  # fmt: skip
def test_an_error_has_the_position_the_setting_and_a_hint(
    project: Callable[..., Project], old: str, new: str, message: str
) -> None:
    assert old in SHOP
    with pytest.raises(FileError) as caught:
        project(SHOP.replace(old, new, 1))
    assert message in f"{caught.value.message} | {caught.value.hint}"
    assert caught.value.message.startswith("funker.yaml:")


def test_an_unknown_environment_or_function_gets_a_suggestion(
    project: Callable[..., Project],
) -> None:
    with pytest.raises(FileError, match="no environment pord") as caught:
        project(SHOP, environment="pord")
    assert caught.value.hint == "Did you mean prod?"
    with pytest.raises(FileError, match="no function tumb") as caught:
        project(SHOP).select(("tumb",))
    assert caught.value.hint == "Did you mean thumb?"
    with pytest.raises(FileError, match=r"environments\.prod\.functions\.tumb"):
        project(SHOP.replace("thumb: {replicas", "tumb: {replicas"), environment="prod")


def test_yaml_bombs_and_recursive_anchors_are_refused(tmp_path: Path) -> None:
    lines = [f"a{n}: &a{n} [{', '.join(['*a' + str(n - 1)] * 9)}]" for n in range(1, 9)]
    (tmp_path / "bomb.yaml").write_text("a0: &a0 [x]\n" + "\n".join(lines))
    with pytest.raises(FileError, match=f"more than {MAX_VALUES} values"):
        Document(tmp_path / "bomb.yaml")
    for text in ("a: &a [*a]", "[" * 5000):
        (tmp_path / "bomb.yaml").write_text(text)
        with pytest.raises(FileError):
            Document(tmp_path / "bomb.yaml")


def test_anchors_and_merges_are_yaml_s(project: Callable[..., Project]) -> None:
    text = """\
        x-small: &small {limit_memory: 64m, timeout: 5s}
        functions:
          thumb: {<<: *small, source: functions/thumb, timeout: 6s}
    """
    thumb = project(text).functions[0].config
    assert (thumb.limit_memory, thumb.timeout) == (64 << 20, 6)


def test_the_reference_has_every_setting_and_is_right(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Settings in comments exclude other settings of the file."""
    root = Path(__file__).resolve().parents[3]
    text = (root / "docs/reference/funker.yaml").read_text()
    monkeypatch.chdir(tmp_path)
    (tmp_path / "functions/thumbnail").mkdir(parents=True)
    Path("thumbnail.env").write_text("A=1\n")
    Path("funker.yaml").write_text(text)
    for environment in ("", "production", "staging"):
        (function,) = read_project(Path("funker.yaml"), HOME, environment=environment).functions
    assert function.name == "thumbnail-staging"
    documented = Document(Path("funker.yaml")).content["functions"]["thumbnail"]
    documented |= dict.fromkeys(re.findall(r"^    # (\w+): ", text, re.M))
    for name, field in FunctionConfig.model_fields.items():
        if name not in ("name", "registry", "timeout"):
            assert name in documented, name
        inner = getattr(field.annotation, "model_fields", {})
        assert set(inner) <= set(documented[name] if inner else ()), name


STAGING = """\
name: shop
functions:
  thumb: {source: functions/thumb}
  resize: {source: functions/resize}
environments:
  staging: {suffix: -staging, SHARED}
"""


def test_an_environment_has_no_function_that_it_shares_with_production(
    project: Callable[..., Project],
) -> None:
    in_environment = project(STAGING.replace(", SHARED", ""), environment="staging")
    assert [function.name for function in in_environment.functions] == [
        "thumb-staging",
        "resize-staging",
    ]
    in_environment = project(STAGING.replace("SHARED", "shared: [thumb]"), environment="staging")
    (resize,) = in_environment.functions
    assert resize.name == "resize-staging"
    with pytest.raises(FileError, match="thumb is shared with production"):
        in_environment.names_of(["thumb"])


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ("shared: [thum]", r"funker.yaml:6:\d+: environments.staging.shared: .* no function thum"),
        ("shared: [thumb], suffix: ''", "given twice"),
        ("shared: thumb", 'environments.staging.shared: .*got "thumb"'),
    ],
)
def test_an_invalid_shared_list_is_an_error(
    project: Callable[..., Project], wrong: str, message: str
) -> None:
    with pytest.raises(FileError, match=message):
        project(STAGING.replace("SHARED", wrong), environment="staging")


@pytest.mark.parametrize("key", ["function", "services"])
def test_a_mistaken_key_for_functions_is_the_error_that_is_reported(tmp_path, key):
    (tmp_path / "funker.yaml").write_text(f"name: shop\n{key}:\n  add:\n    source: add\n")

    with pytest.raises(FileError, match=f"funker.yaml:2:1: {key}: no such setting"):
        read_project(find(tmp_path), {})


def test_a_project_may_be_written_as_json(tmp_path):
    file = tmp_path / "funker.yaml"
    file.write_text('{"name": "shop", "functions": {"add": {"image": "add:1"}}}')
    assert find(tmp_path).resolve() == file
    file.write_text('{"timeout": "5s", "env": {"functions": "none"}}')
    assert find(tmp_path) is None
