"""`funker deploy` in a project, and which functions belong to a project."""

from __future__ import annotations

import ast
import json
import threading
import time
from pathlib import Path

import jsonschema_rs
import pytest
from ruamel.yaml import YAML

from funker.backends.errors import DeployFailed
from funker.cli.exit_codes import CHANGES_PENDING
from funker.names.canaries import canary_of
from funker.spec import FunctionSpec
from funker.spec.canary import as_canary
from funker.spec.environments import PROJECT_LABEL
from tests.unit.cli.fake_backend import IMAGE

SHOP = """\
name: shop
functions:
  thumb: {source: functions/thumb, timeout: 5s}
  resize: {source: functions/resize}
"""


@pytest.fixture
def shop(memory, tmp_path, monkeypatch):
    """A project with two functions, on a backend with functions of other projects."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FUNKER_BASE", raising=False)  # set for tests with an engine
    for name in ("thumb", "resize"):
        place = tmp_path / "functions" / name
        place.mkdir(parents=True)
        (place / "handler.py").write_text("def handle(): ...\n")
    Path("funker.yaml").write_text(SHOP)
    return memory


def change(old, new):
    text = Path("funker.yaml").read_text()
    assert old in text
    Path("funker.yaml").write_text(text.replace(old, new))


def test_all_functions_of_the_file_are_deployed(typed, shop):
    code, out, err = typed("deploy", "--timeout", "9s", "-m", "first")
    assert (code, out) == (0, "thumb\nresize\n")
    assert "resize created: 1 replica" in err
    assert {*shop.deployed()} == {"add", "echo", "thumb", "resize"}
    assert shop.deployed()["thumb"].timeout == 9, "a flag is for all, and comes last"
    assert shop.versions("thumb")[0].about.message == "first"
    assert typed("deploy")[2].count("updated") == 2
    assert "2 functions unchanged" in typed("deploy")[2]


@pytest.mark.parametrize("word", ["thumb", "functions/thumb", "./functions/thumb/"])
def test_a_function_is_named_as_the_file_or_its_place_has_it(typed, shop, word):
    assert typed("deploy", word)[:2] == (0, "thumb\n")
    assert shop.deployed()["thumb"].timeout == 5
    assert "resize" not in shop.deployed()


def test_what_is_no_function_of_the_project_is_deployed_as_ever(typed, shop):
    place = Path("other")
    place.mkdir()
    (place / "handler.py").write_text("def handle(): ...\n")
    assert typed("deploy", "other")[:2] == (0, "other\n")
    assert PROJECT_LABEL not in shop.deployed()["other"].labels
    assert typed("deploy", "--image", "add:1", "thumb")[:2] == (0, "thumb\n")
    assert typed("deploy", "tumb")[0] == 2


def test_a_dry_run_shows_what_would_change_and_says_so(typed, shop):
    code, out, _ = typed("deploy", "--dry-run")
    assert code == CHANGES_PENDING
    assert "+ thumb  (new)\n    image: thumb:memory\n    timeout: 5s\n" in out
    assert "thumb" not in shop.deployed()
    typed("deploy")
    assert typed("deploy", "--dry-run")[:2] == (0, "  thumb  (unchanged)\n  resize  (unchanged)\n")
    change("timeout: 5s", "replicas: 2")
    code, out, _ = typed("deploy", "--dry-run", "thumb")
    assert (code, out) == (
        CHANGES_PENDING,
        "~ thumb\n    timeout: 5s → (default)\n    replicas: (default) → 2\n",
    )
    code, out, _ = typed("deploy", "--dry-run", "--json")
    (thumb, resize) = json.loads(out)
    assert (thumb["change"], resize["change"]) == ("update", "unchanged")
    assert thumb["differences"][0] == {"path": "timeout", "before": "5s", "after": None}


def test_what_left_the_file_goes_if_it_is_to(typed, shop):
    typed("deploy")
    change("  resize: {source: functions/resize}\n", "")
    assert typed("deploy")[0] == 0
    assert "resize" in shop.deployed()
    code, out, _ = typed("deploy", "--prune", "--dry-run")
    assert (code, out.splitlines()[-1]) == (CHANGES_PENDING, "- resize  (to be removed)")
    assert typed("deploy", "--prune")[0] == 0
    assert {*shop.deployed()} == {"add", "echo", "thumb"}


@pytest.mark.parametrize("environment", [True, False])
def test_pruning_touches_nobody_else(typed, shop, environment):
    change("functions:", "environments: {test: {suffix: -test}}\nfunctions:")
    words = ("--environment", "test") if environment else ()
    assert typed("deploy")[0] == typed("deploy", "--environment", "test")[0] == 0
    before = {*shop.deployed()}
    assert before >= {"thumb", "thumb-test"}
    change("  resize: {source: functions/resize}\n", "")
    assert typed("deploy", "--prune", *words)[0] == 0
    assert before - {*shop.deployed()} == {"resize-test" if environment else "resize"}


def test_a_function_of_another_project_is_taken_over_by_name_only(typed, shop):
    typed("deploy")
    change("name: shop", "name: other")
    code, _, err = typed("deploy")
    assert code != 0
    assert "thumb belongs to the project shop" in err
    assert "thumb would fail" in typed("deploy", "--dry-run")[2]
    assert typed("deploy", "thumb")[0] == 0
    assert shop.deployed()["thumb"].labels[PROJECT_LABEL] == "other"


def test_a_misspelled_function_is_named_with_the_one_that_was_meant(typed, shop):
    code, _, err = typed("deploy", "thumb", "resise")
    assert code == 2
    assert "has no function resise" in err
    assert "Did you mean resize?" in err


def test_pruning_needs_to_know_whose_they_are(typed, shop):
    assert "--prune doesn't work for single functions" in typed("deploy", "--prune", "thumb")[2]
    change("name: shop\n", "")
    assert "`name: shop`" in typed("deploy", "--prune")[2]
    assert "there is no funker.yaml" in typed("deploy", "--image", "a", "a", "--prune")[2]


@pytest.mark.parametrize(
    ("thumb", "problem"),
    [
        ("source: functions", "handler"),
        ("source: functions/thumb, secrets: [lost]", "secrets.lost.file: can't read"),
        ("source: functions/thumb, http_host: page.test", "the dashboard has it"),
        ("""source: functions/thumb, checks: ["x='1"]""", "functions.thumb.checks: can't read"),
    ],
)
def test_nothing_changes_unless_all_functions_are_valid(typed, shop, thumb, problem):
    shop.host_of_page = "page.test"
    Path("token").write_text("s3cret")
    change("functions:", "secrets: {token: {file: token}, lost: {file: lost}}\nfunctions:")
    change("functions/resize}", "functions/resize, secrets: [token]}")
    change("source: functions/thumb, timeout: 5s", thumb)
    code, out, err = typed("deploy")
    assert (code, out) == (2, "")
    assert "thumb failed:\nerror: " in err
    assert problem in err
    assert "nothing was deployed" in err
    assert ({*shop.deployed()}, shop.contents()) == ({"add", "echo"}, set())
    assert not shop.pending_deploys()


@pytest.fixture
def failing(shop, monkeypatch):
    """The names of the functions whose replicas don't come up."""
    names = set()
    deploy = shop.deploy

    def deploy_unless_failing(spec, **options):
        if spec.name in names:
            raise DeployFailed(f"{spec.name} exits before it is ready")
        return deploy(spec, **options)

    monkeypatch.setattr(shop, "deploy", deploy_unless_failing)
    return names


