"""What a deploy does if another command changes its function while the image is built."""

import pytest

from funker.cli.commands import build
from funker.deploy.baseline import Baseline
from funker.spec.canary import as_canary
from tests.unit.deploy.key_transport import controller, with_and_without_a_key  # noqa: F401

#: By name, the other command's words after the source and the name, or None for `rm`.
OTHERS = {"closes": ["--no-public"], "edits": ["-e", "B=2"], "removes": None}


@pytest.fixture
def deploy(run_cli, controller, write_function):  # noqa: F811
    source = write_function("def handle(): pass")
    return lambda *words: run_cli("deploy", str(source), "shop", *words)


def before_the_next_call(monkeypatch, owner, name, action):
    original = getattr(owner, name)

    def replacement(*arguments, **options):
        monkeypatch.setattr(owner, name, original)
        action()
        return original(*arguments, **options)

    monkeypatch.setattr(owner, name, replacement)


@with_and_without_a_key
@pytest.mark.parametrize("words", ["", "--public", "--reset", "--canary 10%"])
@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("phase", ["fetch", "build"])
def test_a_deploy_fails_instead_of_undoing_a_later_command(
    deploy, fake_backend, monkeypatch, key, words, other, phase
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
    code, _, err = deploy(*key, *words.split(), "-e", "A=1")
    assert code == 1, err
    assert "by another command" in err or "was removed" in err
    assert [fake_backend.deployed()] == left


@pytest.fixture
def earlier_deploy(deploy, fake_backend, monkeypatch):
    """Lets a deploy with these options, which has begun earlier, land during the next build."""

    def land(words):
        original = Baseline.__init__

        def begin_earlier(self, backend):
            original(self, backend)
            self._started -= 1

        with monkeypatch.context() as patch:
            patch.setattr(Baseline, "__init__", begin_earlier)
            assert deploy(*words)[0] == 0

    return lambda method, *words: before_the_next_call(
        monkeypatch, fake_backend, method, lambda: land(words)
    )


@with_and_without_a_key
def test_a_deploy_replaces_the_version_of_an_earlier_one_and_says_so(
    deploy, earlier_deploy, fake_backend, key
):
    assert deploy("-e", "A=1")[0] == 0
    earlier_deploy("prepare", "-e", "A=2")
    code, _, err = deploy(*key, "-e", "A=3")
    assert (code, fake_backend.deployed()["shop"].env) == (0, {"A": "3"})
    assert "warning: shop was changed by another command since this deploy began" in err


@with_and_without_a_key
@pytest.mark.parametrize("words", ["-e B=2", "--timeout 7s", "--unset env=A", "--no-public"])
def test_a_deploy_never_undoes_an_option_of_an_earlier_one(
    deploy, earlier_deploy, fake_backend, key, words
):
    assert deploy("-e", "A=1", "--public")[0] == 0
    earlier_deploy("prepare", *words.split())
    code, _, err = deploy(*key, "-e", "C=3")
    assert (code, "by another command" in err) == (1, True)
    assert "C" not in fake_backend.deployed()["shop"].env


def test_an_update_fails_if_any_other_version_has_landed_since_it_began(
    deploy, earlier_deploy, run_cli, fake_backend
):
    assert deploy()[0] == 0
    earlier_deploy("image_volumes", "-e", "A=2")
    code, _, err = run_cli("update", "shop", "-e", "A=1")
    assert (code, "by another command" in err) == (1, True)
    assert fake_backend.deployed()["shop"].env == {"A": "2"}


@pytest.mark.parametrize(("variable", "warns"), [("A=canary", False), ("A=other", True)])
def test_a_deploy_says_that_it_removes_the_canary_of_another_version(
    deploy, fake_backend, variable, warns
):
    assert deploy("-e", "A=canary")[0] == 0
    canary = as_canary(fake_backend.deployed()["shop"], 0.5)
    assert deploy("--reset")[0] == 0
    fake_backend.deploy(canary)
    code, _, err = deploy("-e", variable)
    assert (code, canary.name in fake_backend.deployed()) == (0, False)
    assert (f"the canary {canary.name} was removed" in err) == warns
