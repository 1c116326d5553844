"""No output has a value that came from `.env` or the shell, unless an option asks for it."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from funker.backends.errors import DeployFailed
from funker.images.build_log import describe_step
from funker.progress_log import report_progress, report_warning
from funker.project import origins
from funker.spec.parse.masking import NAMING_FIELDS
from funker.spec.settings_table import SETTINGS
from tests.unit.deploy.key_transport import controller  # noqa: F401

MARKER = "zq7marker"
#: The ways in which a variable's value gets into a function: settings in its file, and flags.
ROUTES = {
    "braces": ('env: {A: "db:${DOTENV}@host"}', []),
    "no braces": ("env: {A: $SHELL_VALUE}", []),
    "default": ('env: {A: "${UNSET:-${DOTENV}}"}', []),
    "list": ('env: ["A=${DOTENV}"]', []),
    "list of mappings": ('env: [A: "${DOTENV}"]', []),
    "bare name": ("env: [DOTENV]", []),
    "env_file": ("env_file: .env", []),
    "label": ('labels: ["a=${DOTENV}"]', []),
    "release command": ('release_command: "migrate ${DOTENV}"', []),
    "command": ('command: [cat, "${DOTENV}"]', []),
    "mount": ('mounts: [{target: /a, source: a, volume_options: {o: "pw=${DOTENV}"}}]', []),
    "constraint": ('constraints: ["node.labels.a==${DOTENV}"]', []),
    "--env NAME": ("", ["--env", "SHELL_VALUE"]),
    "--env-file": ("", ["--env-file", "app/.env"]),
    "expanded --env": ("", ["--env", "A=db:{exported}"]),
    "expanded --label": ("", ["--label", "a={exported}"]),
    "expanded --release-command": ("", ["--release-command", "migrate {exported}"]),
    "repeated flag": ("", ["--release-command", "a", "--release-command", "b {exported}"]),
    "--env with a token": ("", ["--env", "API_TOKEN={unexported}"]),
    "--env with a login": ("", ["--env", "DB=postgres://me:{unexported}@db"]),
    "--env with a password": ("", ["--env", "MYSQL_PWD={unexported}"]),
    "--env with a webhook": ("", ["--env", "CHAT_WEBHOOK_URL=https://chat/{unexported}"]),
    "--env with a DSN": ("", ["--env", "DB=me:{unexported}@tcp(db)/shop"]),
    "--env with a field": ("", ["--env", "DB=Server=db;AccountKey={unexported};Port=1"]),
}
DIFF = ["diff", "app"]


@pytest.fixture
def app(fake_backend, tmp_path, monkeypatch):
    """Writes the function's settings and variables, and returns the words that deploy it."""
    monkeypatch.chdir(tmp_path)
    Path("app").mkdir()
    Path("app/.dockerignore").write_text(".env")
    Path("app/handler.py").write_text("def handle(): ...")

    def write(settings="", flags=(), *, value=f"{MARKER}1"):
        Path("app/funker.yaml").write_text(f"{settings}\ntimeout: 5s")
        Path("app/.env").write_text(f"DOTENV={value}")
        monkeypatch.setenv("SHELL_VALUE", value)
        values = {"exported": value, "unexported": f"{MARKER}-{value[-1]}"}
        return ["deploy", "app", *(flag.format(**values) for flag in flags)]

    return write


@pytest.mark.parametrize("route", ROUTES)
def test_no_command_prints_a_value_from_a_variable(run_cli, app, route):
    def run_all(*commands):
        for command in commands:
            code, out, err = run_cli(*command)
            assert code in (0, 3), err
            assert MARKER not in out + err, command

    for number in "12":
        deploy = app(*ROUTES[route], value=MARKER + number)
        run_all([*deploy, "--dry-run"], [*deploy, "--dry-run", "--json"], [*deploy, "--json"])
    if route != "command":  # it is part of the image, which is always the same here
        run_all(DIFF)
        for command in [DIFF, [*app(*ROUTES[route]), "--dry-run"]]:
            assert MARKER in run_cli(*command, "--show-secrets")[1], command
    run_all([*app(), "--timeout", "6s"], DIFF)
    run_all([*app(), "--reset", "--dry-run"], [*app(), "--reset"], DIFF, ["rollback", "app"], DIFF)