def incomplete(typed):
    """Return the functions that `ls` shows as incomplete."""
    functions = json.loads(typed("ls", "--json")[1])
    kinds = {item["name"]: [trouble["kind"] for trouble in item["troubles"]] for item in functions}
    return {name for name in kinds if "incomplete" in kinds[name]}


def test_a_deploy_that_fails_halfway_says_what_changed_and_ls_agrees(typed, shop, failing):
    typed("deploy")
    failing.add("thumb")
    code, out, err = typed("deploy", "--timeout", "9s")
    assert (code, out) == (1, "resize\n")
    assert "the deploy is incomplete. Changed: resize. Failed: thumb" in err
    _, out, err = typed("ls")
    assert "the project shop is incomplete: its last deploy has not finished for thumb" in err
    assert "incomplete: not updated" in out
    assert typed("deploy", "resize")[0] == 0
    assert incomplete(typed) == {"thumb", "resize"}


@pytest.mark.parametrize("remedy", ["deploy", "by name", "revert", "leave out", "rm"])
def test_an_environment_is_complete_again_after(typed, shop, failing, remedy):
    typed("deploy")
    failing.add("thumb")
    change("timeout: 5s", "timeout: 6s")
    assert typed("deploy")[0] == 1
    assert incomplete(typed) == {"thumb", "resize"}
    failing.clear()
    if remedy == "revert":
        change("timeout: 6s", "timeout: 5s")
    elif remedy == "leave out":
        change("  thumb: {source: functions/thumb, timeout: 6s}\n", "")
    commands = {"by name": ("deploy", "thumb"), "rm": ("rm", "-y", "thumb")}
    assert typed(*commands.get(remedy, ("deploy",)))[0] == 0
    assert not incomplete(typed)
    assert not shop.pending_deploys()


