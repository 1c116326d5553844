"""Project deploys that are invalid or fail halfway, with the engine and with a key."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.local.conftest import Machine

WORKS = "def handle():\n    return 1\n"


def write_project(machine: Machine, **functions: str) -> Path:
    file = machine.sources / "funker.yaml"
    entries = "".join(f"  {name}: {{{settings}}}\n" for name, settings in functions.items())
    file.write_text(f"name: shop\nfunctions:\n{entries}")
    return file


def test_a_setting_that_the_backend_lacks_is_reported_with_its_file_and_line(
    running_machine: Machine,
) -> None:
    running_machine.write(WORKS, "f")
    file = write_project(
        running_machine, plain="source: f", limited="source: f, limit_memory: 256m"
    )
    for command in (["deploy"], ["deploy", "--dry-run"]):
        refused = running_machine.funker(*command, "--file", file)
        assert refused.code == 2
        assert (
            "funker.yaml:4:38: functions.limited.limit_memory: the local backend" in refused.stderr
        )
        assert not running_machine.backend.deployed()


@pytest.mark.parametrize("by_key", [False, True])
def test_a_deploy_is_validated_first_and_is_incomplete_until_all_functions_start(
    machine: Machine, by_key: bool
) -> None:
    machine.backend.up({"FUNKER_HTTP": "off", "FUNKER_REMOTE_DEPLOY": "1"})
    code = "import os\nassert os.environ.get('MODE') != 'broken'\n" + WORKS
    image = f"image: '{machine.deploy(code, 'template').image}'"
    key = machine.sources / "ci.key"
    key.write_text(
        machine.funker.ok("keys", "create", "ci", "--call", "funker.fleet:deploy").stdout
    )
    file = write_project(machine, cart=image, pay=image)
    deploy = ["deploy", "--file", file, *(["--key", key] if by_key else [])]
    machine.funker.ok(*deploy)
    before = machine.backend.deployed()

    write_project(machine, cart=f"{image}, timeout: 9s", pay=f"{image}, limit_cpu: 1")
    refused = machine.funker(*deploy)
    assert (refused.code != 0, "nothing was deployed" in refused.stderr) == (True, True), (
        refused.stderr
    )
    assert machine.backend.deployed() == before

    write_project(machine, cart=f"{image}, timeout: 9s", pay=f"{image}, env: [MODE=broken]")
    failed = machine.funker(*deploy)
    assert (failed.code, "Changed: cart. Failed: pay" in failed.stderr) == (1, True), failed.stderr
    assert (
        "shop is incomplete: its last deploy has not finished for pay"
        in machine.funker("ls").stderr
    )

    assert machine.funker.ok("rollback", "--file", file).stdout == "cart\n"
    assert machine.backend.deployed() == before
    assert "incomplete" not in machine.funker.ok("ls").stderr
    write_project(machine, cart=f"{image}, timeout: 8s", pay=f"{image}, env: [MODE=broken]")
    assert machine.funker(*deploy).code == 1

    (machine.sources / ".env").write_text("PASSWORD=hunter2")
    cart = f"{image}, timeout: 9s, env: [MODE=written, PASSWORD]"
    write_project(machine, cart=cart, pay=image)
    assert "pay will be public" in machine.funker.ok(*deploy, "--public").stderr
    changes = machine.funker.ok("diff", "cart").stdout
    assert "env.MODE: (default) → written" in changes
    assert "env.PASSWORD: (default) → (hidden)" in changes
    listed = machine.funker.ok("ls")
    assert "incomplete" not in listed.stdout + listed.stderr
    assert "pay will be public" in machine.funker.ok(*deploy).stderr
    assert ", private" in machine.funker.ok(*deploy, "--unset", "public").stderr
    assert machine.funker.ok("rollback", "--file", file).stdout == "cart\npay\n"
