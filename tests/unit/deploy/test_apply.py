"""A deploy has the same rules with and without a key."""

import json
from pathlib import Path

import pytest

from funker.admin import fleet_api
from funker.backends.models import PreparedImage
from funker.deploy.ownership import owner_of
from funker.progress_log import report_progress
from funker.protocol.errors import FunctionError
from funker.protocol.key_permissions import DEPLOY, PREVIEW, PRUNE, Key
from funker.spec.canary import is_canary
from tests.unit.cli.conftest import fake_backend, run_cli  # noqa: F401
from tests.unit.deploy.key_transport import KEY, controller, with_and_without_a_key  # noqa: F401

MOUNT = ("--mount", "source=data,target=/data")
#: The arguments of each kind of deploy.
KINDS = {
    "directory": ("other", "app"),
    "image": ("--image", "app:1", "app"),
    "project": ("--file", "shop/funker.yaml"),
    "preview": ("--file", "shop/funker.yaml", "--environment", "preview/1"),
}
PROJECT = "name: shop\nfunctions:\n  app: {source: app}\n"


class Shop:
    def __init__(self, run, backend):
        self.run = run
        self.backend = backend
        self.file = Path("shop/funker.yaml")

    def deploy(self, kind, *words, code=0):
        result = self.run("deploy", *KINDS[kind], *words)
        assert result[0] == code, result[2]
        return result[1] + result[2]

    @property
    def app(self):
        (spec,) = (
            spec for name, spec in self.backend.deployed().items() if name in ("app", "app-1")
        )
        return spec


@pytest.fixture
def shop(run_cli, fake_backend, controller, tmp_path, monkeypatch):  # noqa: F811
    monkeypatch.chdir(tmp_path)
    for directory in ("other", "shop/app"):
        Path(directory).mkdir(parents=True)
        Path(directory, "handler.py").write_text("def handle():\n    return 1\n")
    shop = Shop(run_cli, fake_backend)
    shop.file.write_text(PROJECT)
    return shop


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("first", [(), KEY], ids=["after-engine", "after-key"])
@with_and_without_a_key
def test_a_deploy_keeps_the_options_that_it_does_not_name(shop, kind, first, key):
    shop.deploy(kind, *first, "-e", "A=1", "-e", "B=2", "--timeout", "7s", "--public")
    output = shop.deploy(kind, *key, "-e", "B=3")
    expected = ({"A": "1", "B": "3"}, 7, True)
    if kind == "preview" and key:  # its key inherits nothing
        expected = ({"B": "3"}, 60, False)
    assert (shop.app.env, shop.app.timeout, shop.app.public) == expected
    assert (", public" if expected[2] else ", private") in output


@pytest.mark.parametrize("kind", ["directory", "image", "project"])
@with_and_without_a_key
def test_options_are_removed_one_by_one_or_all_at_once(shop, kind, key):
    shop.deploy(kind, *key, "-e", "A=1", "-e", "B=2", "--timeout", "7s", "--retries", "2")
    shop.deploy(kind, *key, "--unset", "env=A", "--unset", "timeout")
    assert (shop.app.env, shop.app.timeout, shop.app.calls.retries) == ({"B": "2"}, 60, 2)
    assert "there is nothing of that name" in shop.deploy(kind, *key, "--unset", "env=A", code=2)
    shop.deploy(kind, *key, "--reset")
    assert (shop.app.env, shop.app.calls.retries) == ({}, 0)


@with_and_without_a_key
def test_a_deploy_removes_what_its_file_used_to_name(shop, key):
    shop.file.write_text(PROJECT + "defaults: {public: true, env: {A: b}, timeout: 9s}\n")
    shop.deploy("project", *key, "-e", "B=1", "--public")
    shop.file.write_text(PROJECT)
    shop.deploy("project", *key)
    assert (shop.app.public, shop.app.env, shop.app.timeout) == (False, {"B": "1"}, 60)


@with_and_without_a_key
def test_an_option_belongs_to_the_file_once_that_names_it(shop, key):
    shop.deploy("project", *key, "--timeout", "7s")
    shop.file.write_text(PROJECT + "defaults: {timeout: 9s}\n")
    assert "funker.yaml sets that" in shop.deploy("project", *key, "--unset", "timeout", code=2)
    shop.deploy("project", *key)
    assert shop.app.timeout == 9
    shop.file.write_text(PROJECT)
    shop.deploy("project", *key)
    assert shop.app.timeout == 60