def test_a_preview_that_lacks_a_function_is_listed_as_incomplete(typed, shop, failing):
    typed("deploy")
    failing.add("thumb-42")
    assert typed("deploy", "--environment", "preview/42")[0] == 1
    (row,) = [line for line in typed("ls")[1].splitlines() if "shop/preview/42" in line]
    assert "incomplete" in row
    assert incomplete(typed) == {"resize-42"}
    assert typed("rm", "-y", "--environment", "preview/42")[0] == 0
    assert not shop.pending_deploys()


def test_functions_are_marked_before_the_first_one_changes(typed, shop, monkeypatch):
    """So a deploy that is killed leaves its marks."""
    marks = {}
    deploy = shop.deploy

    def deploy_and_record(spec, **options):
        marks.setdefault("first", {*shop.pending_deploys()})
        return deploy(spec, **options)

    monkeypatch.setattr(shop, "deploy", deploy_and_record)
    assert typed("deploy")[0] == 0
    assert (marks["first"], shop.pending_deploys()) == ({"thumb", "resize"}, {})


def test_a_function_named_like_a_canary_is_an_ordinary_one(typed, shop):
    assert typed("deploy", "--image", "other:1", "thumb--next")[0] == typed("deploy")[0] == 0
    other = shop.deployed()["thumb--next"]
    shop.up({})
    assert typed("deploy", "--timeout", "6s", "--prune")[0] == 0
    for flags in (("--check", "x=1"), ("--canary", "10%")):
        code, _, err = typed("deploy", "thumb", "--timeout", "7s", *flags)
        assert (code, "need the name thumb--next, which another function has" in err) == (2, True)
    assert typed("rollback", "thumb")[0] == typed("rm", "-y", "thumb")[0] == 0
    assert shop.deployed()["thumb--next"] == other


def test_a_canary_is_neither_pruned_nor_replaced_but_goes_with_the_next_version(typed, shop):
    typed("deploy")
    shop.deploy(as_canary(shop.deployed()["thumb"].changed(timeout=7), 0.2))
    assert "to be removed" not in typed("deploy", "--prune", "--dry-run")[1]
    assert "is the canary of thumb" in typed("deploy", "--image", "other:1", "thumb--next")[2]
    assert typed("deploy", "--prune", "--timeout", "6s")[0] == 0
    assert "thumb--next" not in shop.deployed()


def test_who_was_faster_is_not_overwritten(typed, shop, monkeypatch):
    typed("deploy")
    prepare = shop.prepare

    def slowly(source, **options):
        """Prepare an image while another user deploys `thumb`."""
        if source.name == "thumb":
            shop.specs["thumb"] = FunctionSpec(name="thumb", image=IMAGE, timeout=77)
        return prepare(source, **options)

    monkeypatch.setattr(shop, "prepare", slowly)
    change("timeout: 5s", "timeout: 6s")
    code, _, err = typed("deploy")
    assert code == 1
    assert "thumb was changed by another command since this deploy began" in err
    assert shop.deployed()["thumb"].timeout == 77


