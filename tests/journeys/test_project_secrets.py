"""A secret from a project's file is an ordinary secret, and belongs to no version."""

import itertools

import pytest

from funker.names.canaries import canary_of
from funker.spec.canary import read_canary
from tests.backend_cases import on_both_backends
from tests.waiting import WAIT_TIMEOUT_S, until

HANDLER = """
import os
USER, PASSWORD = os.environ["DB_USER"], os.environ["DB_PASSWORD"]
assert {condition}
def handle():
    return [{code!r}, PASSWORD]
"""
PROJECT = """
name: '{project}'
secrets: {{user: {{environment: VALUE}}, password: {{environment: VALUE}}}}
environments: {{test: {{suffix: -test, inherit: [DB_USER, DB_PASSWORD]}}}}
functions:
"""
FUNCTION = """
  {name}:
    source: {name}
    isolation: none
    secrets:
      - {{source: user, type: env, target: DB_USER}}
      - {{source: password, type: env, target: DB_PASSWORD}}
"""
_numbers = itertools.count(1)


class Shop:
    def __init__(self, platform, functions, *, is_named):
        number = next(_numbers)
        self.platform = platform
        self.directory = platform.sources / f"shop{number}"
        self.directory.mkdir()
        self.names = [f"{name}{number}" for name in functions]
        self.password = f"shop{number}_password.1"
        text = PROJECT.format(project=self.directory.name if is_named else "")
        text += "".join(FUNCTION.format(name=name) for name in self.names)
        (self.directory / "funker.yaml").write_text(text)
        for name in self.names:
            (self.directory / name).mkdir()
            self.write(name, "good")

    def write(self, name, code, condition="True"):
        handler = HANDLER.format(code=code, condition=condition)
        (self.directory / name / "handler.py").write_text(handler)

    def deploy(self, value, *words):
        (self.directory / ".env").write_text(f"VALUE={value}\n")
        done = self.platform.funker("deploy", "--reset", *words, cwd=self.directory)
        names = self.platform.backend.secrets()
        assert not [name for name in names if ".staged" in name], done
        return done

    def until_serving(self, name, code, value):
        def call():
            return self.platform.funker.ok("call", name).json

        until(lambda: call() == [code, value], f"{name} with {code} and {value}")

    def version_count(self, name):
        return len(self.platform.backend.versions(name))


@pytest.fixture
def new_shop(platform):
    before = {*platform.backend.deployed()}
    yield lambda *functions, is_named=True: Shop(platform, functions, is_named=is_named)
    if names := platform.backend.deployed().keys() - before:
        platform.funker.ok("rm", "-y", *names)


@on_both_backends
def test_a_rotation_after_a_rollback_keeps_the_good_code_and_makes_no_version(platform, new_shop):
    shop = new_shop("pay")
    (pay,) = shop.names
    assert shop.deploy("leaked").code == 0
    shop.write(pay, "bad")
    assert shop.deploy("leaked").code == 0
    platform.funker.ok("rollback", pay)

    done = shop.deploy("fresh")

    assert (done.code, "which was rolled back" in done.stderr) == (0, True), done
    shop.until_serving(pay, "good", "fresh")
    assert shop.version_count(pay) == 3
    platform.funker.ok("rollback", pay, "2")
    shop.until_serving(pay, "bad", "fresh")


@on_both_backends
def test_new_values_arrive_together_with_new_code_or_not_at_all(new_shop):
    shop = new_shop("pay", "cart")
    pay, cart = shop.names
    shop.write(pay, "first", "USER == PASSWORD")
    shop.write(cart, "first", "USER == PASSWORD == 'old'")
    assert shop.deploy("old").code == 0

    failed = shop.deploy("new")
    assert (failed.code, "not replaced: the secret" in failed.stderr) == (1, True), failed
    for name in shop.names:
        shop.until_serving(name, "first", "old")

    shop.write(cart, "second", "USER == PASSWORD == 'new'")
    assert (done := shop.deploy("new")).code == 0, done
    shop.until_serving(pay, "first", "new")
    shop.until_serving(cart, "second", "new")
    assert [*map(shop.version_count, shop.names)] == [1, 2]
    assert "2 functions unchanged" in shop.deploy("new").stderr


@on_both_backends
def test_a_value_from_the_command_line_stays_until_the_file_changes(platform, new_shop):
    shop = new_shop("pay")
    (pay,) = shop.names
    assert shop.deploy("first").code == 0
    platform.funker.ok("secret", "create", "--replace", shop.password, stdin=b"typed")
    assert "1 function unchanged" in shop.deploy("first").stderr
    shop.until_serving(pay, "good", "typed")
    assert shop.deploy("second").code == 0
    shop.until_serving(pay, "good", "second")


def test_a_canary_with_a_new_value_would_be_promoted_with_the_secret_itself(platform, new_shop):
    shop = new_shop("pay")
    (pay,) = shop.names
    assert shop.deploy("old").code == 0
    shop.write(pay, "next")
    (shop.directory / ".env").write_text("VALUE=new\n")
    words = ("deploy", "--file", shop.directory / "funker.yaml", "--canary", "70%")

    def canary_without_staged_secrets():
        spec = platform.backend.deployed().get(canary_of(pay))
        return spec and shop.password in {each.source for each in spec.secrets} and spec

    with platform.funker.started(*words) as command:
        try:
            canary = until(canary_without_staged_secrets, "the canary", within=3 * WAIT_TIMEOUT_S)
            assert read_canary(canary.labels).spec.secrets == canary.secrets
            shop.until_serving(canary.name, "next", "new")
        finally:
            platform.funker("rollback", pay)
        assert command.wait(WAIT_TIMEOUT_S) == 1
    shop.until_serving(pay, "good", "new")


def test_projects_without_a_name_and_environments_never_replace_another_s_value(new_shop):
    first, second = new_shop("pay", is_named=False), new_shop("pay", is_named=False)
    for shop, words in ((first, ()), (second, ()), (first, ("--environment", "test"))):
        assert (done := shop.deploy("same", *words)).code == 0, done
    assert first.deploy("other").code == 0
    first.until_serving(first.names[0], "good", "other")
    for name in (second.names[0], f"{first.names[0]}-test"):
        first.until_serving(name, "good", "same")