@with_and_without_a_key
def test_a_file_of_variables_replaces_those_of_the_last_one(shop, key):
    Path("vars").write_text("A=1\nB=1\nC=1\n")
    shop.deploy("directory", *key, "--env-file", "vars", "-e", "C=2", "-e", "D=2")
    shop.deploy("directory", *key)
    Path("vars").write_text("A=3\n")
    shop.deploy("directory", *key, "--env-file", "vars")
    assert shop.app.env == {"A": "3", "C": "2", "D": "2"}
    Path("vars").write_text("")
    assert shop.run("update", "app", "--env-file", "vars")[0] == 0
    assert shop.app.env == {"C": "2", "D": "2"}


def test_an_option_adds_to_the_mounts_of_the_file(shop):
    shop.file.write_text(PROJECT + "defaults: {mounts: ['source=a,target=/a']}\n")
    for words in (MOUNT, ()):
        shop.deploy("project", *words)
        assert {mount.target for mount in shop.app.mounts} == {"/a", "/data"}


@with_and_without_a_key
def test_a_deploy_without_the_file_keeps_its_settings_and_asks_about_public(shop, key):
    shop.file.write_text(PROJECT + "defaults: {public: true, env: {A: b}}\n")
    shop.deploy("project")
    assert "Add `--public` or `--no-public`" in shop.deploy("image", *key, code=2)
    shop.deploy("image", *key, "--public")
    shop.deploy("image", *key)
    assert (shop.app.public, shop.app.env) == (True, {"A": "b"})


@pytest.mark.parametrize("words", [(), KEY, ("--reset",)], ids=["engine", "key", "reset"])
def test_a_deploy_without_the_file_leaves_a_copy_in_its_environment(shop, words):
    shop.file.write_text(PROJECT + "environments: {qa: {suffix: '-1'}}\n")
    shop.deploy("project", "--environment", "qa")
    before = shop.app
    assert shop.run("deploy", "other", "app-1", *words)[0] == 0
    assert shop.app.may_call == before.may_call != ("*", "funker.jobs")
    assert owner_of(shop.app.labels) == owner_of(before.labels)


@pytest.mark.parametrize("kind", ["directory", "project"])
def test_the_operator_s_options_outlast_the_deploys_of_a_key(shop, kind):
    shop.deploy(kind, *MOUNT, "--label", "team=a", "--may-call", "add")
    before = shop.app
    shop.deploy(kind, *KEY, "-e", "A=1")
    shop.deploy(kind, *KEY, "--reset")
    assert "exclude each other" in shop.deploy(kind, *KEY, "--unset", "mount=/data", code=2)
    shop.deploy(kind)
    assert (shop.app.mounts, shop.app.may_call) == (before.mounts, ("add",))
    assert shop.app.labels["team"] == "a"


def test_a_key_builds_with_the_operator_s_options_and_records_none_of_its_own(shop, monkeypatch):
    Path("other/Dockerfile").write_text("ARG FUNKER_BASE\nFROM $FUNKER_BASE\nARG A\nARG B\n")
    builds, prepare = [], shop.backend.prepare

    def record(source, **options):
        builds.append(source.options.args)
        return prepare(source, **options)

    monkeypatch.setattr(shop.backend, "prepare", record)
    shop.deploy("directory", "--build-arg", "A=1")
    shop.deploy("directory", *KEY, "--build-arg", "B=2")
    shop.deploy("directory")
    assert builds == [{"A": "1"}, {"A": "1", "B": "2"}, {"A": "1"}]


def test_a_deploy_key_is_told_no_setting_of_an_operator(shop, controller):  # noqa: F811
    shop.deploy("directory", "--label", "a=marker", "--mount", "source=marker,target=/data")
    shop.deploy("directory", *KEY)
    assert "marker" not in json.dumps(controller.responses)


def test_a_preview_key_is_told_no_values(shop, controller):  # noqa: F811
    shop.deploy("directory", "-e", "A=marker")
    shop.deploy("preview", "-e", "A=marker")
    controller.run(fleet_api.begin("id", ["app", "app-1"], scope=PREVIEW).call())
    assert "env.A: (hidden) → (default)" in shop.deploy("preview", *KEY, "--dry-run", code=3)
    assert "marker" not in json.dumps(controller.responses)