def test_a_secret_s_file_doesn_t_get_into_an_image(typed, shop):
    place = Path("functions/thumb")
    Path("funker.yaml").write_text(
        "secrets: {token: {file: functions/thumb/token}}\n"
        "functions: {thumb: {source: functions/thumb, secrets: [token]}}\n"
    )
    (place / "token").write_text("s3cret")
    code, _, err = typed("deploy")
    assert code == 2
    assert "funker.yaml:1:25: secrets.token.file: the file is part of the function's source" in err
    (place / ".dockerignore").write_text("token\n")
    assert typed("deploy")[:2] == (0, "thumb\n")


def test_what_was_given_up_stays_so(typed, shop):
    typed("deploy")
    change("timeout: 5s", "timeout: 6s")
    typed("deploy")
    assert typed("rollback", "thumb")[:2] == (0, "thumb\n")
    assert shop.deployed()["thumb"].timeout == 5
    code, _, err = typed("deploy")
    assert code == 0
    assert "thumb was not changed: this is its version 2, which was rolled back" in err
    assert shop.deployed()["thumb"].timeout == 5
    code, out, _ = typed("deploy", "--dry-run")
    assert (code, out.splitlines()[0]) == (0, "! thumb  (left as it is)")
    assert typed("deploy", "thumb")[0] == 0
    assert shop.deployed()["thumb"].timeout == 6


def test_versions_are_listed_and_compared(typed, shop):
    typed("deploy", "-m", "one")
    typed("deploy", "--timeout", "7s", "thumb")
    typed("rollback", "thumb", "-m", "slow")
    lines = typed("versions", "thumb")[1].splitlines()
    assert [line.split()[0] for line in lines] == ["VERSION", "3", "2", "1"]
    assert "back to 1; slow" in lines[1]
    assert "rolled back" in lines[2]
    assert json.loads(typed("versions", "thumb", "--json")[1])[1]["given_up"]
    assert typed("diff", "thumb")[:2] == (0, "timeout: 7s → 5s\n")
    assert typed("diff", "thumb", "1", "2")[:2] == (0, "timeout: 5s → 7s\n")
    assert typed("diff", "thumb", "1", "9")[0] == 2
    assert typed("rollback", "nobody")[0] == 127


def test_config_shows_what_is_meant(typed, shop):
    change(
        "functions:", "environments: {test: {suffix: -test, defaults: {env: {A: 1}}}}\nfunctions:"
    )
    code, out, _ = typed("config", "thumb", "--environment", "test", "--json")
    assert code == 0
    assert json.loads(out) == {
        "name": "shop",
        "functions": {
            "thumb-test": {"source": "functions/thumb", "timeout": "5s", "env": {"A": "1"}}
        },
    }


def test_editors_know_what_the_reference_says(typed):
    schema = json.loads(typed("config", "--schema")[1])
    settings = schema["$defs"]["Function"]["properties"]
    assert settings["timeout"]["description"].startswith("Execution timeout of a call")
    reference = Path(__file__).resolve().parents[3] / "docs/reference/funker.yaml"
    content = YAML(typ="safe", pure=True).load(reference)
    validator = jsonschema_rs.validator_for(schema)
    validator.validate(content)
    content["functions"]["thumbnail"]["tiemout"] = "5s"
    assert not validator.is_valid(content)


def test_a_first_file_has_what_lies_there_and_what_runs(typed, shop):
    typed("deploy", "thumb", "--env", "A=1")
    Path("funker.yaml").unlink()
    assert typed("init")[:2] == (0, "funker.yaml\n")
    functions = json.loads(typed("config", "--json")[1])["functions"]
    assert functions["thumb"] == {"source": "functions/thumb", "timeout": "5s", "env": {"A": "1"}}
    assert functions["resize"] == {"source": "functions/resize", "hide_errors": True}
    assert functions["add"] == {"image": IMAGE, "replicas": 1}
    assert typed("deploy", "--dry-run", "thumb")[:2] == (0, "  thumb  (unchanged)\n")
    assert typed("init")[0] == 2


