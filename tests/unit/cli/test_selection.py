"""All commands resolve a name or directory to the same settings, from flags as from files."""

import contextlib
import json
from pathlib import Path

import pytest

from funker.cli import selection
from funker.cli.commands import build, deploy, project
from funker.cli.foreground import dev_copies
from funker.cli.selection import Request, select_functions
from funker.protocol.errors import FunkerError
from funker.spec.settings_table import SETTINGS
from tests import command_tree
from tests.unit.spec.test_settings_table import CASES, FILE, parsed

FILES = {
    "alone/handler.py": "def handle(): pass",
    "alone/funker.yaml": "timeout: 7s",
    "shop/funker.yaml": "name: shop\ndefaults: {timeout: 8s}\nfunctions: {greet: {source: fn/a}}\n"
    "environments: {qa: {suffix: -qa, defaults: {timeout: 9s}}}",
    "shop/fn/a/handler.py": "def handle(): pass",
    "shop/fn/unlisted/handler.py": "def handle(): pass",
    "site/handler.py": "def handle(): pass",
    "site/funker.yaml": "functions: {site: {source: ., timeout: 10s}}",
    "other/handler.py": "def handle(): pass",
    "other/funker.yaml": "functions: {api: {source: ., timeout: 11s}}",
}


@pytest.fixture
def tree(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    for variable in ("FUNKER_FILE", "FUNKER_ENVIRONMENT", "FUNKER_TIMEOUT"):
        monkeypatch.delenv(variable, raising=False)
    return tmp_path


class Selected(BaseException):
    """Ends a command as soon as it has selected its functions."""


@pytest.mark.parametrize(
    ("cwd", "words", "name", "timeout"),
    [
        (".", ["./alone"], "alone", 7),
        ("alone", [], "alone", 7),
        ("alone", ["."], "alone", 7),
        ("shop", [], "greet", 8),
        ("shop", ["greet"], "greet", 8),
        ("shop", ["fn/a"], "greet", 8),
        ("shop/fn/a", ["."], "greet", 8),
        ("shop", ["fn/a", "--environment", "qa"], "greet-qa", 9),
        ("shop", ["fn/unlisted"], "unlisted", 60),
        (".", ["shop/fn/a", "--file", "shop/funker.yaml"], "greet", 8),
        (".", ["shop"], "greet", 8),
        (".", ["site"], "site", 10),
        (".", ["other"], "api", 11),
        (".", ["shop/fn/a"], "greet", 8),
        (".", ["shop/fn/a", "--environment", "qa"], "greet-qa", 9),
        ("site", ["../shop/fn/a"], "greet", 8),
        (".", ["shop/fn/unlisted"], "unlisted", 60),
    ],
)
def test_every_command_selects_the_same_function(
    run_cli, fake_backend, tree, monkeypatch, cwd, words, name, timeout
):
    def stop(*arguments, **options):
        raise Selected(select_functions(*arguments, **options).only().config)

    for module in (build, deploy, dev_copies, project):
        monkeypatch.setattr(module, "select_functions", stop)
    command_tree.reuse_parser(monkeypatch)
    monkeypatch.chdir(cwd)
    commands = [["deploy"], ["dev"], ["run"], ["build"], ["config"]]
    if words and selection.is_source(words[0]):
        commands.append(["push", "--registry", "127.0.0.1:1"])
    configs = []
    for command in commands:
        with pytest.raises(Selected) as selected:
            run_cli(*command, *words)
        configs += selected.value.args
    assert (configs[0].name, configs[0].timeout) == (name, timeout)
    assert configs == [configs[0]] * len(commands)


def test_a_directory_isn_t_deployed_without_its_project_s_invalid_file(run_cli, fake_backend, tree):
    Path("shop/funker.yaml").write_text("functions: {greet: {source: fn/a, timeout: soon}}")
    code, _, err = run_cli("deploy", "shop/fn/a")
    assert (code, "shop/funker.yaml:1" in err, "a" in fake_backend.specs) == (2, True, False)


def test_deploy_s_variables_don_t_stop_other_commands(run_cli, fake_backend, tree, monkeypatch):
    monkeypatch.setenv("FUNKER_FILE", "shop/funker.yaml")
    monkeypatch.setenv("FUNKER_ENVIRONMENT", "qa")
    assert run_cli("build", "./alone")[0] == 0
    assert run_cli("deploy", "./alone")[0] == 2


def test_a_command_for_one_function_names_the_project_s(run_cli, fake_backend, tree):
    Path("funker.yaml").write_text("functions: {a: {source: alone}, b: {source: shop/fn/a}}")
    code, _, err = run_cli("run")
    assert (code, "Name one of these: a, b." in err) == (2, True)


def as_file(options):
    """Return the options as a user writes them in funker.yaml: all values as texts."""

    def text(value):
        if isinstance(value, list):
            return [text(item) for item in value]
        if isinstance(value, Path):
            value = FILE.parent / value
        return str(value).replace("$", "$$")

    settings = {}
    for option, value in parsed(options).values.items():
        section, _, field = SETTINGS[option].field.rpartition(".")
        (settings.setdefault(section, {}) if section else settings)[field] = text(value)
    return settings


def outcomes(directory, options):
    """Return the config, or the error's exit code, for each source of the options."""
    settings = as_file(options)
    (directory / "f").mkdir()
    own, project_file = directory / "f" / "funker.yaml", directory / "project.yaml"
    for name in ("variables.env", "app.Dockerfile"):
        for parent in (directory, directory / "f"):
            (parent / name).touch()

    def outcome(request):
        try:
            config = select_functions(request(), warn=str).only().config
        except FunkerError as error:
            return error.exit_code
        # Paths are relative to different directories.
        return config.changed(source="f", dockerfile=None, build_secrets=())

    source = [str(directory / "f")]
    with contextlib.chdir(FILE.parent):
        from_flags = outcome(lambda: Request("", source, parsed(options).settings()))
    project_file.write_text(json.dumps({"functions": {"f": {"source": "f", **settings}}}))
    from_project = outcome(lambda: Request("", file=project_file))
    own.write_text(json.dumps(settings))
    return from_flags, from_project, outcome(lambda: Request("", source))


@pytest.fixture
def no_variables(monkeypatch):
    for variable in filter(None, (row.envvar for row in SETTINGS.values())):
        monkeypatch.delenv(variable, raising=False)


@pytest.mark.parametrize(
    "options",
    [
        *(case["options"] for case in CASES),
        "--schedule @daily --schedule 'CRON_TZ=Asia/Tokyo 0 8 * * *' --schedule '0 9 * * *'",
    ],
)
def test_a_setting_means_the_same_in_a_flag_and_in_a_file(tmp_path, no_variables, options):
    from_flags, from_project, from_own_file = outcomes(tmp_path, options)
    assert not isinstance(from_flags, int)
    assert from_flags == from_project == from_own_file


@pytest.mark.parametrize(
    "options",
    [
        "--timeout soon",
        "--min 3 --max 2",
        "--replicas 2 --min 1",
        "--slots 2",
        "--sticky",
        "--http-path /cart",
        "--label io.funker.project=other",
        "--env FUNKER_ISOLATION=none",
        "--schedule never",
        "--port 80 --no-internet",
        "--mount type=bind",
        "--ulimit files=3",
    ],
)
def test_an_invalid_setting_is_refused_in_a_flag_and_in_a_file(tmp_path, no_variables, options):
    assert outcomes(tmp_path, options) == (2, 2, 2)


def test_a_flag_completes_the_settings_of_a_function_s_own_file(run_cli, fake_backend, tree):
    Path("alone/funker.yaml").write_text("slots: 2\n")
    code, _, err = run_cli("deploy", "alone")
    assert (code, "alone/funker.yaml:1:8: slots:" in err) == (2, True)
    assert run_cli("deploy", "alone", "--isolation", "none")[0] == 0
    assert (
        "funker.yaml" not in run_cli("deploy", "alone", "--isolation", "none", "--timeout", "x")[2]
    )


@pytest.mark.parametrize("text", ["false", "False", "no", "off", "0"])
def test_each_spelling_of_false_implies_the_same_defaults(tree, text):
    Path("alone/funker.yaml").write_text(f"internet: {text}\n")
    config = select_functions(Request("", ["alone"])).only().config
    assert (config.internet, config.may_call) == (False, ())


@pytest.mark.parametrize("in_file", [False, True])
@pytest.mark.parametrize("dry_run", [(), ("--dry-run",)])
def test_a_misread_schedule_is_refused_wherever_it_is_set(
    run_cli, fake_backend, tree, in_file, dry_run
):
    flags = ("--schedule", "0 12 * * ? *")
    if in_file:
        Path("alone/funker.yaml").write_text("triggers: {schedule: '0 12 * * ? *'}\n")
    code, _, err = run_cli("deploy", "alone", *dry_run, *(() if in_file else flags))
    assert (code, "cron(0 12 * * ? *)" in err) == (2, True)
    assert "alone" not in fake_backend.deployed()


def test_a_command_for_an_image_isn_t_ignored_silently(run_cli, fake_backend, tree):
    Path("funker.yaml").write_text("functions: {web: {image: 'add:1', command: serve}}")
    code, _, err = run_cli("deploy")
    assert (code, "command: it has no effect" in err) == (2, True), err


@pytest.mark.parametrize(
    "words",
    [
        ["build", "./alone", "--environment", "qa"],
        ["build", "./alone", "--file", "shop/funker.yaml"],
    ],
)
def test_an_option_that_would_be_ignored_is_refused(run_cli, fake_backend, tree, words):
    assert run_cli(*words)[0] == 2


@pytest.mark.parametrize("file", ["alone/handler.py", "shop/fn/a/handler.py"])
def test_a_single_file_doesn_t_lose_its_directory_s_settings_silently(
    run_cli, fake_backend, tree, file
):
    assert "runs alone, without the settings of funker.yaml" in run_cli("build", file)[2]
