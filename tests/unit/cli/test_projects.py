"""`funker deploy` in a project, and which functions belong to a project."""

from __future__ import annotations

import json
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
def shop(fake_backend, tmp_path, monkeypatch):
    """A project with two functions, on a backend with functions of other projects."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FUNKER_BASE", raising=False)  # set for tests with an engine
    for name in ("thumb", "resize"):
        directory = tmp_path / "functions" / name
        directory.mkdir(parents=True)
        (directory / "handler.py").write_text("def handle(): ...\n")
    Path("funker.yaml").write_text(SHOP)
    return fake_backend


def edit_project_file(old, new):
    text = Path("funker.yaml").read_text()
    assert old in text
    Path("funker.yaml").write_text(text.replace(old, new))


def test_all_functions_of_the_file_are_deployed(run_cli, shop):
    code, out, err = run_cli("deploy", "--timeout", "9s", "-m", "first")
    assert (code, out) == (0, "thumb\nresize\n")
    assert "resize created: 1 replica" in err
    assert {*shop.deployed()} == {"add", "echo", "thumb", "resize"}
    assert shop.deployed()["thumb"].timeout == 9, "a flag is for all, and comes last"
    assert shop.versions("thumb")[0].about.message == "first"
    assert run_cli("deploy", "--reset")[2].count("updated") == 2
    assert "2 functions unchanged" in run_cli("deploy")[2]


@pytest.mark.parametrize("word", ["thumb", "functions/thumb", "./functions/thumb/"])
def test_a_function_is_selected_by_its_name_or_its_directory(run_cli, shop, word):
    assert run_cli("deploy", word)[:2] == (0, "thumb\n")
    assert shop.deployed()["thumb"].timeout == 5
    assert "resize" not in shop.deployed()


def test_a_source_outside_the_project_is_deployed_without_the_project(run_cli, shop):
    directory = Path("other")
    directory.mkdir()
    (directory / "handler.py").write_text("def handle(): ...\n")
    assert run_cli("deploy", "other")[:2] == (0, "other\n")
    assert PROJECT_LABEL not in shop.deployed()["other"].labels
    assert run_cli("deploy", "--image", "add:1", "thumb")[:2] == (0, "thumb\n")
    assert run_cli("deploy", "tumb")[0] == 2


def test_a_dry_run_shows_the_changes_and_exits_with_changes_pending(run_cli, shop):
    code, out, _ = run_cli("deploy", "--dry-run")
    assert code == CHANGES_PENDING
    assert "+ thumb  (new)\n    image: thumb:memory\n    timeout: 5s\n" in out
    assert "thumb" not in shop.deployed()
    run_cli("deploy")
    assert run_cli("deploy", "--dry-run")[:2] == (
        0,
        "  thumb  (unchanged)\n  resize  (unchanged)\n",
    )
    edit_project_file("timeout: 5s", "replicas: 2")
    code, out, _ = run_cli("deploy", "--dry-run", "thumb")
    assert (code, out) == (
        CHANGES_PENDING,
        "~ thumb\n    timeout: 5s → (default)\n    replicas: (default) → 2\n",
    )
    code, out, _ = run_cli("deploy", "--dry-run", "--json")
    (thumb, resize) = json.loads(out)
    assert (thumb["change"], resize["change"]) == ("update", "unchanged")
    assert thumb["differences"][0] == {"path": "timeout", "before": "5s", "after": None}


@pytest.mark.parametrize(
    ("settings", "steps"),
    [
        ("timeout: 9s", ""),
        ("release_command: migrate", "run the release command"),
        (
            "release_command: migrate, update_order: stop-first",
            "stop the old version; run the release command",
        ),
        (
            "release_command: migrate, checks: [x=1]",
            (
                "run the release command; start the new version as a canary, which gets no calls; "
                "call the canary with the checks"
            ),
        ),
    ],
)
def test_a_dry_run_shows_the_steps_that_not_every_deploy_has(run_cli, shop, settings, steps):
    run_cli("deploy")
    edit_project_file("timeout: 5s", settings)
    assert run_cli("deploy", "--dry-run", "thumb")[1].partition("steps: ")[2].strip() == steps
    (thumb,) = json.loads(run_cli("deploy", "--dry-run", "thumb", "--json")[1])
    assert "write the new version" in thumb["steps"]


def test_a_function_removed_from_the_file_is_removed_only_with_prune(run_cli, shop):
    run_cli("deploy")
    edit_project_file("  resize: {source: functions/resize}\n", "")
    assert run_cli("deploy")[0] == 0
    assert "resize" in shop.deployed()
    code, out, _ = run_cli("deploy", "--prune", "--dry-run")
    assert (code, out.splitlines()[-1]) == (CHANGES_PENDING, "- resize  (to be removed)")
    assert run_cli("deploy", "--prune")[0] == 0
    assert {*shop.deployed()} == {"add", "echo", "thumb"}


@pytest.mark.parametrize("environment", [True, False])
def test_pruning_affects_only_the_selected_environment(run_cli, shop, environment):
    edit_project_file("functions:", "environments: {test: {suffix: -test}}\nfunctions:")
    words = ("--environment", "test") if environment else ()
    assert run_cli("deploy")[0] == run_cli("deploy", "--environment", "test")[0] == 0
    before = {*shop.deployed()}
    assert before >= {"thumb", "thumb-test"}
    edit_project_file("  resize: {source: functions/resize}\n", "")
    assert run_cli("deploy", "--prune", *words)[0] == 0
    assert before - {*shop.deployed()} == {"resize-test" if environment else "resize"}


def test_a_function_of_another_project_is_taken_over_by_name_only(run_cli, shop):
    run_cli("deploy")
    edit_project_file("name: shop", "name: other")
    code, _, err = run_cli("deploy")
    assert code != 0
    assert "thumb belongs to the project shop" in err
    assert "thumb would fail" in run_cli("deploy", "--dry-run")[2]
    assert run_cli("deploy", "thumb")[0] == 0
    assert shop.deployed()["thumb"].labels[PROJECT_LABEL] == "other"


def test_a_misspelled_function_gets_a_suggestion(run_cli, shop):
    code, _, err = run_cli("deploy", "thumb", "resise")
    assert code == 2
    assert "has no function resise" in err
    assert "Did you mean resize?" in err


def test_prune_needs_a_named_project_and_no_function_arguments(run_cli, shop):
    assert "--prune doesn't work for single functions" in run_cli("deploy", "--prune", "thumb")[2]
    edit_project_file("name: shop\n", "")
    assert "`name: shop`" in run_cli("deploy", "--prune")[2]
    assert "there is no funker.yaml" in run_cli("deploy", "--image", "a", "a", "--prune")[2]


@pytest.mark.parametrize(
    ("thumb", "problem"),
    [
        ("source: functions", "handler"),
        ("source: functions/thumb, secrets: [lost]", "secrets.lost.file: can't read"),
        ("source: functions/thumb, http_host: page.test", "the dashboard has it"),
        ("""source: functions/thumb, checks: ["x='1"]""", "functions.thumb.checks: can't read"),
    ],
)
def test_nothing_changes_unless_all_functions_are_valid(run_cli, shop, thumb, problem):
    shop.dashboard_host_name = "page.test"
    Path("token").write_text("s3cret")
    edit_project_file(
        "functions:", "secrets: {token: {file: token}, lost: {file: lost}}\nfunctions:"
    )
    edit_project_file("functions/resize}", "functions/resize, secrets: [token]}")
    edit_project_file("source: functions/thumb, timeout: 5s", thumb)
    code, out, err = run_cli("deploy")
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


def incomplete_functions(run_cli):
    """Return the functions that `ls` shows as incomplete."""
    functions = json.loads(run_cli("ls", "--json")[1])
    kinds = {
        item["name"]: [condition["kind"] for condition in item["troubles"]] for item in functions
    }
    return {name for name in kinds if "incomplete" in kinds[name]}


def test_a_partly_failed_deploy_reports_what_changed_and_ls_shows_it_as_incomplete(
    run_cli, shop, failing
):
    run_cli("deploy")
    failing.add("thumb")
    code, out, err = run_cli("deploy", "--timeout", "9s")
    assert (code, out) == (1, "resize\n")
    assert "the deploy is incomplete. Changed: resize. Failed: thumb" in err
    _, out, err = run_cli("ls")
    assert "the project shop is incomplete: its last deploy has not finished for thumb" in err
    assert "incomplete: not updated" in out
    assert run_cli("deploy", "resize")[0] == 0
    assert incomplete_functions(run_cli) == {"thumb", "resize"}


@pytest.mark.parametrize("remedy", ["deploy", "by name", "revert", "leave out", "rm"])
def test_each_remedy_clears_the_incomplete_state(run_cli, shop, failing, remedy):
    run_cli("deploy")
    failing.add("thumb")
    edit_project_file("timeout: 5s", "timeout: 6s")
    assert run_cli("deploy")[0] == 1
    assert incomplete_functions(run_cli) == {"thumb", "resize"}
    failing.clear()
    if remedy == "revert":
        edit_project_file("timeout: 6s", "timeout: 5s")
    elif remedy == "leave out":
        edit_project_file("  thumb: {source: functions/thumb, timeout: 6s}\n", "")
    commands = {"by name": ("deploy", "thumb"), "rm": ("rm", "-y", "thumb")}
    assert run_cli(*commands.get(remedy, ("deploy",)))[0] == 0
    assert not incomplete_functions(run_cli)
    assert not shop.pending_deploys()


def test_a_preview_that_lacks_a_function_is_listed_as_incomplete(run_cli, shop, failing):
    run_cli("deploy")
    failing.add("thumb-42")
    assert run_cli("deploy", "--environment", "preview/42")[0] == 1
    (row,) = [line for line in run_cli("ls")[1].splitlines() if "shop/preview/42" in line]
    assert "incomplete" in row
    assert incomplete_functions(run_cli) == {"resize-42"}
    assert run_cli("rm", "-y", "--environment", "preview/42")[0] == 0
    assert not shop.pending_deploys()


def test_functions_are_marked_before_the_first_one_changes(run_cli, shop, monkeypatch):
    """So a deploy that is killed leaves its marks."""
    marks = {}
    deploy = shop.deploy

    def deploy_and_record(spec, **options):
        marks.setdefault("first", {*shop.pending_deploys()})
        return deploy(spec, **options)

    monkeypatch.setattr(shop, "deploy", deploy_and_record)
    assert run_cli("deploy")[0] == 0
    assert (marks["first"], shop.pending_deploys()) == ({"thumb", "resize"}, {})


def test_a_function_named_like_a_canary_is_an_ordinary_one(run_cli, shop):
    assert run_cli("deploy", "--image", "other:1", "thumb--next")[0] == run_cli("deploy")[0] == 0
    other = shop.deployed()["thumb--next"]
    shop.up({})
    assert run_cli("deploy", "--timeout", "6s", "--prune")[0] == 0
    for flags in (("--check", "x=1"), ("--canary", "10%")):
        code, _, err = run_cli("deploy", "thumb", "--timeout", "7s", *flags)
        assert (code, "need the name thumb--next, which another function has" in err) == (2, True)
    assert run_cli("rollback", "thumb")[0] == run_cli("rm", "-y", "thumb")[0] == 0
    assert shop.deployed()["thumb--next"] == other


def test_a_canary_is_neither_pruned_nor_replaced_but_goes_with_the_next_version(run_cli, shop):
    run_cli("deploy")
    shop.deploy(as_canary(shop.deployed()["thumb"].changed(timeout=7), 0.2))
    assert "to be removed" not in run_cli("deploy", "--prune", "--dry-run")[1]
    assert "is the canary of thumb" in run_cli("deploy", "--image", "other:1", "thumb--next")[2]
    assert run_cli("deploy", "--prune", "--timeout", "6s")[0] == 0
    assert "thumb--next" not in shop.deployed()


@pytest.mark.parametrize("words", [(), ("thumb",), ("--prune",), ("--image", "other:1", "single")])
def test_deploying_the_current_version_withdraws_its_canary(run_cli, shop, words):
    name = "single" if "single" in words else "thumb"
    run_cli("deploy", *words)
    current = shop.deployed()[name]
    shop.deploy(as_canary(current.changed(timeout=7), 0.2))
    code, out, _ = run_cli("deploy", *words, "--dry-run")
    assert (code, f"canary: {name}--next → (removed)" in out) == (CHANGES_PENDING, True)
    code, _, err = run_cli("deploy", *words)
    assert (code, f"the canary {name}--next was removed" in err) == (0, True)
    assert (shop.deployed()[name], canary_of(name) in shop.deployed()) == (current, False)
    assert [record.outcome for record in shop.rollouts(name)] == ["withdrawn"]
    assert len(shop.versions(name)) == 1, "the canary's version isn't rejected"
    assert run_cli("deploy", *words, "--dry-run")[0] == 0


def test_a_concurrent_deploy_is_not_overwritten(run_cli, shop, monkeypatch):
    run_cli("deploy")
    prepare = shop.prepare

    def prepare_during_other_deploy(source, **options):
        """Prepare an image while another user deploys `thumb`."""
        if source.name == "thumb":
            shop.specs["thumb"] = FunctionSpec(name="thumb", image=IMAGE, timeout=77)
        return prepare(source, **options)

    monkeypatch.setattr(shop, "prepare", prepare_during_other_deploy)
    edit_project_file("timeout: 5s", "timeout: 6s")
    code, _, err = run_cli("deploy")
    assert code == 1
    assert "thumb was changed by another command since this deploy began" in err
    assert shop.deployed()["thumb"].timeout == 77


def test_a_secret_s_file_doesn_t_get_into_an_image(run_cli, shop):
    directory = Path("functions/thumb")
    Path("funker.yaml").write_text(
        "secrets: {token: {file: functions/thumb/token}}\n"
        "functions: {thumb: {source: functions/thumb, secrets: [token]}}\n"
    )
    (directory / "token").write_text("s3cret")
    code, _, err = run_cli("deploy")
    assert code == 2
    assert "funker.yaml:1:25: secrets.token.file: the file is part of the function's source" in err
    (directory / ".dockerignore").write_text("token\n")
    assert run_cli("deploy")[:2] == (0, "thumb\n")


def test_a_rolled_back_version_is_deployed_again_only_by_name(run_cli, shop):
    run_cli("deploy")
    edit_project_file("timeout: 5s", "timeout: 6s")
    run_cli("deploy")
    assert run_cli("rollback", "thumb")[:2] == (0, "thumb\n")
    assert shop.deployed()["thumb"].timeout == 5
    code, _, err = run_cli("deploy")
    assert code == 0
    assert "thumb was not changed: this is its version 2, which was rolled back" in err
    assert shop.deployed()["thumb"].timeout == 5
    code, out, _ = run_cli("deploy", "--dry-run")
    assert (code, out.splitlines()[0]) == (0, "! thumb  (left as it is)")
    assert run_cli("deploy", "thumb")[0] == 0
    assert shop.deployed()["thumb"].timeout == 6


def test_versions_are_listed_and_compared(run_cli, shop):
    run_cli("deploy", "-m", "one")
    run_cli("deploy", "--timeout", "7s", "thumb")
    run_cli("rollback", "thumb", "-m", "slow")
    lines = run_cli("versions", "thumb")[1].splitlines()
    assert [line.split()[0] for line in lines] == ["VERSION", "3", "2", "1"]
    assert "back to 1; slow" in lines[1]
    assert "rolled back" in lines[2]
    assert json.loads(run_cli("versions", "thumb", "--json")[1])[1]["given_up"]
    assert run_cli("diff", "thumb")[:2] == (0, "timeout: 7s → 5s\n")
    assert run_cli("diff", "thumb", "1", "2")[:2] == (0, "timeout: 5s → 7s\n")
    assert run_cli("diff", "thumb", "1", "9")[0] == 2
    assert run_cli("rollback", "nobody")[0] == 127


def test_config_prints_the_resolved_settings_of_an_environment(run_cli, shop):
    edit_project_file(
        "functions:", "environments: {test: {suffix: -test, defaults: {env: {A: 1}}}}\nfunctions:"
    )
    code, out, _ = run_cli("config", "thumb", "--environment", "test", "--json")
    assert code == 0
    assert json.loads(out) == {
        "name": "shop",
        "functions": {
            "thumb-test": {
                "source": "functions/thumb",
                "timeout": "5s",
                "env": {"A": "1"},
                "may_call": ["resize", "thumb", "funker.jobs"],
            }
        },
    }


def test_the_json_schema_accepts_the_reference_file_and_rejects_typos(run_cli):
    schema = json.loads(run_cli("config", "--schema")[1])
    settings = schema["$defs"]["Function"]["properties"]
    assert settings["timeout"]["description"].startswith("Execution timeout of a call")
    reference = Path(__file__).resolve().parents[3] / "docs/reference/funker.yaml"
    content = YAML(typ="safe", pure=True).load(reference)
    validator = jsonschema_rs.validator_for(schema)
    validator.validate(content)
    content["functions"]["thumbnail"]["tiemout"] = "5s"
    assert not validator.is_valid(content)


def test_init_lists_source_directories_and_deployed_functions(run_cli, shop):
    run_cli("deploy", "thumb", "--env", "A=1")
    Path("funker.yaml").unlink()
    assert run_cli("init", "--include", "thumb", "--include", "*")[:2] == (0, "funker.yaml\n")
    functions = json.loads(run_cli("config", "--json")[1])["functions"]
    assert functions["thumb"] == {"source": "functions/thumb", "timeout": "5s", "env": {"A": "1"}}
    assert functions["resize"] == {"source": "functions/resize"}
    assert functions["add"] == {"image": IMAGE, "replicas": 1}
    assert run_cli("deploy", "--dry-run", "thumb")[:2] == (0, "  thumb  (unchanged)\n")
    assert run_cli("init")[0] == 2


def test_the_hint_for_a_rolled_back_version_names_the_environment(run_cli, shop):
    Path("token").write_text("s3cret")
    edit_project_file("functions:", ENVIRONMENTS)
    run_cli("deploy", "--environment", "test")
    edit_project_file("timeout: 5s", "timeout: 6s")
    run_cli("deploy", "--environment", "test")
    run_cli("rollback", "thumb-test")
    err = run_cli("deploy", "--environment", "test")[2]
    assert "`funker deploy thumb-test --environment test`" in err
    assert run_cli("deploy", "thumb-test", "--environment", "test")[0] == 0
    assert shop.deployed()["thumb-test"].timeout == 6


def test_init_omits_functions_of_other_projects(run_cli, shop, tmp_path, monkeypatch):
    run_cli("deploy")
    (tmp_path / "elsewhere" / "pay").mkdir(parents=True)
    (tmp_path / "elsewhere" / "pay" / "handler.py").write_text("def handle(): ...\n")
    assert run_cli("init", "elsewhere")[0] == 0
    text = (tmp_path / "elsewhere" / "funker.yaml").read_text()
    assert "pay:" in text
    assert "thumb:" not in text


def test_an_address_moves_within_a_project_but_is_never_taken_from_others(run_cli, shop):
    edit_project_file("{source: functions/resize}", "{source: functions/resize, http_host: a.b}")
    assert run_cli("deploy")[0] == 0
    edit_project_file(", http_host: a.b", "")
    edit_project_file("timeout: 5s", "http_host: a.b")
    assert "it belongs to resize" in run_cli("deploy", "thumb")[2]
    assert run_cli("deploy")[0] == 0
    refused = "resize can't have the address a.b: it belongs to thumb"
    code, _, err = run_cli("rollback", "resize")
    assert (code, refused in err) == (2, True)
    edit_project_file("  resize: {", "  echo: {http_host: a.b, ")
    edit_project_file("http_host: a.b}", "timeout: 5s}")
    for words in (["--dry-run"], ["--canary", "10%"], []):
        shop.up({})
        code, _, err = run_cli("deploy", "echo", *words)
        assert (code, "echo can't have the address a.b" in err) == (2, True), words
    assert run_cli("deploy")[0] == 0
    assert shop.find("echo").http.to_json() == {"host": "a.b"}


@pytest.mark.parametrize("version", [None, 1])
def test_a_rollback_during_a_canary_aborts_the_canary(run_cli, shop, version):
    run_cli("deploy", "thumb")
    run_cli("deploy", "thumb", "--timeout", "6s")
    current, canary_timeout = shop.deployed()["thumb"], 7
    shop.deploy(as_canary(current.changed(timeout=canary_timeout), 0.2))
    assert run_cli("rollback", "thumb", *([str(version)] if version else []))[:2] == (0, "thumb\n")
    expected_timeout = 5 if version else 6
    assert shop.deployed()["thumb"].timeout == expected_timeout
    assert canary_of("thumb") not in shop.deployed()
    edit_project_file("timeout: 5s", f"timeout: {canary_timeout}s")
    assert "which was rolled back" in run_cli("deploy")[2]
    assert shop.deployed()["thumb"].timeout == expected_timeout


def test_a_function_s_own_file_counts_where_there_is_no_project(
    run_cli, fake_backend, tmp_path, monkeypatch
):
    (tmp_path / "thumb").mkdir()
    (tmp_path / "thumb" / "handler.py").write_text("def handle(): ...\n")
    (tmp_path / "thumb" / "funker.yaml").write_text("timeout: 5s\npublic: true\n")
    assert run_cli("deploy", str(tmp_path / "thumb"), "--no-public")[:2] == (0, "thumb\n")
    assert (fake_backend.deployed()["thumb"].timeout, fake_backend.deployed()["thumb"].public) == (
        5,
        False,
    )
    monkeypatch.chdir(tmp_path / "thumb")
    assert run_cli("deploy")[:2] == (0, "thumb\n")
    assert fake_backend.deployed()["thumb"].public


ENVIRONMENTS = """\
environments:
  test: {suffix: -test, inherit: [token]}
  same: {defaults: {timeout: 9s}}