def test_the_hint_for_what_was_given_up_names_the_environment(typed, shop):
    Path("token").write_text("s3cret")
    change("functions:", ENVIRONMENTS)
    typed("deploy", "--environment", "test")
    change("timeout: 5s", "timeout: 6s")
    typed("deploy", "--environment", "test")
    typed("rollback", "thumb-test")
    told = typed("deploy", "--environment", "test")[2]
    assert "`funker deploy thumb-test --environment test`" in told
    assert typed("deploy", "thumb-test", "--environment", "test")[0] == 0
    assert shop.deployed()["thumb-test"].timeout == 6


def test_a_first_file_has_nothing_of_other_projects(typed, shop, tmp_path, monkeypatch):
    typed("deploy")
    (tmp_path / "elsewhere" / "pay").mkdir(parents=True)
    (tmp_path / "elsewhere" / "pay" / "handler.py").write_text("def handle(): ...\n")
    assert typed("init", "elsewhere")[0] == 0
    text = (tmp_path / "elsewhere" / "funker.yaml").read_text()
    assert "pay:" in text
    assert "thumb:" not in text


def test_an_address_moves_within_a_project_but_is_never_taken_from_others(typed, shop):
    change("{source: functions/resize}", "{source: functions/resize, http_host: a.b}")
    assert typed("deploy")[0] == 0
    change(", http_host: a.b", "")
    change("timeout: 5s", "http_host: a.b")
    assert "it belongs to resize" in typed("deploy", "thumb")[2]
    assert typed("deploy")[0] == 0
    refused = "resize can't have the address a.b: it belongs to thumb"
    code, _, err = typed("rollback", "resize")
    assert (code, refused in err) == (2, True)
    change("  resize: {", "  echo: {http_host: a.b, ")
    change("http_host: a.b}", "timeout: 5s}")
    for words in (["--dry-run"], ["--canary", "10%"], []):
        shop.up({})
        code, _, err = typed("deploy", "echo", *words)
        assert (code, "echo can't have the address a.b" in err) == (2, True), words
    assert typed("deploy")[0] == 0
    assert shop.find("echo").http == {"host": "a.b"}


@pytest.mark.parametrize("version", [None, 1])
def test_a_rollback_while_a_new_version_is_tried_takes_that_back(typed, shop, version):
    typed("deploy", "thumb")
    typed("deploy", "thumb", "--timeout", "6s")
    present, tried = shop.deployed()["thumb"], 7
    shop.deploy(as_canary(present.changed(timeout=tried), 0.2))
    assert typed("rollback", "thumb", *([str(version)] if version else []))[:2] == (0, "thumb\n")
    left = 5 if version else 6
    assert shop.deployed()["thumb"].timeout == left
    assert canary_of("thumb") not in shop.deployed()
    change("timeout: 5s", f"timeout: {tried}s")
    assert "which was rolled back" in typed("deploy")[2]
    assert shop.deployed()["thumb"].timeout == left


def test_a_function_s_own_file_counts_where_there_is_no_project(
    typed, memory, tmp_path, monkeypatch
):
    (tmp_path / "thumb").mkdir()
    (tmp_path / "thumb" / "handler.py").write_text("def handle(): ...\n")
    (tmp_path / "thumb" / "funker.yaml").write_text("timeout: 5s\npublic: true\n")
    assert typed("deploy", str(tmp_path / "thumb"), "--no-public")[:2] == (0, "thumb\n")
    assert (memory.deployed()["thumb"].timeout, memory.deployed()["thumb"].public) == (5, False)
    monkeypatch.chdir(tmp_path / "thumb")
    assert typed("deploy")[:2] == (0, "thumb\n")
    assert memory.deployed()["thumb"].public


