"""Rollbacks of whole apps, and workers that have left the Procfile."""

from dataclasses import replace
from pathlib import Path

import pytest

from funker.backends.errors import DeployFailed, MissingResource
from funker.deploy import app_rollback
from funker.spec.canary import as_canary
from funker.spec.versions import MAX_VERSIONS, DeployInfo

WEB = "web: python3 web.py\n"
MAIL = "mail: python3 mail.py\n"


@pytest.fixture(autouse=True)
def directory(fake_backend, tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.delenv("FUNKER_BASE", raising=False)


@pytest.fixture
def ok(run_cli):
    def ok(*words):
        code, _, err = run_cli(*words)
        assert code == 0, err
        return err

    return ok


@pytest.fixture(params=["name: shop\n", ""], ids=["named", "unnamed"])
def deploy(request, ok):
    """Deploys a project with these functions. Their timeouts tell the versions apart."""

    def deploy(*words, **timeouts):
        entries = [f"{name}: {{image: 'add:1', timeout: {n}}}" for name, n in timeouts.items()]
        Path("funker.yaml").write_text(
            f"{request.param}functions: {{{', '.join(entries)}}}\n"
            "environments: {test: {suffix: _test}}\n"
        )
        return ok("deploy", *words)

    return deploy


@pytest.fixture
def running(fake_backend):
    others = {*fake_backend.specs}
    return lambda: {
        name: spec.timeout
        for name, spec in fake_backend.specs.items()
        if spec.replicas and name not in others
    }


def test_each_rollback_undoes_one_deploy(deploy, running, ok, run_cli):
    states = [
        {"a": 1, "b": 1},
        {"a": 2, "b": 2},
        {"a": 2, "b": 3},
        {"a": 4, "b": 3, "c": 4},
        {"a": 4, "b": 3, "c": 5},
        {"a": 4, "b": 3, "c": 5, "d": 6},
    ]
    for state in states:
        deploy(**state)
        assert "updated" not in deploy(**state)
    for state in reversed(states[:-1]):
        ok("rollback")
        assert running() == state
    code, _, err = run_cli("rollback")
    assert (code, "no earlier deploy" in err, running()) == (2, True, states[0])


def test_a_named_rollback_names_the_rest_which_follows_without_a_name(deploy, running, ok):
    for n in (1, 2, 3):
        deploy(a=n, b=n, c=min(n, 2))
    assert "still runs in b." in ok("rollback", "a")
    ok("rollback")
    assert running() == {"a": 2, "b": 2, "c": 2}
    assert "still runs in b, c." in ok("rollback", "a", "1")
    ok("rollback", "b")
    assert "warning" not in ok("rollback", "c")


def test_a_deploy_after_a_rollback_is_undone_to_what_ran_before_it(deploy, running, ok):
    deploy(a=1, b=1)
    for n in range(2, MAX_VERSIONS):
        deploy(a=n, b=n)
        ok("rollback")
        assert running() == {"a": 1, "b": 1}


def test_environments_are_rolled_back_separately(deploy, running, ok, monkeypatch):
    for n in (1, 2, 3):
        deploy(a=n)
        deploy("--environment", "test", a=n)
    ok("rollback")
    assert running() == {"a": 2, "a_test": 3}
    deploy("--environment", "test", a=4)
    ok("rollback", "a", "--environment", "test")
    monkeypatch.setenv("FUNKER_ENVIRONMENT", "test")
    ok("rollback")
    ok("rollback", "a")
    assert running() == {"a": 2, "a_test": 1}
    monkeypatch.delenv("FUNKER_ENVIRONMENT")
    ok("rollback", "a")
    assert running() == {"a": 1, "a_test": 1}


def test_a_canary_is_aborted_with_the_rest_of_its_deploy(deploy, running, ok, fake_backend):
    deploy(a=1, b=1, c=1)
    deploy(a=2, b=2, c=2)
    deploy(a=3, b=2, c=2)
    for name in "bc":
        spec = fake_backend.deployed()[name].changed(timeout=3)
        fake_backend.deploy(as_canary(spec, 0.2, fake_backend.versions("a")[0].about))
    assert "still runs in a, b." in ok("rollback", "c")
    for n in (2, 1):
        ok("rollback")
        assert running() == dict.fromkeys("abc", n)


def test_an_unrecorded_deploy_is_not_guessed(deploy, running, ok, run_cli, fake_backend):
    deploy(a=1, b=1)
    for name in "ab":
        fake_backend.deploy(fake_backend.deployed()[name].changed(timeout=2), about=DeployInfo())
    deploy(a=3, b=2)
    ok("rollback")
    code, _, err = run_cli("rollback")
    assert (code, "`funker rollback b`" in err, running()) == (2, True, {"a": 2, "b": 2})


def test_a_slow_clock_does_not_hide_the_last_deploy(deploy, fake_backend):
    deploy(a=1, b=1)
    deploy(a=2, b=1)
    last, first = fake_backend.versions("a")
    histories = {"a": [replace(last, at=0), first], "b": fake_backend.versions("b")}
    assert app_rollback.plan(histories, []).targets == {"a": first}


@pytest.mark.parametrize("others", [{}, {"b": 1}])
def test_an_address_moves_back(deploy, ok, fake_backend, others):
    deploy(a="1, http_host: a.b", **others)
    deploy(a=1, b="1, http_host: a.b")
    ok("rollback")
    assert [fake_backend.specs[name].http_host for name in "ab"] == ["a.b", ""]


@pytest.mark.parametrize(
    ("step", "error", "b"), [("preview", MissingResource, 2), ("roll_back", DeployFailed, 1)]
)
def test_a_failed_rollback_can_be_repeated(deploy, running, run_cli, fake_backend, step, error, b):
    deploy(a=1, b=1)
    deploy(a=2, b=2, c=2)

    def fail_once(*_, **__):
        delattr(fake_backend, step)
        raise error("broken")

    setattr(fake_backend, step, fail_once)
    assert (run_cli("rollback")[0], running()) == (error.exit_code, {"a": 2, "b": b, "c": 2})
    assert (run_cli("rollback")[0], running()) == (0, {"a": 1, "b": 1})


@pytest.mark.parametrize(
    ("first", "second", "restored"),
    [
        ("-e PASSWORD=old", "-e PASSWORD=new", "second"),
        ("-e DB=mysql://me:old@db", "-e DB=mysql://me:new@db", "second"),
        ("--secret source=old,target=db", "--secret source=new,target=db", "second"),
        ("--secret source=old,target=db", "--secret source=new,target=/run/secrets/db", "new"),
        ("-e DB=old", "--secret source=new,type=env,target=DB", "second"),
        ("--secret source=old,type=env,target=DB", "-e DB=new", "second"),
        ("--secret db", "", "first"),
        ("", "--secret db -e PASSWORD=new", "first"),
        ("-e MODE=old", "-e MODE=new", "first"),
        ("-e FROM_SHELL", "-e FROM_SHELL=new", "first"),
    ],
)
def test_a_rollback_keeps_credentials_and_restores_other_variables(
    ok, fake_backend, monkeypatch, first, second, restored
):
    def values():
        spec = fake_backend.specs["a"]
        return spec.env, [secret.source for secret in spec.secrets]

    monkeypatch.setenv("FROM_SHELL", "a value from the shell")
    expected = {"new": ({}, ["new"])}
    for name, options in (("first", first), ("second", second)):
        ok("deploy", "--reset", "--image", name, "a", *options.split())
        expected[name] = values()
    assert ("the current value of" in ok("rollback", "a")) == (restored != "first")
    assert values() == expected[restored]
    ok("deploy", "--image", "first", "a")
    assert values() == expected[restored]


def test_a_credential_that_was_removed_returns_with_its_last_value(ok, fake_backend):
    for options in ("-e PASSWORD=revoked", "-e PASSWORD=new", ""):
        ok("deploy", "--image", "add:1", "a", *options.split())
    ok("rollback", "a", "1")
    assert fake_backend.specs["a"].env == {"PASSWORD": "new"}


@pytest.mark.parametrize("names", [(), ("shop",)])
def test_a_rollback_of_an_app_keeps_its_credentials_and_its_access(ok, fake_backend, names):
    Path("Procfile").write_text(WEB + MAIL)
    Path("app.json").write_text('{"formation": {"mail": {}}}')
    ok("deploy", "-e", "MODE=good", "-e", "PASSWORD=revoked", "--public")
    ok("deploy", "-e", "MODE=bad", "-e", "PASSWORD=new", "--no-public")
    output = ok("rollback", *names)
    assert "shop: the narrower access stays, without `--public`" in output
    assert ", private, as in version 1" in output
    assert not fake_backend.specs["shop"].public
    for name in names or ("shop", "shop-mail"):
        assert fake_backend.specs[name].env == {"MODE": "good", "PASSWORD": "new"}


@pytest.mark.parametrize("words", [(), ("--dry-run",)])
def test_a_whole_project_refuses_new_settings_with_code_that_was_rolled_back(
    ok, run_cli, fake_backend, words
):
    def write(image, timeout):
        function = f"{{image: 'sha256:{image}', timeout: {timeout}}}"
        Path("funker.yaml").write_text(f"name: shop\nfunctions: {{a: {function}}}")

    for image in (1, 2):
        write(image, 1)
        ok("deploy")
    ok("rollback")
    good = fake_backend.specs["a"]
    write(2, 5)
    code, _, err = run_cli("deploy", *words)
    assert (code, fake_backend.specs["a"]) == (1, good)
    assert "a has the code of version 2, which was rolled back" in err
    assert "`funker deploy a`" in err
    ok("deploy", "a")
    assert fake_backend.specs["a"].timeout == 5


@pytest.mark.parametrize("words", [(), ("--environment", "test")])
def test_a_rollback_without_a_target_is_a_usage_error(run_cli, words):
    assert run_cli("rollback", *words)[0] == 2


@pytest.mark.parametrize("with_init", [False, True])
def test_a_procfile_is_rolled_back_with_its_workers(ok, fake_backend, with_init):
    Path("Procfile").write_text(WEB + MAIL)
    Path("app.json").write_text('{"formation": {"mail": {}}}')
    for mode in ("good", "bad"):
        ok("deploy", "-e", f"MODE={mode}")
    if with_init:
        ok("init")
    Path("Procfile").write_text(WEB)
    ok("rollback")
    assert {fake_backend.specs[name].env["MODE"] for name in ("shop", "shop-mail")} == {"good"}


@pytest.mark.parametrize("rest", [WEB, f"{WEB}clock: python3 clock.py\n"])
def test_a_worker_that_left_the_procfile_is_named_and_pruned(ok, run_cli, running, rest):
    Path("Procfile").write_text(rest + MAIL)
    Path("app.json").write_text('{"formation": {"mail": {}}}')
    ok("deploy")
    ok("deploy", ".", "shop-admin")
    ok("deploy", ".", "shop-own", "--worker", "--command", "python3 own.py")
    before = running().keys()
    Path("Procfile").write_text(rest)
    assert "shop-mail is no longer part of the app" in ok("deploy")
    assert "shop-mail  (to be removed)" in run_cli("deploy", "--prune", "--dry-run")[1]
    assert running().keys() == before
    assert "no longer" not in ok("deploy", "--prune")
    assert before - running().keys() == {"shop-mail"}
