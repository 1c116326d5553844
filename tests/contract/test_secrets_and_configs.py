"""Secrets that users create, and secrets and configs of projects."""

from __future__ import annotations

import secrets
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.backends.errors import BackendError, MissingResource, NameTaken
from funker.backends.models import SecretChange
from funker.spec.versions import DeployInfo, rollback_target
from tests.backend_cases import on_both_backends


@on_both_backends
def test_a_secret_is_created_read_and_removed(platform) -> None:
    backend, name = platform.backend, f"pay-{secrets.token_hex(4)}"
    created = backend.set_secret(name, b"one", replace=True)
    assert created == SecretChange(outcome="created", users=())
    with pytest.raises(NameTaken):
        backend.set_secret(name, b"two")
    assert name in backend.secrets()
    function = platform.deploy_new(secrets=[f"source={name},target=pay-token"])
    assert function(act="read", variable="PAY_TOKEN_FILE", path="/run/secrets/pay-token") == "one"
    replaced = backend.set_secret(name, b"two", replace=True, force=True)
    assert replaced == SecretChange(outcome="replaced", users=(function.name,))
    with pytest.raises(BackendError):
        backend.remove_secret(name)
    backend.remove(function.name)
    backend.remove_secret(name)
    assert name not in backend.secrets()


@on_both_backends
def test_a_secret_is_deployer_owned_only_if_a_deployer_wrote_it_last(platform) -> None:
    backend, name = platform.backend, f"pay-{secrets.token_hex(4)}"
    for number, is_deployer_owned in enumerate((False, True, False, True)):
        backend.set_secret(name, b"one", replace=number > 0, deployer_owned=is_deployer_owned)
        assert name in backend.secrets()
        assert (name in backend.secrets(deployer_owned=True)) is is_deployer_owned
    backend.remove_secret(name)
    backend.set_secret(name, b"two")
    assert name not in backend.secrets(deployer_owned=True)
    backend.remove_secret(name)


@on_both_backends
def test_simultaneous_deploys_of_the_same_content_share_a_secret(platform) -> None:
    """For example, two colleagues deploy a project, whose functions share a secret."""
    base_name = f"shop_{secrets.token_hex(4)}"
    with ThreadPoolExecutor(8) as threads:
        names = list(
            threads.map(
                lambda _: platform.backend.store_content("secret", base_name, b"one")[0], range(8)
            )
        )
    assert names == [f"{base_name}.1"] * 8


@on_both_backends
def test_each_value_gets_a_numbered_secret_that_is_pruned_once_no_version_uses_it(platform) -> None:
    backend, base_name = platform.backend, f"shop_{secrets.token_hex(4)}"

    def deploy(content: bytes) -> str:
        source, _ = backend.store_content("secret", base_name, content)
        settings, _ = backend.store_content("config", base_name, content * 2)
        platform.deploy(
            name,
            secrets=[f"source={source},target=token"],
            configs=[f"source={settings},target=/app.toml"],
            isolation="process",
        )
        return str(source)

    name = platform.name()
    function = platform.function(name)

    def read() -> tuple[str, str]:
        return (
            function(act="read", variable="TOKEN_FILE", path="/run/secrets/token"),
            function(act="read", variable="APP_TOML_FILE", path="/app.toml"),
        )

    assert deploy(b"one") == f"{base_name}.1"
    assert backend.store_content("secret", base_name, b"one") == (f"{base_name}.1", False)
    assert backend.store_content("secret", base_name, b"two", create=False) == (
        f"{base_name}.2",
        True,
    )
    assert read() == ("one", "oneone")
    assert deploy(b"two") == f"{base_name}.2"
    assert read() == ("two", "twotwo")
    backend.prune_contents()
    assert backend.store_content("secret", base_name, b"one") == (f"{base_name}.1", False), (
        "a version has it"
    )
    target = rollback_target(name, backend.versions(name))
    backend.roll_back(target, about=DeployInfo())
    assert read() == ("one", "oneone")
    backend.remove(name)
    backend.prune_contents()
    assert backend.store_content("secret", base_name, b"one", create=False) == (
        f"{base_name}.3",
        True,
    )
    assert backend.store_content("secret", base_name, b"two", create=False) == (
        f"{base_name}.2",
        False,
    )
    backend.prune_contents({f"{base_name}.2"})
    assert backend.store_content("secret", base_name, b"two", create=False) == (
        f"{base_name}.1",
        True,
    )


@on_both_backends
def test_a_preview_reports_the_missing_secret_of_a_new_function(platform) -> None:
    backend, function = platform.backend, platform.deploy_new()
    new = backend.deployed()[function.name].changed(name=platform.name())
    assert backend.preview(new)[0] is None
    with pytest.raises(MissingResource, match="secret nowhere"):
        backend.preview(new.changed(secrets=["nowhere"]))


@on_both_backends
def test_a_pending_deploy_marker_is_stored_replaced_and_cleared(platform) -> None:
    backend, name = platform.backend, platform.name()
    for note in ("first", "second"):
        backend.mark_pending_deploy(name, note)
        assert backend.pending_deploys()[name] == note
    backend.clear_pending_deploy(name)
    assert name not in backend.pending_deploys()


@on_both_backends
def test_a_volume_keeps_the_first_project_that_claims_it(platform) -> None:
    backend, volume = platform.backend, platform.name() + "-{{.Task.Slot}}"
    for project in ("shop", "blog"):
        backend.claim_volume(volume, project)
        assert backend.volume_projects()[volume] == "shop"