@pytest.mark.parametrize("kind", KINDS)
@with_and_without_a_key
def test_a_dry_run_shows_the_changes_and_makes_none(shop, kind, key):
    shop.deploy(kind, *key)
    before = shop.app
    assert "timeout: (default) → 7s" in shop.deploy(
        kind, *key, "--timeout", "7s", "--dry-run", code=3
    )
    assert "(unchanged)" in shop.deploy(kind, *key, "--dry-run")
    assert shop.app == before


LOCAL, REBUILT = (f"sha256:{digit * 64}" for digit in "ab")
PUSHED = f"registry.example/app@sha256:{'c' * 64}"


@pytest.mark.parametrize("tag", ["funker/app:0123456789ab", "app:latest"])
@pytest.mark.parametrize("first", [LOCAL, PUSHED])
@pytest.mark.parametrize("second", [LOCAL, REBUILT, PUSHED])
@with_and_without_a_key
def test_a_dry_run_predicts_whether_a_deploy_replaces_the_image(
    shop, monkeypatch, tag, first, second, key
):
    for image, words in ((first, ()), (second, ("--dry-run", *key))):
        prepared = PreparedImage(image=image, image_name=tag)
        for method in ("prepare", "prepare_existing"):
            monkeypatch.setattr(shop.backend, method, lambda *_, result=prepared, **__: result)
        code, _, _ = shop.run("deploy", *KINDS["directory"], *words)
    assert shop.app.image == first
    shop.deploy("directory", *key)
    assert code == (0 if shop.app.image == first else 3)
    assert shop.app.image == second or (tag.startswith("funker/") and second != PUSHED)


@pytest.mark.parametrize("words", [(), ("--verbose",)])
@pytest.mark.parametrize("kind", ["directory", "image"])
@with_and_without_a_key
def test_the_steps_of_a_build_are_printed_only_on_request(shop, monkeypatch, kind, words, key):
    def build(*_, **__):
        report_progress("building the image")
        report_progress("step 1/2: RUN make", is_step=True)
        return PreparedImage(image=LOCAL, image_name="app:1")

    for method in ("prepare", "prepare_existing"):
        monkeypatch.setattr(shop.backend, method, build)
    output = shop.deploy(kind, *key, *words)
    assert ("building the image" in output, "step 1/2" in output) == (True, bool(words))


@with_and_without_a_key
def test_unchanged_code_gets_no_canary(shop, key):
    shop.deploy("project", "--timeout", "7s")
    shop.file.write_text(PROJECT + "defaults: {timeout: 7s}\n")  # changes only Funker's labels
    shop.deploy("project", *key, "--canary", "10%")
    assert "app--next" not in shop.backend.deployed()


@with_and_without_a_key
def test_an_update_changes_an_app_and_its_workers_and_keeps_their_commit(shop, key, monkeypatch):
    monkeypatch.setattr("funker.images.source.git_command.commit_of", lambda *_, **__: "abc1234")
    Path("other/handler.py").unlink()
    Path("other/Procfile").write_text("web: python3 -m http.server\nworker: sleep 9\n")
    shop.deploy("directory", "-e", "A=1", "--no-url-check", *MOUNT)
    for words in (("-e", "B=2"), ("--unset", "env=A")):
        code, _, err = shop.run("update", "app", *key[:2], "--no-url-check", *words)
        assert code == 0, err
    for name in ("app", "app-worker"):
        newest = shop.backend.versions(name)[0]
        assert (newest.spec.env, newest.about.commit) == ({"B": "2"}, "abc1234")
        assert [mount.target for mount in newest.spec.mounts] == ["/data"]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("app", "--mount", "source=other,target=/other"), "only an operator can set this"),
        (("app", "--may-call", "add"), "only an operator can set this"),
        (("app", "--label", "team=b"), "only an operator can set team"),
        (("app", "--secret", "operators"), "isn't available to this key"),
        (("app", "--unset", "mount=/data"), "exclude each other"),
        (("app", "--unset", "label=team"), "there is nothing of that name"),
        (("app", "--worker"), "the image is built for another kind of code"),
        (("missing", "-e", "A=1"), "missing isn't deployed"),
    ],
)
def test_an_update_with_a_key_has_the_limits_of_a_deploy(shop, controller, words, message):  # noqa: F811
    shop.deploy("directory", "--label", "team=marker", "--mount", "source=marker,target=/data")
    before = shop.app
    code, _, err = shop.run("update", *words, *KEY[:2])
    assert (code, message in err) == (127 if "missing" in words else 2, True), err
    assert shop.app == before
    assert "marker" not in json.dumps(controller.responses)


