"""What each kind of copy gets of each kind of production's settings."""

import io
import json
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from funker.cli import output
from funker.cli.exit_codes import UsageError
from funker.cli.foreground.decisions import Decision, fields_with
from funker.cli.foreground.dev_copies import select_copies
from funker.cli.function_options import FunctionOptions
from funker.cli.selection import Request, select_functions
from funker.project.yaml_document import FileError

#: A field, the resource's name, and a value that contains `live`.
ROWS = [
    ("env", "DB", {"DB": "live"}),
    ("env_file", "DB", "live.env"),
    ("secrets", "DB", ["live,type=env,target=DB"]),
    ("secrets", "live", ["source=live,target=key"]),
    ("configs", "live", ["source=live,target=/etc/db"]),
    ("mounts", "/data", ["type=bind,source=/live,target=/data"]),
    ("mounts", "/data", ["target=/data,volume-opt=device=:/live"]),
    ("networks", "live", ["live"]),
    ("http_host", "live.example.com", "live.example.com"),
    ("build_args", "DB", {"DB": "live"}),
    ("build_secrets", "db", {"db": {"file": "live.env"}}),
    ("command", "command", "serve ${URL}"),
    ("release_command", "release_command", "migrate ${URL}"),
    ("build_command", "build_command", "build ${URL}"),
]
#: The kinds of copy, each with the fields that it replaces or ignores.
COPIES = {
    "staging": (),
    "preview/1": ("http_host",),
    "dev": ("http_host", "networks", "mounts"),
    "run": ("http_host", "networks", "mounts"),
    "dev swarm": (),
    "run swarm": ("http_host",),
}
VOLUME = "source=data,target=/data"


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("DB", raising=False)
    monkeypatch.setenv("URL", "postgres://live")
    Path("app").mkdir()
    Path("app/handler.py").write_text("def handle(): ...\n")
    Path("live.env").write_text("DB=live\n")
    Path("own.env").write_text("DB=own\n")
    yield
    output.hide([])


def write(copy, production, entry=None, **top_level):
    function = {"source": "app", **production}
    environments = {"staging": {"suffix": "-staging"}, "preview": {}}
    if copy.startswith(("dev", "run")):
        function["dev"] = entry
    else:
        environments[copy.partition("/")[0]]["functions"] = {"app": entry}
    content = {"name": "shop", "functions": {"app": function}, "environments": environments}
    Path("funker.yaml").write_text(output.as_yaml(content | top_level))


def config_of(copy, **options):
    request = Request("", flags=FunctionOptions(**options).settings())
    command, _, swarm = copy.partition(" ")
    if command in ("dev", "run"):
        return select_copies(request, command, is_on_swarm=bool(swarm)).only().config
    return select_functions(request._replace(environment=copy)).only().config


def has_production_s(copy, **options):
    return "live" in config_of(copy, **options).model_dump_json()


def test_the_table_has_each_setting_that_can_hold_a_resource():
    assert {field for field, _, _ in ROWS} == {*fields_with(Decision.NAMED)}


@pytest.mark.parametrize("copy", COPIES)
@pytest.mark.parametrize(("field", "name", "value"), ROWS)
def test_a_copy_gets_a_resource_only_if_its_entry_inherits_it(copy, field, name, value):
    production = {field: value}
    write(copy, production)
    if field in COPIES[copy]:
        assert has_production_s(copy) == (copy != "preview/1")  # the command removes the others
        return
    with pytest.raises(FileError) as refusal:
        config_of(copy)
    listed, _, entry = refusal.value.message.partition("values of its own:\n")
    assert f" {name}\n" in listed
    assert ("<" in entry, "inherit" in entry, "live" in entry) == (True, False, False)
    write(copy, production, {"inherit": [name]})
    assert has_production_s(copy)
    own = json.loads(json.dumps(value).replace("live", "own").replace("${URL}", "own"))
    nothing = {"env" if field == "env_file" else field: None}
    for named in ({field: own}, {"drop": [name]}, nothing):
        write(copy, production, named)
        assert not has_production_s(copy)


