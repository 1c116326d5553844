"""Every function setting survives `deploy --keep`, `rollback` and `rebuild`, except wider access.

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
from funker.backends.swarm import image_renewal, runtime_upgrade
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services.service_reader import spec_of
from funker.backends.swarm.services.service_spec import service_spec
from funker.backends.swarm.services.store import SwarmStore
from funker.deploy.rollback_spec import with_access_limit
from funker.images.builder import Image
from funker.images.source import git_command
from funker.spec import FunctionSpec
from funker.spec.access import FIELDS as ACCESS_FIELDS
from funker.spec.access import Access
from funker.spec.settings_table import SETTINGS
from funker.spec.versions import without_version_labels
from tests import command_tree
from tests.unit.backends.swarm.fake_swarm import FakeSwarm
from tests.unit.cli.conftest import RunCli
from tests.unit.cli.fake_backend import FakeBackend
from tests.unit.cli.test_given_values import FOR_WEB_APPS, REPEATABLE
from tests.unit.spec.test_settings_table import CASES, FILE, SWARM

NETWORK_NAMES = {identity: name for name, identity in SWARM.networks.items()}

#: These apply to one deploy, like `--update`.
FOR_ONE_DEPLOY = ("--pull", "--workflow --no-replay-check", "--workflow --no-url-check")
every_setting = pytest.mark.parametrize(
    "options", [case["options"] for case in CASES if case["options"] not in ("", *FOR_ONE_DEPLOY)]
)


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


@every_setting
def test_keep_deploys_the_same_function(shop: Function, options: str) -> None:
    shop.deploy(options)
    first = (shop.spec, shop.build)
    assert "loses" not in shop.deploy("--keep")
    assert (shop.spec, shop.build) == first


@pytest.mark.parametrize("option", ["--no-replay-check", "--no-url-check"])
def test_keep_does_not_skip_a_check_again(shop: Function, option: str) -> None:
    shop.deploy(option)
    assert "loses" not in shop.deploy("--keep")
    assert "_check" not in shop.spec.labels.get("io.funker.said", "")


def test_a_value_after_the_replay_check_names_no_function(shop: Function, run_cli: RunCli) -> None:
    code, _, err = run_cli("deploy", *shop.origin, "--replay-check", "error")
    assert (code, "takes no value" in err) == (2, True)


@every_setting
def test_a_lost_setting_is_reported_and_a_rollback_restores_it(
    shop: Function, run_cli: RunCli, options: str
) -> None:
    def behaviour() -> tuple[FunctionSpec, dict[str, Any]]:
        labels = {name: text for name, text in shop.spec.labels.items() if name != "io.funker.said"}
        return shop.spec.changed(labels=labels), shop.build

    shop.deploy(options)
    first = shop.spec
    with_options = behaviour()
    warnings = shop.deploy()
    assert "loses options" in warnings or behaviour() == with_options
    shop.deploy("--env LATER=1")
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
        shop.deploy(f"--port 80 --env NUMBER={number} {options}")
        accesses[options] = Access.of(shop.spec)
    assert accesses[wide].beyond(accesses[narrow])
    assert run_cli("rollback", "shop")[0] == 0
    assert (Access.of(shop.spec), shop.spec.env) == (accesses[narrow], {"NUMBER": "1"})
    shop.deploy("--keep")
    assert Access.of(shop.spec) == accesses[narrow]


@every_setting
def test_a_rollback_never_widens_access(shop: Function, run_cli: RunCli, options: str) -> None:
    shop.deploy(options)
    shop.deploy("--allow-ip 198.51.100.1")
    before = Access.of(shop.spec)
    assert run_cli("rollback", "shop", "1")[0] == 0
    assert Access.of(shop.spec).beyond(before) == []


@pytest.mark.parametrize(
    "option", [option for option, row in SETTINGS.items() if row.unit == "texts"]
)
def test_keep_adds_to_a_repeatable_setting_like_a_second_flag(shop: Function, option: str) -> None:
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
    shop.deploy(second if row.is_replaced_by_keep else f"{first} {second}")
    expected = shop.spec
    shop.deploy(first)
    warnings = shop.deploy(f"--keep {second}")
    assert shop.spec == expected
    assert (f"`{row.flag}` replaces the earlier values" in warnings) == (option == "http_host")


def test_keep_adds_to_the_settings_that_a_file_has_written_differently(shop: Function) -> None:
    file = Path(shop.origin[0]) / "funker.yaml"
    file.write_text("ulimits: {nofile: 64}\npublic_paths: /a\n")
    shop.deploy()
    file.unlink()
    shop.deploy("--keep --ulimit nproc=8 --public-path /b")
    assert (shop.spec.ulimits, shop.spec.public_paths) == ({"nofile": 64, "nproc": 8}, ("/a", "/b"))


def test_pull_applies_to_one_deploy(shop: Function) -> None:
    shop.deploy()
    first = (shop.spec, shop.build)
    shop.deploy("--pull")
    assert (shop.spec, "pull=True" in shop.build["source"]) == (first[0], True)
    assert shop.deploy("--keep") == ""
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


@every_setting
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
    expected = service_spec(before.changed(image=image.id, image_name=image.tag), SWARM)

    runtime_upgrade.upgrade_runtime(swarm.engine, "shop", registry=None)

    (version,) = VersionStore(SwarmStore(swarm.engine)).history("shop")
    for spec in (spec_of(service, NETWORK_NAMES), version.spec):
        assert service_spec(without_version_labels(spec), SWARM) == expected