def test_a_preview_is_refused_if_a_key_gets_its_name_during_the_pull(shop, monkeypatch):
    keys, prepare = [], shop.backend.prepare_existing

    def pull(*arguments, **options):
        keys.append(Key("app-1", "", token="hash"))
        return prepare(*arguments, **options)

    monkeypatch.setattr(shop.backend, "prepare_existing", pull)
    monkeypatch.setattr(shop.backend, "keys", lambda: keys)
    assert "app-1 is the name of a key" in shop.deploy("preview", *KEY, code=2)
    assert (len(keys), "app-1" in shop.backend.deployed()) == (1, False)


def test_a_preview_key_updates_no_function(shop, controller):  # noqa: F811
    shop.deploy("preview")
    controller.run(fleet_api.begin("id", ["app-1"], scope=PREVIEW).call())
    update = {"name": "app-1", "flags": {}, "hidden": [], "unset": [], "env_file": None}
    with pytest.raises(FunctionError, match=r"new.settings"):
        controller.run(fleet_api.apply("id", [], scope=PREVIEW, new_settings=update).call())


@with_and_without_a_key
def test_a_project_replaces_another_owner_s_function_only_by_name(shop, key):
    shop.deploy("project")
    shop.file.write_text(PROJECT.replace("shop", "mall") + "environments: {qa: {}}\n")
    assert "app belongs to the project shop" in shop.deploy("project", *key, code=2)
    shop.deploy("project", *key, "app")
    assert "app belongs to the project mall" in shop.deploy(
        "project", *key, "app", "--environment", "qa", code=2
    )
    assert owner_of(shop.app.labels) == ("mall", "", "")


@pytest.mark.parametrize("command", [("deploy", "other"), ("update",)])
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--max", "3"), "a worker gets no calls to scale by"),
        (("--env", "UNSET"), "the variable UNSET isn't set"),
        (("--env-file", "bare"), "the variable UNSET isn't set"),
        (("--env-file", "inner"), "the variable UNSET isn't set"),
        (("--env-file", "stray"), "stray:2: expected a variable"),
    ],
)
def test_an_option_that_would_be_ignored_is_refused(shop, command, words, message):
    for name, text in {"bare": "UNSET", "inner": "A=${UNSET}", "stray": "A=1\nsecond"}.items():
        Path(name).write_text(text)
    shop.deploy("directory", "--worker", "--command", "sleep 9")
    before = shop.app
    code, _, err = shop.run(*command, "app", *words)
    assert (code, message in err, shop.app) == (2, True, before), err


@with_and_without_a_key
def test_a_canary_gets_the_kept_options(shop, key, monkeypatch):
    monkeypatch.setattr("funker.deploy.apply.watch_canaries", lambda *_: ())
    shop.deploy("project", *key, "-e", "A=1")
    shop.deploy("project", *key, "-e", "B=2", "--canary", "10%")
    canary = shop.backend.deployed()["app--next"]
    assert (is_canary(canary.labels), canary.env) == (True, {"A": "1", "B": "2"})
    assert shop.app.env == {"A": "1"}


@with_and_without_a_key
def test_nothing_is_deployed_unless_all_functions_are_valid(shop, key):
    shop.deploy("directory", "--http-host", "shop.example")
    shop.file.write_text(
        "name: shop\nfunctions: {a: {source: app}, b: {source: app, http_host: shop.example}}"
    )
    output = shop.deploy("project", *key, code=2)
    assert "b failed:" in output
    assert "nothing was deployed" in output
    assert not {"a", "b"} & shop.backend.deployed().keys()


@pytest.mark.parametrize(
    ("grants", "is_pruned"),
    [(None, True), ([DEPLOY], False), ([DEPLOY, PRUNE], True), (["funker.fleet"], True)],
)
def test_pruning_with_a_key_needs_its_permission(shop, controller, monkeypatch, grants, is_pruned):  # noqa: F811
    monkeypatch.setattr(shop.backend, "keys", lambda: [Key("ci", "", call=grants or ())])
    controller.caller = "ci"
    key = KEY if grants else ()
    shop.file.write_text(PROJECT + "  old: {source: app}\n")
    shop.deploy("project", *key)
    shop.file.write_text(PROJECT)
    assert "old is no longer part of the app" in shop.deploy("project", *key)
    output = shop.deploy("project", *key, "--prune", code=0 if is_pruned else 4)
    assert ("old" not in shop.backend.deployed()) == is_pruned
    assert is_pruned or PRUNE in output