def test_a_variable_that_isn_t_set_is_told_wherever_a_function_gets_it(
    typed, memory, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    Path("thumb").mkdir()
    Path("thumb/handler.py").write_text("def handle(): ...\n")
    told = "the variable API_KEY isn't set and is left out"
    assert told in typed("deploy", "thumb", "-e", "API_KEY")[2]
    Path("thumb/funker.yaml").write_text("env: [API_KEY, A: $B]\n")
    said = typed("deploy", "thumb")[2]
    assert f"thumb/funker.yaml:1:6: env: {told}" in said
    assert "thumb/funker.yaml: the variable B isn't set and counts as empty" in said
    Path("funker.yaml").write_text("functions: {thumb: {source: thumb}}\n")
    for words in (["config"], ["deploy", "--dry-run"], ["deploy"]):
        assert f"thumb/funker.yaml:1:6: env: {told}" in typed(*words)[2]
    monkeypatch.setenv("API_KEY", "abc")
    assert "API_KEY" not in typed("deploy")[2]
    assert memory.deployed()["thumb"].env == {"API_KEY": "abc", "A": ""}


ENVIRONMENTS = """\
environments:
  test: {suffix: -test}
  same: {defaults: {timeout: 9s}}
secrets: {token: {file: ./token}}
defaults: {secrets: [token]}
functions:"""


def test_rm_removes_an_environment_with_its_contents(typed, shop):
    Path("token").write_text("s3cret")
    change("functions:", ENVIRONMENTS)
    assert typed("deploy")[0] == typed("deploy", "--environment", "test")[0] == 0
    assert shop.contents() == {"shop_token", "shop-test_token"}
    assert typed("rm", "-y", "resize", "--environment", "test")[:2] == (0, "resize-test\n")
    change("  resize: {source: functions/resize}\n", "")
    assert typed("deploy", "--environment", "test")[0] == 0
    code, _, err = typed("rm", "--environment", "test")
    assert (code, "Remove thumb-test: this needs confirmation" in err) == (2, True)
    assert typed("rm", "-y", "--environment", "test")[:2] == (0, "thumb-test\n")
    assert {*shop.deployed()} == {"add", "echo", "thumb", "resize"}
    assert shop.contents() == {"shop_token"}
    code, _, err = typed("rm", "-y", "--environment", "test")
    assert (code, "test has no functions" in err) == (0, True)


def test_each_branch_has_a_preview_of_its_own(typed, shop, monkeypatch):
    change(
        "functions:",
        'environments: {preview: {suffix: "-${BRANCH}"}}\n'
        "secrets: {token: {environment: BRANCH}}\ndefaults: {secrets: [token]}\nfunctions:",
    )

    def preview(branch, *words):
        monkeypatch.setenv("BRANCH", branch)
        return typed(*words, "--environment", "preview")

    branches = ("a", "b-a", "red")
    for branch in branches:
        assert preview(branch, "deploy")[0] == 0
    previews = {f"{name}-{branch}" for name in ("thumb", "resize") for branch in branches}
    assert {*shop.deployed()} == {"add", "echo"} | previews
    assert shop.contents() == {f"shop-preview-{branch}_token" for branch in branches}
    change("  resize: {source: functions/resize}\n", "")
    assert preview("a", "deploy", "--prune")[0] == 0
    assert {*shop.deployed()} == {"add", "echo"} | previews - {"resize-a"}
    assert preview("a", "rm", "-y")[:2] == (0, "thumb-a\n")
    assert {*shop.deployed()} == {"add", "echo"} | previews - {"resize-a", "thumb-a"}
    assert shop.contents() == {"shop-preview-b-a_token", "shop-preview-red_token"}


@pytest.mark.parametrize(
    ("suffix", "branch", "told"),
    [
        ("-${BRANCH}", "", '"-${BRANCH}" is "-" here, because a variable is empty'),
        ("-${BRANCH}", None, '"-${BRANCH}" is "-" here, because a variable is empty'),
        ("${BRANCH}", "", '"${BRANCH}" is "" here, because a variable is empty'),
        ("-x-${BRANCH}", "", '"-x-${BRANCH}" is "-x-" here'),
        ("-${BRANCH}", "Feature/X", "like `thumb-feature-x`"),
        ("-${BRANCH}", "x" * 60, "at most 63 are allowed"),
    ],
)
def test_a_preview_without_a_suffix_isn_t_production(
    typed, shop, monkeypatch, suffix, branch, told
):
    typed("deploy")
    before = shop.deployed()
    change("functions:", f'environments: {{preview: {{suffix: "{suffix}"}}}}\nfunctions:')
    monkeypatch.delenv("BRANCH", raising=False)
    if branch is not None:
        monkeypatch.setenv("BRANCH", branch)
    for words in (["deploy"], ["deploy", "--prune"], ["rm", "-y"], ["config"]):
        code, _, err = typed(*words, "--environment", "preview")
        assert (code, told in err) == (2, True), err
        assert "funker.yaml:2:34: environments.preview.suffix: " in err
    assert shop.deployed() == before


def test_a_suffix_may_be_empty_on_purpose(typed, shop, monkeypatch):
    monkeypatch.delenv("COPY", raising=False)
    change("functions:", 'environments: {ci: {suffix: "${COPY:+-$COPY}"}}\nfunctions:')
    assert typed("deploy", "--environment", "ci")[:2] == (0, "thumb\nresize\n")


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--environment", "same"), "neither a suffix nor a context"),
        (("--environment", "tset"), "Did you mean test?"),
        (("--environment", "test", "add"), "test has no function add"),
        ((), "the function's name is missing"),
    ],
)
def test_rm_says_why_it_removes_nothing(typed, shop, words, said):
    change("functions:", ENVIRONMENTS)
    before = {*shop.deployed()}
    code, _, err = typed("rm", "-y", *words)
    assert (code != 0, said in err) == (True, True), err
    assert {*shop.deployed()} == before