def test_values_that_are_written_in_the_file_or_typed_are_shown(run_cli, app):
    def deploy(word, **options):
        settings = f'env: {{A: {word}, B: "${{DOTENV}}", C: "$${word}", D: "${{UNSET:-{word}}}"}}'
        return app(f"{settings}\nrelease_command: {word}", ["--label", f"e={word}"], **options)

    expected = [
        "release_command: old → new",
        "env.A: old → new",
        "env.B: (hidden) → (hidden)",
        "env.C: $old → $new",
        "env.D: old → new",
        "labels.e: old → new",
    ]
    run_cli(*deploy("old"))
    _, *lines = run_cli(*deploy("new", value="2"), "--dry-run")[1].splitlines()
    assert [line.strip() for line in lines] == [*expected, "steps: run the release command"]
    run_cli(*deploy("new", value="2"))
    assert run_cli("diff", "app")[1].splitlines() == expected
    run_cli("update", "app", "--env", "A=newer")
    assert run_cli("diff", "app")[1] == "env.A: new → newer\n"


def test_a_rollback_that_withholds_a_path_from_a_variable_masks_it(run_cli, app):
    run_cli(*app('port: 80\ncommand: serve\npublic_paths: ["/hook/${DOTENV}"]'))
    for options, path in (([], "(hidden)"), (["--show-secrets"], f"/hook/{MARKER}1")):
        run_cli(*app("port: 80\ncommand: serve"))
        messages = run_cli("rollback", "app", "1", *options)[2]
        assert f"the narrower access stays, without `--public-path {path}`" in messages


def test_config_and_inspect_print_the_values(run_cli, app):
    run_cli(*app("env: [DOTENV]"))
    assert f"DOTENV: {MARKER}1" in run_cli("config", "app")[1]
    assert MARKER in run_cli("config", "app", "--compose")[1]
    assert MARKER in run_cli("inspect", "app")[1]


def test_masked_json_has_the_same_fields_and_types(run_cli, app):
    def types(value):
        if isinstance(value, dict):
            return {name: types(item) for name, item in value.items()}
        return [*map(types, value)] if isinstance(value, list) else type(value)

    settings = f'replicas: "${{DOTENV}}"\nenv: [DOTENV]\n{ROUTES["mount"][0]}'
    run_cli(*app(settings, value="2"))
    command = [*app(settings, value="3"), "--dry-run", "--json"]
    masked, whole = (run_cli(*command, *more)[1] for more in ([], ["--show-secrets"]))
    assert masked != whole
    assert types(json.loads(masked)) == types(json.loads(whole))


@pytest.mark.parametrize(
    "label",
    [None, "", "[]", '{"format":2,"variables":[],"literals":[]}', "unchanged"],
    ids=["earlier release", "empty", "edited", "later release", "changed with Docker"],
)
def test_values_of_unknown_origin_are_masked(run_cli, fake_backend, app, label):
    run_cli(*app("env: {A: written}\nrelease_command: written"))
    spec = fake_backend.specs["app"]
    labels = {"a": MARKER} | spec.labels
    if label is None:
        del labels[origins.LABEL]
    elif label != "unchanged":
        labels[origins.LABEL] = label
    fake_backend.deploy(spec.changed(labels=labels, env={"A": MARKER}, release_command=MARKER))
    for command in (DIFF, [*app(), "--dry-run"], [*app(), "--timeout", "6s"], app()):
        assert MARKER not in "".join(run_cli(*command)[1:]), command
    assert "timeout: 5s → 6s\n" in run_cli("diff", "app", "2", "3")[1]


def test_a_function_of_an_earlier_release_gets_no_canary_for_lack_of_the_label(
    run_cli, running_backend, app
):
    deploy = app("env: {A: written}")
    run_cli(*deploy)
    del running_backend.specs["app"].labels[origins.LABEL]
    assert run_cli(*deploy, "--canary", "10%")[0] == 0
    assert ("app--next" in running_backend.specs, len(running_backend.versions("app"))) == (
        False,
        1,
    )


@pytest.mark.parametrize("value", [f'A b,"{MARKER}"=\\x', f"a{MARKER}" + "-long" * 500 + MARKER])
def test_no_error_about_a_setting_quotes_a_variable(run_cli, app, monkeypatch, value):
    app()
    monkeypatch.setenv("VALUE", value)
    refusals = 0
    for field in {setting.field for setting in SETTINGS.values()} - {*NAMING_FIELDS}:
        group, _, name = field.rpartition(".")
        setting = f'{name}: "${{VALUE}}"'
        Path("app/funker.yaml").write_text(f"{group}: {{{setting}}}" if group else setting)
        code, out, err = run_cli("deploy", "app", "--dry-run")
        refusals += code == 2
        assert MARKER not in out + err, field
    assert refusals > len(SETTINGS) / 2