@pytest.mark.parametrize("copy", COPIES)
def test_one_refusal_lists_everything_and_prints_the_entry_that_resolves_it(copy):
    production = {"env": {"A": "live", "B": "live"}, "secrets": ["source=live,target=k,mode=0400"]}
    write(copy, production)
    with pytest.raises(FileError, match="variable A\nthe variable B\nthe secret live") as refusal:
        config_of(copy)
    entry = YAML().load(refusal.value.message.partition("values of its own:\n")[2])
    for key in ("environments", copy.partition("/")[0], "functions", "app", "dev"):
        entry = entry.get(key, entry)
    write(copy, production, entry)
    assert (has_production_s(copy), config_of(copy).secrets[0].mode) == (False, 0o400)


@pytest.mark.parametrize("copy", COPIES)
def test_an_option_names_a_variable_but_a_variable_without_a_value_doesn_t(copy):
    Path(".env").write_text("DB=live\n")
    write(copy, {"env": ["DB"]}, {"env": {"DB": None}})
    with pytest.raises(FileError, match="the variable DB"):
        config_of(copy)
    assert config_of(copy, env=["DB=own"]).env == {"DB": "own"}


@pytest.mark.parametrize("copy", COPIES)
def test_a_variable_replaces_a_secret_beside_an_inherited_one(copy):
    secrets = ["live,type=env,target=DB", "font"]
    write(copy, {"secrets": secrets}, {"env": {"DB": "own"}, "inherit": ["font"]})
    config = config_of(copy)
    assert (config.env, [secret.source for secret in config.secrets]) == ({"DB": "own"}, ["font"])


def test_an_inherited_network_has_no_aliases():
    write("staging", {"networks": ["name=db,alias=api"]}, {"inherit": ["db"]})
    assert [(each.name, each.aliases) for each in config_of("staging").networks] == [("db", ())]


@pytest.mark.parametrize("entry", [None, {"inherit": ["data", "/data"]}, {"mounts": [VOLUME]}])
@pytest.mark.parametrize("options", ["", ",ro", ",volume-opt=device=:/live"])
@pytest.mark.parametrize(
    ("copy", "volume"),
    [
        ("staging", "data-staging"),
        ("preview/1", "data-1"),
        ("dev swarm", "data.dev"),
        ("run swarm", "data.run"),
    ],
)
def test_a_copy_never_mounts_a_volume_of_production(copy, volume, options, entry):
    write(copy, {"mounts": [VOLUME + options]}, entry)
    for config in (config_of(copy), config_of(copy, mount=[VOLUME])):
        assert [(mount.source, mount.volume_options) for mount in config.mounts] == [(volume, {})]


def test_an_environment_keeps_the_volume_that_only_its_entry_names():
    write("staging", {"mounts": [VOLUME]}, {"mounts": ["source=mine,target=/data"]})
    assert config_of("staging").mounts[0].source == "mine"


@pytest.mark.parametrize("copy", [copy for copy in COPIES if copy != "run"])
def test_a_copy_calls_others_only_if_its_entry_says_so(copy):
    write(copy, {})
    assert {*config_of(copy).may_call} <= {"app", "funker.jobs"}
    write(copy, {}, {"may_call": ["bill"]})
    assert config_of(copy).may_call == ("bill",)


@pytest.mark.parametrize(
    "section",
    ["a", ["a"], {"timeout": "soon"}, {"dev": {}}, {"secrets": {"a": "b"}}, {"drop": "A"}],
)
def test_a_mistake_in_a_dev_section_has_its_position_and_stops_no_deploy(section):
    write("dev", {}, section)
    with pytest.raises(FileError, match=r"functions\.app\.dev"):
        config_of("dev")
    assert select_functions(Request("")).only().name == "app"


def test_only_a_copy_can_drop_something():
    write("dev", {"drop": ["DB"]})
    with pytest.raises(FileError, match="drop: no such setting"):
        config_of("dev")


@pytest.fixture
def answer(monkeypatch):
    monkeypatch.setattr(output, "can_ask", lambda: True)
    return lambda text: monkeypatch.setattr("sys.stdin", io.StringIO(text))