STAGES = """\
environments:
  staging: {defaults: {env: {DATABASE: staging}}}
  live: {}
  test: {suffix: -test}
functions:"""


@pytest.mark.parametrize("project_name", ["name: shop\n", ""])
@pytest.mark.parametrize(
    ("first", "second", "hint"),
    [
        ((), ("--environment", "staging"), "staging a `suffix` or a `context`"),
        (("--environment", "staging"), (), "Add `--environment staging`"),
        (("--environment", "staging"), ("--environment", "live"), "live a `suffix` or a `context`"),
    ],
)
def test_an_environment_replaces_another_one_s_function_only_by_name(
    typed, shop, project_name, first, second, hint
):
    change("name: shop\nfunctions:", project_name + STAGES)
    assert typed("deploy", *first)[0] == typed("deploy", *first, "--timeout", "7s")[0] == 0
    before = shop.deployed()
    for flags in ((), ("--dry-run",), ("--prune",) if project_name else ()):
        code, _, err = typed("deploy", *second, *flags)
        assert (code, hint in err) == (2, True), err
    assert shop.deployed() == before
    assert typed("deploy", "thumb", "resize", *second)[0] == 0
    assert typed("deploy", *second)[0] == 0
    assert shop.deployed()["thumb"].timeout == 5


def test_the_environment_variable_doesn_t_replace_production_either(typed, shop, monkeypatch):
    change("functions:", STAGES)
    typed("deploy")
    monkeypatch.setenv("FUNKER_ENVIRONMENT", "staging")
    assert "thumb belongs to the project shop" in typed("deploy")[2]
    assert "now belongs to the environment staging" in typed("deploy", "thumb", "--dry-run")[2]
    assert shop.deployed()["thumb"].env == {}
    assert "and now belongs to the environment staging" in typed("deploy", "thumb")[2]


def test_a_suffix_doesn_t_reach_a_function_of_production(typed, shop):
    change("functions:", STAGES + "\n  thumb-test: {source: functions/thumb}")
    typed("deploy")
    assert "thumb-test belongs to the project shop" in typed("deploy", "--environment", "test")[2]
    assert shop.deployed()["thumb-test"].labels[PROJECT_LABEL] == "shop"