secrets: {token: {file: ./token}}
defaults: {secrets: [token]}
functions:"""


def test_rm_removes_an_environment_with_its_contents(run_cli, shop):
    Path("token").write_text("s3cret")
    edit_project_file("functions:", ENVIRONMENTS)
    assert run_cli("deploy")[0] == run_cli("deploy", "--environment", "test")[0] == 0
    assert shop.contents() == {"shop_token", "shop-test_token"}
    assert run_cli("rm", "-y", "resize", "--environment", "test")[:2] == (0, "resize-test\n")
    edit_project_file("  resize: {source: functions/resize}\n", "")
    assert run_cli("deploy", "--environment", "test")[0] == 0
    code, _, err = run_cli("rm", "--environment", "test")
    assert (code, "Remove thumb-test: this needs confirmation" in err) == (2, True)
    assert run_cli("rm", "-y", "--environment", "test")[:2] == (0, "thumb-test\n")
    assert {*shop.deployed()} == {"add", "echo", "thumb", "resize"}
    assert shop.contents() == {"shop_token"}
    code, _, err = run_cli("rm", "-y", "--environment", "test")
    assert (code, "test has no functions" in err) == (0, True)


def test_each_branch_has_a_preview_of_its_own(run_cli, shop, monkeypatch):
    edit_project_file(
        "functions:",
        'environments: {preview: {suffix: "-${BRANCH}", inherit: [token]}}\n'
        "secrets: {token: {environment: BRANCH}}\ndefaults: {secrets: [token]}\nfunctions:",
    )

    def preview(branch, *words):
        monkeypatch.setenv("BRANCH", branch)
        return run_cli(*words, "--environment", "preview")

    branches = ("a", "b-a", "red")
    for branch in branches:
        assert preview(branch, "deploy")[0] == 0
    previews = {f"{name}-{branch}" for name in ("thumb", "resize") for branch in branches}
    assert {*shop.deployed()} == {"add", "echo"} | previews
    assert shop.contents() == {f"shop-preview-{branch}_token" for branch in branches}
    edit_project_file("  resize: {source: functions/resize}\n", "")
    assert preview("a", "deploy", "--prune")[0] == 0
    assert {*shop.deployed()} == {"add", "echo"} | previews - {"resize-a"}
    assert preview("a", "rm", "-y")[:2] == (0, "thumb-a\n")
    assert {*shop.deployed()} == {"add", "echo"} | previews - {"resize-a", "thumb-a"}
    assert shop.contents() == {"shop-preview-b-a_token", "shop-preview-red_token"}


@pytest.mark.parametrize(
    ("suffix", "branch", "message"),
    [
        ("-${BRANCH}", "", '"-${BRANCH}" is "-" here, because a variable is empty'),
        ("-${BRANCH}", None, "the variable BRANCH isn't set"),
        ("${BRANCH}", "", '"${BRANCH}" is "" here, because a variable is empty'),
        ("-x-${BRANCH}", "", '"-x-${BRANCH}" is "-x-" here'),
        ("-${BRANCH}", "Feature/X", "like `thumb-feature-x`"),
        ("-${BRANCH}", "x" * 60, "at most 63 are allowed"),
    ],
)
def test_a_preview_without_a_suffix_isn_t_production(
    run_cli, shop, monkeypatch, suffix, branch, message
):
    run_cli("deploy")
    before = shop.deployed()
    edit_project_file(
        "functions:", f'environments: {{preview: {{suffix: "{suffix}"}}}}\nfunctions:'
    )
    monkeypatch.delenv("BRANCH", raising=False)
    if branch is not None:
        monkeypatch.setenv("BRANCH", branch)
    for words in (["deploy"], ["deploy", "--prune"], ["rm", "-y"], ["config"]):
        code, _, err = run_cli(*words, "--environment", "preview")
        assert (code, message in err) == (2, True), err
        assert "funker.yaml:2:34: environments.preview.suffix: " in err
    assert shop.deployed() == before


def test_a_suffix_may_be_empty_on_purpose(run_cli, shop, monkeypatch):
    monkeypatch.delenv("COPY", raising=False)
    edit_project_file("functions:", 'environments: {ci: {suffix: "${COPY:+-$COPY}"}}\nfunctions:')
    assert run_cli("deploy", "--environment", "ci")[:2] == (0, "thumb\nresize\n")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--environment", "same"), "neither a suffix nor a context"),
        (("--environment", "tset"), "Did you mean test?"),
        (("--environment", "test", "add"), "test has no function add"),
        ((), "the function's name is missing"),
    ],
)
def test_rm_reports_why_it_removes_nothing(run_cli, shop, words, message):
    edit_project_file("functions:", ENVIRONMENTS)
    before = {*shop.deployed()}
    code, _, err = run_cli("rm", "-y", *words)
    assert (code != 0, message in err) == (True, True), err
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
def test_an_environment_replaces_another_one_s_function_only_after_its_removal(
    run_cli, shop, project_name, first, second, hint
):
    edit_project_file("name: shop\nfunctions:", project_name + STAGES)
    assert run_cli("deploy", *first)[0] == run_cli("deploy", *first, "--timeout", "7s")[0] == 0
    before = shop.deployed()
    for flags in ((), ("--dry-run",), ("--prune",) if project_name else ()):
        code, _, err = run_cli("deploy", *second, *flags)
        assert (code, hint in err) == (2, True), err
    if project_name or second:  # otherwise the deploy has no owner, like one by flags
        code, _, err = run_cli("deploy", "thumb", *second)
        assert (code, hint in err, "`funker rm thumb`" in err) == (2, True, True), err
    assert shop.deployed() == before
    assert run_cli("rm", "-y", "thumb", "resize")[0] == 0
    assert run_cli("deploy", *second)[0] == 0
    assert shop.deployed()["thumb"].timeout == 5


def test_the_environment_variable_doesn_t_replace_production_either(run_cli, shop, monkeypatch):
    edit_project_file("functions:", STAGES)
    run_cli("deploy")
    monkeypatch.setenv("FUNKER_ENVIRONMENT", "staging")
    for names in ((), ("thumb",)):
        assert "thumb belongs to the project shop" in run_cli("deploy", *names)[2]
    assert shop.deployed()["thumb"].env == {}


@pytest.mark.parametrize(
    ("environment", "words", "remedy"),
    [
        ("test", "rm -y thumb", "Write thumb-test"),
        ("test", "exec thumb -- true", "Write thumb-test"),
        ("test", "call thumb", "Write thumb-test"),
        ("test", "submit thumb", "Write thumb-test"),
        ("test", "scale thumb=0", "Write thumb-test"),
        ("test", "restart resize thumb", "Write thumb-test, resize-test"),
        ("test", "sleep thumb", "Write thumb-test"),
        ("test", "wake thumb", "Write thumb-test"),
        ("test", "open thumb", "Write thumb-test"),
        ("test", "logs thumb", "Write thumb-test"),
        ("test", "jobs cancel --function thumb", "Write thumb-test"),
        ("test", "jobs rm --function thumb", "Write thumb-test"),
        ("test", "publish order.created", "Add `--environment test`"),
        ("far", "rm -y thumb", "Add `--context elsewhere`"),
        ("far", "publish order.created", "Add `--context elsewhere`"),
    ],
)
def test_the_environment_variable_keeps_other_commands_from_production(
    run_cli, shop, monkeypatch, environment, words, remedy
):
    edit_project_file("functions:", STAGES.replace("live: {}", "far: {context: elsewhere}"))
    run_cli("deploy")
    before = shop.deployed()
    monkeypatch.setenv("FUNKER_ENVIRONMENT", environment)
    code, _, err = run_cli(*words.split())
    assert (code, remedy in err, shop.deployed()) == (2, True, before), err


def test_the_environment_variable_allows_the_names_that_the_environment_has(
    run_cli, shop, monkeypatch
):
    edit_project_file("functions:", STAGES)
    run_cli("deploy")
    run_cli("deploy", "--environment", "test")
    for environment, name in (("test", "thumb-test"), ("live", "thumb")):
        monkeypatch.setenv("FUNKER_ENVIRONMENT", environment)
        assert run_cli("rm", "-y", name)[0] == 0
    assert {*shop.deployed()} & {"thumb", "thumb-test"} == set()


def test_the_environment_variable_allows_a_secret_with_the_name_of_a_function(
    run_cli, shop, monkeypatch
):
    edit_project_file("functions:", STAGES)
    monkeypatch.setenv("FUNKER_ENVIRONMENT", "test")
    assert run_cli("secret", "create", "thumb", "funker.yaml")[0] == 0


def test_a_suffix_doesn_t_reach_a_function_of_production(run_cli, shop):
    edit_project_file("functions:", STAGES + "\n  thumb-test: {source: functions/thumb}")
    run_cli("deploy")
    assert "thumb-test belongs to the project shop" in run_cli("deploy", "--environment", "test")[2]
    assert shop.deployed()["thumb-test"].labels[PROJECT_LABEL] == "shop"


@pytest.mark.parametrize(
    ("flags", "owner"),
    [((), "shop"), (("--environment", "live"), "shop/live"), (("--environment", "staging"), None)],
)
def test_functions_without_a_project_are_adopted_except_by_another_stage(
    run_cli, shop, flags, owner
):
    Path("funker.yaml").unlink()
    assert run_cli("deploy", "functions/thumb", "--env", "DATABASE=production")[0] == 0
    assert run_cli("init")[0] == 0
    functions = Path("funker.yaml").read_text().partition("\nfunctions:")[2]
    Path("funker.yaml").write_text(f"name: shop\n{STAGES}{functions}")
    assert run_cli("deploy", *flags)[0] == (0 if owner else 2)
    assert shop.deployed()["thumb"].labels.get(PROJECT_LABEL) == owner
    assert shop.deployed()["thumb"].env == {"DATABASE": "production"}


def test_a_project_keeps_its_functions_when_it_gets_a_name(run_cli, shop):
    edit_project_file("name: shop\nfunctions:", STAGES)
    for name in ("", "name: shop\n"):
        edit_project_file("environments:", name + "environments:")
        for environment in ("staging", "test"):
            assert run_cli("deploy", "--environment", environment)[0] == 0


@pytest.mark.parametrize(
    ("words", "suggested"),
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
def test_env_with_the_name_of_an_environment_is_refused(
    run_cli, shop, monkeypatch, words, suggested
):
    monkeypatch.setenv("test", "a variable with this name changes nothing")
    edit_project_file("functions:", STAGES)
    code, _, err = run_cli(*words)
    assert (code, f"Use `--environment {suggested}`" in err) == (2, True), err
    assert {*shop.deployed()} == {"add", "echo"}


def test_variables_may_resemble_environments(run_cli, shop, monkeypatch):
    monkeypatch.setenv("stage", "2")
    monkeypatch.setenv("STAGING", "3")
    edit_project_file("functions:", STAGES)
    assert run_cli("deploy", "-e", "staging=1", "-e", "stage", "-e", "STAGING")[0] == 0
    assert shop.deployed()["thumb"].env == {"staging": "1", "stage": "2", "STAGING": "3"}


@pytest.mark.parametrize("name", ["funker", "funker-router", "funker-gateway"])
def test_only_an_existing_function_may_have_a_name_of_the_controller(run_cli, shop, name):
    code, _, err = run_cli("deploy", "--image", "a:1", name)
    assert (code, f"{name} is reserved" in err, name in shop.deployed()) == (2, True, False)
    shop.specs[name] = FunctionSpec(name=name, image=IMAGE)
    code, _, err = run_cli("deploy", "--image", "a:1", name)
    assert (code, f"warning: {name} is reserved" in err) == (0, True)


def test_users_can_t_set_the_labels_of_owners_and_canaries(run_cli, shop):
    code, _, err = run_cli("deploy", "--image", "a:1", "a", "--label", f"{PROJECT_LABEL}=shop")
    assert (code, f"{PROJECT_LABEL} is reserved" in err) == (2, True)
    edit_project_file("timeout: 5s", "labels: {io.funker.canary: x}")
    assert "functions.thumb.labels: io.funker.canary is reserved" in run_cli("deploy")[2]
