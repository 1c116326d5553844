"""What a deploy does if another command changes its function while the image is built."""

import pytest

from funker.cli.commands import build
from funker.spec.canary import as_canary

#: By name, the other command's words after the source and the name, or None for `rm`.
OTHERS = {"closes": ["--keep", "--no-public"], "edits": ["--keep", "-e", "B=2"], "removes": None}


@pytest.fixture
def deploy(run_cli, fake_backend, write_function):
    fake_backend.up({})  # a canary needs a controller
    source = write_function("def handle(): pass")
    return lambda *words: run_cli("deploy", str(source), "shop", *words)


def before_the_next_call(monkeypatch, owner, name, action):
    original = getattr(owner, name)

    def replacement(*arguments, **options):
        monkeypatch.setattr(owner, name, original)
        action()
        return original(*arguments, **options)

    monkeypatch.setattr(owner, name, replacement)


@pytest.mark.parametrize(
    ("words", "other", "phase"),
    [
        *(("--keep", other, phase) for other in OTHERS for phase in ("fetch", "build")),
        *(("--keep --canary 10%", other, "build") for other in ("closes", "edits")),
        ("--public", "closes", "build"),
        ("--public --canary 10%", "closes", "build"),
        ("--public", "removes", "build"),
    ],
)
def test_a_deploy_fails_instead_of_undoing_the_other_command(
    deploy, fake_backend, monkeypatch, words, other, phase
):
    assert deploy("--public")[0] == 0
    left = []

    def overtake():
        if OTHERS[other]:
            assert deploy(*OTHERS[other])[0] == 0
        else:
            fake_backend.remove("shop")
        left.append(fake_backend.deployed())

    hook = (build, "fetch_source") if phase == "fetch" else (fake_backend, "prepare")
    before_the_next_call(monkeypatch, *hook, overtake)
    code, _, err = deploy(*words.split(), "-e", "A=1")
    assert code == 1, err
    assert "by another command" in err or "was removed" in err
    assert [fake_backend.deployed()] == left


def test_a_deploy_with_all_its_options_replaces_the_other_version_and_says_so(
    deploy, fake_backend, monkeypatch
):
    assert deploy("--public")[0] == 0
    before_the_next_call(monkeypatch, fake_backend, "prepare", lambda: deploy(*OTHERS["edits"]))
    code, _, err = deploy("--public", "-e", "A=1")
    assert (code, fake_backend.deployed()["shop"].env) == (0, {"A": "1"})
    assert "warning: shop was changed by another command since this deploy began" in err


def test_keep_warns_if_there_is_no_function_to_keep_options_of(deploy):
    assert "shop isn't deployed, so `--keep` has no options to keep" in deploy("--keep")[2]
    assert "warning" not in deploy("--keep")[2]


@pytest.mark.parametrize(("variable", "warns"), [("A=canary", False), ("A=other", True)])
def test_a_deploy_says_that_it_removes_the_canary_of_another_version(
    deploy, fake_backend, variable, warns
):
    assert deploy("-e", "A=canary")[0] == 0
    canary = as_canary(fake_backend.deployed()["shop"], 0.5)
    assert deploy()[0] == 0
    fake_backend.deploy(canary)
    code, _, err = deploy("-e", variable)
    assert (code, canary.name in fake_backend.deployed()) == (0, False)
    assert (f"the canary {canary.name} was removed" in err) == warns