@pytest.mark.parametrize(
    ("flags", "owner"),
    [((), "shop"), (("--environment", "live"), "shop/live"), (("--environment", "staging"), None)],
)
def test_functions_without_a_project_are_adopted_except_by_another_stage(typed, shop, flags, owner):
    Path("funker.yaml").unlink()
    assert typed("deploy", "functions/thumb", "--env", "DATABASE=production")[0] == 0
    assert typed("init")[0] == 0
    functions = Path("funker.yaml").read_text().partition("\nfunctions:")[2]
    Path("funker.yaml").write_text(f"name: shop\n{STAGES}{functions}")
    assert typed("deploy", *flags)[0] == (0 if owner else 2)
    assert shop.deployed()["thumb"].labels.get(PROJECT_LABEL) == owner
    assert shop.deployed()["thumb"].env == {"DATABASE": "production"}


def test_a_project_keeps_its_functions_when_it_gets_a_name(typed, shop):
    change("name: shop\nfunctions:", STAGES)
    for name in ("", "name: shop\n"):
        change("environments:", name + "environments:")
        for environment in ("staging", "test"):
            assert typed("deploy", "--environment", environment)[0] == 0


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        (("deploy", "--env", "staging"), "staging"),
        (("deploy", "-e", "test"), "test"),
        (("deploy", "--env=stage"), "staging"),
        (("deploy", "--env", "shop/staging"), "staging"),
        (("deploy", "--env", "preview/42"), "preview/42"),
        (("deploy", "thumb", "--env", "staging"), "staging"),
        (("deploy", "--prune", "--env", "staging"), "staging"),
        (("deploy", "--key", "ci.key", "--env", "staging"), "staging"),
        (("deploy", "--image", "thumb:2", "thumb", "--env", "staging"), "staging"),
        (("dev", "--env", "staging"), "staging"),
    ],
)
def test_env_with_the_name_of_an_environment_is_refused(typed, shop, monkeypatch, words, meant):
    monkeypatch.setenv("test", "a variable with this name changes nothing")
    change("functions:", STAGES)
    code, _, err = typed(*words)
    assert (code, f"Use `--environment {meant}`" in err) == (2, True), err
    assert {*shop.deployed()} == {"add", "echo"}


def test_variables_may_resemble_environments(typed, shop, monkeypatch):
    monkeypatch.setenv("stage", "2")
    monkeypatch.delenv("STAGING", raising=False)
    change("functions:", STAGES)
    assert typed("deploy", "-e", "staging=1", "-e", "stage", "-e", "STAGING")[0] == 0
    assert shop.deployed()["thumb"].env == {"staging": "1", "stage": "2"}


def test_the_threads_of_a_deploy_never_parse_python_at_the_same_time(typed, shop, monkeypatch):
    for name in ("thumb", "resize"):
        code = "def handle(sizes: list[int]): ...\n"
        Path(f"functions/{name}/handler.py").write_text(code)
    parse, parsing, overlaps = ast.parse, threading.Lock(), []

    def parse_slowly(*arguments, **options):
        overlaps.append(parsing.locked())
        with parsing:
            time.sleep(0.02)  # lets the other thread reach its call
            return parse(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(ast, "parse", parse_slowly)
        assert typed("deploy")[0] == 0
    assert len(overlaps) >= 4
    assert not any(overlaps)


@pytest.mark.parametrize("name", ["funker", "funker-router", "funker-gateway"])
def test_only_an_existing_function_may_have_a_name_of_the_controller(typed, shop, name):
    code, _, err = typed("deploy", "--image", "a:1", name)
    assert (code, f"{name} is reserved" in err, name in shop.deployed()) == (2, True, False)
    shop.specs[name] = FunctionSpec(name=name, image=IMAGE)
    code, _, err = typed("deploy", "--image", "a:1", name)
    assert (code, f"warning: {name} is reserved" in err) == (0, True)


def test_users_can_t_set_the_labels_of_owners_and_canaries(typed, shop):
    code, _, err = typed("deploy", "--image", "a:1", "a", "--label", f"{PROJECT_LABEL}=shop")
    assert (code, f"{PROJECT_LABEL} is reserved" in err) == (2, True)
    change("timeout: 5s", "labels: {io.funker.canary: x}")
    assert "functions.thumb.labels: io.funker.canary is reserved" in typed("deploy")[2]