@pytest.mark.parametrize("settings", ["", "env_file: .env"])
@pytest.mark.parametrize(
    "value",
    [
        f"a${MARKER}",
        f"a${{{MARKER} }}",
        f'"a"{MARKER}"',
        f"'{MARKER}",
        f"a\nKEY = {MARKER}",
        f"a\n{MARKER} and more",
        f'"first line\n{MARKER}\nlast"',
    ],
)
def test_no_message_about_a_file_of_variables_quotes_a_value(run_cli, app, settings, value):
    assert MARKER not in "".join(run_cli(*app(settings, value=value), "--dry-run")[1:])


@pytest.mark.parametrize(
    ("settings", "flags"),
    [
        ('build_args: {A: "${DOTENV}"}', []),
        ("build_args: [DOTENV]", []),
        ("build_args: [SHELL_VALUE]", []),
        ("", ["--build-arg", "SHELL_VALUE"]),
        ("", ["--build-arg", "A={exported}"]),
        ("env: [DOTENV]", []),
    ],
)
def test_what_a_build_or_a_backend_reports_is_masked(
    run_cli, fake_backend, app, monkeypatch, settings, flags
):
    value = MARKER + "x" * 200
    prepare, deploy = fake_backend.prepare, fake_backend.deploy

    def build(*arguments, **options):
        report_progress(describe_step("2/3", f"RUN login {value}"))  # BuildKit expands arguments
        report_warning(f"{value} is odd")
        return prepare(*arguments, **options)

    def warn(*arguments, **options):
        return replace(deploy(*arguments, **options), warnings=(f"{value} is odd",))

    def fail(*_, **__):
        raise DeployFailed(f"it has printed:\n{value}", hint=f"Check {value}.")

    monkeypatch.setattr(fake_backend, "prepare", build)
    Path("app/Dockerfile").write_text("FROM scratch\nEXPOSE 80\nCMD serve")
    words = app(f"{settings}\nport: 80", flags, value=value)
    for outcome, command in ((warn, words), (fail, ["deploy", "app", "--timeout", "6s"])):
        monkeypatch.setattr(fake_backend, "deploy", outcome)
        printed = "".join(run_cli(*command, "--json")[1:])
        assert "RUN login (hidden)" in printed
        assert MARKER not in printed
    assert value in run_cli(*words, "--show-secrets")[2]


def test_a_project_s_secret_from_a_variable_is_masked_in_errors(
    run_cli, fake_backend, app, monkeypatch
):
    def fail(*_, **__):
        raise DeployFailed(f"invalid token: {MARKER}1")

    app()
    monkeypatch.setattr(fake_backend, "deploy", fail)
    Path("funker.yaml").write_text(
        "secrets: {token: {environment: SHELL_VALUE}}\n"
        "functions: {app: {source: app, secrets: [token]}}"
    )
    assert "invalid token: (hidden)" in run_cli("deploy")[2]


@pytest.mark.usefixtures("controller")
def test_a_deploy_with_a_key_passes_the_origins_on(run_cli, fake_backend, app):
    deploy = app('env: {A: written, B: "${DOTENV}"}')
    code, _, err = run_cli(*deploy, "--key", "ci.key", "--registry", "registry.example")
    assert code == 0, err
    removed = run_cli(*app(), "--dry-run")[1]
    assert "env.A: written →" in removed
    assert "env.B: (hidden) →" in removed
    assert fake_backend.specs["app"].env["B"] == f"{MARKER}1"


@pytest.mark.parametrize("field", ["command", "release_command"])
@pytest.mark.parametrize(
    ("secret", "word", "said"),
    [
        ("db,type=env,target=DB", "${DOTENV}", "error"),
        ("external,type=env,target=DOTENV", "${DOTENV}", "error"),
        ("db", "${DOTENV}", "error"),
        ("db,type=env,target=DOTENV", "$$DOTENV", ""),
    ],
)
def test_a_variable_never_puts_a_secret_into_a_command_silently(
    run_cli, app, field, secret, word, said
):
    app()
    Path(".env").write_text(f"DOTENV={MARKER}")
    function = {"source": "app", "secrets": [secret], field: f"cat {word}"}
    project = {"secrets": {"db": {"environment": "DOTENV"}}, "functions": {"app": function}}
    Path("funker.yaml").write_text(json.dumps(project))
    code, _, err = run_cli("config")
    assert (code, MARKER in err) == (2 if said == "error" else 0, False), err
    assert ("into the stored command" in err) == bool(said), err


def test_a_function_s_own_file_cannot_put_a_secret_into_its_command(run_cli, app):
    deploy = app('command: "cat ${DOTENV}"', ["--secret", "db,type=env,target=DOTENV"])
    code, _, err = run_cli(*deploy)
    assert (code, "into the stored command" in err, MARKER in err) == (2, True, False)