@with_and_without_a_key
def test_a_preview_loses_the_functions_that_its_file_no_longer_has(shop, key):
    shop.file.write_text(PROJECT + "  old: {source: app}\n")
    shop.deploy("project")
    shop.deploy("preview", *key)
    shop.file.write_text(PROJECT)
    shop.deploy("preview", *key)
    assert {"old", "old-1"} & shop.backend.deployed().keys() == {"old"}


def test_a_key_follows_only_its_own_deploys(shop, controller):  # noqa: F811
    controller.caller = "ci"
    controller.run(fleet_api.begin("id", ["app"], scope=DEPLOY).call())
    controller.caller = "other"
    with pytest.raises(FunctionError, match="no longer knows this deploy"):
        controller.run(fleet_api.progress("id", 0, scope=DEPLOY).call())
    assert "app" not in shop.backend.deployed()


def as_release_0_4_0(shop, said, *, flags=None):
    """Give the function the labels of that release, which has recorded `flags` for projects."""
    labels = shop.app.labels | {"io.funker.said": json.dumps(said)}
    origins = {"format": 1, "variables": [], "literals": []} | ({"flags": flags} if flags else {})
    shop.backend.specs["app"] = shop.app.changed(
        labels=labels | {"io.funker.origins": json.dumps(origins)}
    )


@pytest.mark.parametrize("kind", ["directory", "image", "project"])
@pytest.mark.parametrize("answer", ["--public", "--no-public"])
@with_and_without_a_key
def test_after_the_upgrade_a_deploy_has_to_say_whether_an_option_stays_public(
    shop, kind, answer, key
):
    shop.deploy(kind, "--public", "-e", "A=1")
    flags = ["env.A", "public"] if kind == "project" else None
    as_release_0_4_0(shop, {"public": True, "env": {"A": None}}, flags=flags)
    assert shop.run("update", "app", "--timeout", "7s")[0] == 0
    assert "Add `--public` or `--no-public`" in shop.deploy(kind, *key, code=2)
    for words in ([answer], []):
        shop.deploy(kind, *key, *words)
        assert (shop.app.public, shop.app.env) == (answer == "--public", {"A": "1"})


@pytest.mark.parametrize("name", ["name: shop\n", "", None], ids=["named", "unnamed", "own file"])
@with_and_without_a_key
def test_after_the_upgrade_removing_public_from_the_file_closes_the_function(shop, name, key):
    kind, file, text = "project", shop.file, f"{name}functions:\n app:\n  source: app\n"
    if name is None:
        kind, file, text = "directory", Path("other/funker.yaml"), "  timeout: 60s\n"
    file.write_text(text + "  public: true\n")
    shop.deploy(kind)
    as_release_0_4_0(shop, {"public": "true"})
    file.write_text(text)
    assert ", private" in shop.deploy(kind, *key)
    assert not shop.app.public


@pytest.mark.parametrize("opening", [("--public",), ("--public-path", "/hook")])
@pytest.mark.parametrize("command", [("deploy", "other", "app"), ("update", "app")])
def test_a_file_has_to_confirm_what_was_opened_without_it(shop, command, opening):
    shop.deploy("directory")
    assert shop.run(*command, *opening)[0] == 0
    closing = "--no-public" if opening == ("--public",) else "--unset public-path"
    assert closing in shop.deploy("project", code=2)
    assert ", private" in shop.deploy("project", *closing.split())
    shop.deploy("project", *opening)
    assert "public" in shop.deploy("project")


@with_and_without_a_key
def test_a_copy_is_refused_while_it_lacks_an_allow_list_that_only_an_option_has_set(shop, key):
    shop.deploy("project", "--public", "--allow-ip", "192.0.2.0/24")
    assert "the allow list of app isn't in the file" in shop.deploy("preview", *key, code=2)
    assert "app-1" not in shop.backend.deployed()
    shop.file.write_text(
        PROJECT + "defaults: {allow_ips: [192.0.2.0/24]}\n"
        "environments: {preview: {defaults: {allow_ips: []}}}"
    )
    shop.deploy("project")
    shop.deploy("preview", *key)


@pytest.mark.parametrize("field", ["secrets", "configs", "mounts", "networks", "env", "labels"])
def test_a_file_may_have_an_empty_list(shop, field):
    shop.file.write_text(PROJECT + f"environments: {{preview: {{defaults: {{{field}: []}}}}}}")
    shop.deploy("preview")
