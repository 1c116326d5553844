"""Every setting survives `deploy`, `update`, `rollback` and `rebuild`, except wider access.

The cases are those of `tests/vectors/function_settings.json`, which has to contain every row of the
table of settings.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from funker.backends.labelled_store import VersionStore
from funker.backends.swarm import runtime_upgrade
from funker.backends.swarm.images import image_renewal
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services.service_reader import spec_of
from funker.backends.swarm.services.service_spec import service_spec
from funker.backends.swarm.services.store import SwarmStore
from funker.deploy.rollback_spec import with_access_limit
from funker.images.builder import Image
from funker.images.source import git_command
from funker.project.kept_options import previous_of
from funker.project.setting_items import KEYED_FIELDS, items_of
from funker.spec import FunctionSpec
from funker.spec.access import FIELDS as ACCESS_FIELDS
from funker.spec.access import Access
from funker.spec.settings_table import SETTINGS
from funker.spec.versions import CODE_LABEL, code_of, is_same, without_version_labels
from tests import command_tree
from tests.effort import by_tier
from tests.unit.backends.swarm.fake_swarm import FakeSwarm
from tests.unit.cli.conftest import RunCli
from tests.unit.cli.fake_backend import FakeBackend
from tests.unit.cli.test_given_values import FOR_WEB_APPS, REPEATABLE
from tests.unit.spec.test_settings_table import CASES, FILE, SWARM

NETWORK_NAMES = {identity: name for name, identity in SWARM.networks.items()}

BUILD_FLAGS = {row.flag for row in SETTINGS.values() if row.group == "Source and build"}
#: These apply to one deploy, like `--update`.
FOR_ONE_DEPLOY = ("--pull", "--workflow --no-replay-check", "--workflow --no-url-check")
OPTIONS = [case["options"] for case in CASES if case["options"] not in ("", *FOR_ONE_DEPLOY)]
#: The number of tests that divide the settings among them, except in a release.
SHARES = 5


def share_of_settings(index: int) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("options", by_tier(OPTIONS[index::SHARES], release=OPTIONS))


class Function:
    """The function `shop` on a backend in memory."""

    def __init__(self, run_cli: RunCli, backend: FakeBackend, source: Path) -> None:
        self._run_cli = run_cli
        self._backend = backend
        self.origin = [str(source)]
        #: What the last deploy has asked the backend to build.
        self.build: dict[str, Any] = {}

    @property
    def spec(self) -> FunctionSpec:
        return self._backend.deployed()["shop"]

    def deploy(self, options: str = "") -> str:
        """Deploy the function, and return the warnings."""
        code, _, err = self._run_cli("deploy", *self.origin, "shop", *shlex.split(options))
        assert code == 0, err
        return "\n".join(line for line in err.splitlines() if line.startswith("warning: "))

    def update(self, options: str) -> None:
        code, _, err = self._run_cli("update", "shop", *shlex.split(options))
        assert code == 0, err


@pytest.fixture
def shop(
    run_cli: RunCli, fake_backend: FakeBackend, write_function, monkeypatch, request
) -> Function:
    files = {
        "app.py": "def run(): pass",
        "convert": "",
        "handler.mjs": "export function handle() {}",
    }
    source = write_function("def handle(): pass", files=files)
    (source / "convert").chmod(0o755)
    function = Function(run_cli, fake_backend, source)
    options = request.getfixturevalue("options") if "options" in request.fixturenames else ""
    if "--port" in options or "--worker" in options:
        function.origin = ["--image", "nginx"]
    prepare = fake_backend.prepare

    def record_build(source, **options):
        function.build = {"source": repr(source), **options}
        return prepare(source, **options)

    command_tree.reuse_parser(monkeypatch)
    monkeypatch.setattr(fake_backend, "prepare", record_build)
    monkeypatch.setattr(git_command, "commit_of", lambda *_, **__: "")  # saves a process per deploy
    monkeypatch.chdir(FILE.parent)
    for row in SETTINGS.values():
        if row.envvar:
            monkeypatch.delenv(row.envvar, raising=False)
    return function


def behaviour(spec: FunctionSpec) -> FunctionSpec:
    """Return the spec without the labels that say how it came about."""
    about = ("io.funker.said", "io.funker.origins")
    labels = without_version_labels(spec).labels
    labels = {name: text for name, text in labels.items() if name not in about}
    return spec.changed(labels=labels, replicas=1 if spec.scale else spec.replicas)


@pytest.mark.parametrize("options", OPTIONS)
def test_a_deploy_keeps_each_setting_that_it_does_not_name(shop: Function, options: str) -> None:
    shop.deploy(options)
    first = (shop.spec, shop.build)
    shop.deploy()
    assert (shop.spec, shop.build) == first


@share_of_settings(0)
def test_an_update_keeps_each_setting_that_it_does_not_name(shop: Function, options: str) -> None:
    shop.deploy(options)
    first = (behaviour(shop.spec), shop.build)
    shop.build = {}
    shop.update("--label later=1")
    assert shop.spec.labels["later"] == "1"
    shop.update("--unset label=later")
    assert (behaviour(shop.spec), shop.build) == (first[0], {})
    shop.deploy()
    assert (behaviour(shop.spec), shop.build) == first


def removals_of(spec: FunctionSpec, *, except_for: str = "") -> str:
    items = items_of(previous_of(spec).settings).values()
    return shlex.join(f"--unset={item.option}" for item in items if item.field != except_for)


@share_of_settings(1)
def test_a_deploy_removes_each_setting_that_it_unsets(shop: Function, options: str) -> None:
    shop.deploy()
    plain = (behaviour(shop.spec), shop.build)
    shop.deploy(options)
    shop.deploy(removals_of(shop.spec))
    assert (behaviour(shop.spec), shop.build) == plain


@share_of_settings(2)
def test_an_update_sets_and_removes_each_setting_that_needs_no_build(
    shop: Function, run_cli: RunCli, options: str
) -> None:
    words = shlex.split(options)
    if BUILD_FLAGS & {*words}:
        assert run_cli("update", "shop", *words)[0] == 2
        return
    # Whether the code is a web server or a worker is part of its image.
    kind = "--port 1" if "--port" in words else "--worker" if "--worker" in words else ""
    shop.deploy(f"{kind} {options}")
    expected = behaviour(shop.spec)
    shop.deploy(f"--reset {kind}")
    plain = behaviour(shop.spec)
    shop.update(options)
    assert behaviour(shop.spec) == expected
    removals = removals_of(shop.spec, except_for=kind[2:].removesuffix(" 1"))
    if "description" in removals:  # without it, the handler's docstring applies
        assert run_cli("update", "shop", *shlex.split(removals))[0] == 2
        shop.update("--unset internet --unset tool")
        assert (shop.spec.internet, shop.spec.may_call) == (True, plain.may_call)
        return
    shop.update(f"{kind} {removals or '--unset public'}")
    assert behaviour(shop.spec) == plain


@pytest.mark.parametrize(
    ("first", "change"),
    [
        ("", "--port 80"),
        ("", "--worker"),
        ("--build-command make", "--unset build-command"),
        ("--build-command make", "-e VITE_API=b"),
        ("--build-command 'make $MODE' -e MODE=a", "--unset env=MODE"),
    ],
)
def test_an_update_refuses_a_change_that_needs_a_build(
    shop: Function, run_cli: RunCli, first: str, change: str
) -> None:
    shop.deploy(first)
    before = shop.spec
    code, _, err = run_cli("update", "shop", *shlex.split(change))
    assert (code, shop.spec) == (2, before)
    assert "funker deploy" in err
    shop.update("-e DATABASE_URL=b")


def test_an_error_about_a_kept_setting_says_how_to_remove_it(
    shop: Function, run_cli: RunCli
) -> None:
    shop.deploy("--isolation process --preload --slots 4")
    for command in (["deploy", *shop.origin], ["update"]):
        code, _, err = run_cli(*command, "shop", "--isolation", "container")
        assert (code, "`--unset preload` removes it" in err) == (2, True)


@pytest.mark.parametrize("option", ["--no-replay-check", "--no-url-check"])
def test_a_check_is_skipped_for_one_deploy(shop: Function, option: str) -> None:
    shop.deploy(option)
    shop.deploy()
    assert "_check" not in shop.spec.labels.get("io.funker.said", "")


def test_a_value_after_the_replay_check_names_no_function(shop: Function, run_cli: RunCli) -> None:
    code, _, err = run_cli("deploy", *shop.origin, "--replay-check", "error")
    assert (code, "takes no value" in err) == (2, True)


@share_of_settings(3)
def test_a_rollback_restores_each_setting(shop: Function, run_cli: RunCli, options: str) -> None:
    shop.deploy(options)
    first = shop.spec
    shop.deploy("--reset --env LATER=1")
    assert run_cli("rollback", "shop", "1")[0] == 0
    assert shop.spec == with_access_limit(first, Access())


#: Options that open a function, and options that allow less, for each setting of its access.
WIDE_AND_NARROW = {
    "public": ("--public", ""),
    "public_paths": ("--public-path /a --public-path /b", "--public-path /b/c"),
    "allow_ips": ("--allow-ip 192.0.2.0/24", "--allow-ip 192.0.2.7"),
    "allow_origins": ("--allow-origin *", "--allow-origin https://a.example"),
    "login_proxy": ("--login-proxy sso", ""),
}


@pytest.mark.parametrize("field", ACCESS_FIELDS)
@pytest.mark.parametrize("is_narrowed", [True, False])
def test_a_rollback_in_either_direction_ends_with_the_narrower_access(
    shop: Function, run_cli: RunCli, field: str, is_narrowed: bool
) -> None:
    wide, narrow = WIDE_AND_NARROW[field]
    shop.origin = ["--image", "nginx"]
    accesses = {}
    for number, options in enumerate((wide, narrow) if is_narrowed else (narrow, wide), start=1):
        shop.deploy(f"--reset --port 80 --env NUMBER={number} {options}")
        accesses[options] = Access.of(shop.spec)
    assert accesses[wide].beyond(accesses[narrow])
    assert run_cli("rollback", "shop")[0] == 0
    assert (Access.of(shop.spec), shop.spec.env) == (accesses[narrow], {"NUMBER": "1"})
    shop.deploy()
    assert Access.of(shop.spec) == accesses[narrow]


@pytest.mark.parametrize("options", OPTIONS)
def test_a_rollback_never_widens_access(shop: Function, run_cli: RunCli, options: str) -> None:
    shop.deploy(options)
    shop.deploy("--reset --allow-ip 198.51.100.1")
    before = Access.of(shop.spec)
    assert run_cli("rollback", "shop", "1")[0] == 0
    assert Access.of(shop.spec).beyond(before) == []


@pytest.mark.parametrize(
    "option", [option for option, row in SETTINGS.items() if row.unit == "texts"]
)
def test_a_repeatable_option_adds_a_named_item_and_replaces_any_other_list(
    shop: Function, option: str
) -> None:
    row = SETTINGS[option]
    template = REPEATABLE[option]
    values = [template.format(11), template.format(22)] if isinstance(template, str) else template
    kind = "--isolation process"
    if option in FOR_WEB_APPS:
        kind = "--port 80"
        shop.origin = ["--image", "nginx"]
    if option in ("build_arg", "build_secret"):
        Path(shop.origin[0], "Dockerfile").write_text("FROM funker-python\n")
    first, second = (f"{kind} {row.flag} {shlex.quote(value)}" for value in values)
    shop.deploy(f"{first} {second}" if row.field in KEYED_FIELDS else second)
    expected = behaviour(shop.spec)
    shop.deploy(f"--reset {first}")
    shop.deploy(second)
    assert is_same(shop.spec, expected)


def test_options_add_to_the_settings_of_a_file_that_is_gone(shop: Function) -> None:
    file = Path(shop.origin[0]) / "funker.yaml"
    file.write_text("ulimits: {nofile: 64}\npublic_paths: /a\n")
    shop.deploy()
    file.unlink()
    shop.deploy("--ulimit nproc=8")
    assert (shop.spec.ulimits, shop.spec.public_paths) == ({"nofile": 64, "nproc": 8}, ("/a",))


def test_pull_applies_to_one_deploy(shop: Function) -> None:
    shop.deploy()
    first = (shop.spec, shop.build)
    shop.deploy("--pull")
    assert (shop.spec, "pull=True" in shop.build["source"]) == (first[0], True)
    assert shop.deploy() == ""
    assert (shop.spec, shop.build) == first


def test_a_base_image_from_the_shell_s_variable_is_not_an_option_of_the_deploy(
    shop: Function, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FUNKER_BASE", "python:3")
    shop.deploy()
    monkeypatch.delenv("FUNKER_BASE")
    assert shop.deploy() == ""


class UpdatableSwarm(FakeSwarm):
    def handle_request(self, method: str, path: str, filters, body):
        match method, path.strip("/").split("/"):
            case "GET", ["info"]:
                swarm = {"LocalNodeState": "active", "ControlAvailable": True, "NodeID": "node-1"}
                return {"Swarm": swarm, "LoggingDriver": "local"}
            case "GET", ["networks"]:
                return [{"Id": identity, "Name": name} for identity, name in NETWORK_NAMES.items()]
            case "POST", ["services", identity, "update"]:
                self.services[identity]["Spec"] = body
                return {}
        return super().handle_request(method, path, filters, body)


@pytest.fixture(scope="module")
def swarm() -> Iterator[UpdatableSwarm]:
    updatable = UpdatableSwarm()
    yield updatable
    updatable.close()


@share_of_settings(4)
def test_a_rebuild_changes_only_the_image_of_the_service_and_of_its_stored_version(
    shop: Function, swarm: UpdatableSwarm, options: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = Image("sha256:" + "b" * 64, "shop:rebuilt", "shop", "")
    monkeypatch.setattr(image_renewal, "renew", lambda *_, **__: image)
    for step in ("verify", "wait"):  # both need replicas
        monkeypatch.setattr(ServiceEdit, step, lambda *_, **__: None)
    monkeypatch.setattr(runtime_upgrade, "running_version", lambda *_: None)
    shop.deploy(options)
    swarm.services.clear()
    swarm.configs.clear()
    before = shop.spec.changed(timeout=f"{shop.spec.timeout:g}")  # a service stores six digits
    swarm.add(service_spec(before, SWARM))
    (service,) = swarm.services.values()
    labels = before.labels | {CODE_LABEL: code_of(before)}  # its code stays the same
    expected = service_spec(
        before.changed(image=image.id, image_name=image.tag, labels=labels), SWARM
    )

    runtime_upgrade.upgrade_runtime(swarm.engine, "shop", registry=None)

    (version,) = VersionStore(SwarmStore(swarm.engine)).history("shop")
    for spec in (spec_of(service, NETWORK_NAMES), version.spec):
        assert service_spec(without_version_labels(spec), SWARM) == expected