ASKED = """\
# The shop.
name: shop
functions:
  app: {source: app, env: {A: live, B: live, C: '1.10'}}  # the only one
environments:
  staging: {suffix: -staging}
"""


@pytest.mark.parametrize("copy", COPIES)
def test_the_answers_on_a_terminal_become_the_entry(copy, answer):
    Path("funker.yaml").write_text(ASKED)
    answer("o\n${URL}/own\nd\ni\n")
    for _ in range(2):  # the second time, nothing is asked
        assert config_of(copy).env == {"A": "postgres://live/own", "C": "1.10"}
    text = Path("funker.yaml").read_text()
    assert ("# The shop." in text, "# the only one" in text) == (True, True)
    assert select_functions(Request("")).only().config.env["A"] == "live"


@pytest.mark.parametrize("answers", ["d\n\n", "d\no\n", "d\nyes\n"])
def test_an_unfinished_dialogue_changes_nothing(answers, answer):
    Path("funker.yaml").write_text(ASKED)
    answer(answers)
    with pytest.raises(UsageError, match="nothing was done"):
        config_of("staging")
    assert Path("funker.yaml").read_text() == ASKED


def test_a_file_with_aliases_isn_t_edited(answer):
    Path("funker.yaml").write_text(ASKED + "x-a: &a {}\nx-b: *a\n")
    answer("i\ni\ni\n")
    with pytest.raises(FileError, match="the variable A"):
        config_of("staging")


def test_an_environment_can_be_removed_without_an_entry(run_cli, fake_backend):
    write("staging", {})
    assert run_cli("deploy", "--environment", "staging")[0] == 0
    write("staging", {"env": {"DB": "live"}})
    assert run_cli("deploy", "--environment", "staging")[0] == 2
    assert run_cli("rm", "-y", "--environment", "staging")[:2] == (0, "app-staging\n")


@pytest.mark.parametrize("is_removed", [False, True])
def test_another_project_s_volume_must_be_external(run_cli, fake_backend, is_removed):
    blog = {"name": "blog", "functions": {"blog": {"source": "app", "mounts": [VOLUME]}}}
    write("staging", {"mounts": [VOLUME]})
    assert run_cli("deploy")[0] == 0
    if is_removed:
        assert run_cli("rm", "-y", "app")[0] == 0
    write("staging", {}, **blog)
    code, _, err = run_cli("deploy")
    assert (code, "the volume data belongs to the project shop" in err) == (2, True)
    write("staging", {}, **blog, volumes={"data": {"external": True}})
    assert run_cli("deploy")[0] == 0
    write("staging", {"mounts": [VOLUME]})
    assert run_cli("deploy")[0] == 0


@pytest.mark.parametrize("first", [(), ("--environment", "staging")])
def test_production_and_a_copy_share_no_volume_that_the_file_doesn_t_show(
    run_cli, fake_backend, first
):
    second = () if first else ("--environment", "staging")
    write("staging", {})
    assert run_cli("deploy", "--mount", VOLUME, *first)[0] == 0
    code, _, err = run_cli("deploy", "--mount", VOLUME, *second)
    assert (code, "the volume data belongs to" in err) == (2, True)


def test_an_environment_doesn_t_lose_a_volume_that_only_it_has_used(run_cli, fake_backend):
    write("staging", {}, {"mounts": [VOLUME]})
    assert run_cli("deploy", "--environment", "staging")[0] == 0
    write("staging", {"mounts": [VOLUME]})
    code, _, err = run_cli("deploy", "--environment", "staging")
    assert (code, "app-staging would lose its volume data" in err) == (2, True)


def test_init_writes_an_entry_with_which_dev_gets_nothing_of_the_deploy(run_cli, fake_backend):
    assert run_cli("deploy", "app", "-e", "DB=live", "--secret", "live")[0] == 0
    assert run_cli("init")[0] == 0
    assert YAML().load(Path("funker.yaml"))["functions"]["app"]["dev"] == {"drop": ["DB", "live"]}
    assert not has_production_s("dev")
