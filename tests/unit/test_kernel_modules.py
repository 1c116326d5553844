"""The lab loads kernel modules for its engines, as far as the machine allows."""

import pytest
from private_engine import kernel_modules


@pytest.mark.parametrize(
    ("exit_code", "attempts"),
    [
        (0, ["br_netfilter", "ip_vs", "ip_vs_rr"]),
        (1, ["br_netfilter", "ip_vs", "ip_vs_rr"]),
        (None, []),
    ],
    ids=["loaded", "refused", "no modprobe"],
)
def test_each_module_is_tried_and_no_failure_is_an_error(
    exit_code, attempts, tmp_path, monkeypatch
):
    log, modprobe = tmp_path / "log", tmp_path / "modprobe"
    log.touch()
    if exit_code is not None:
        modprobe.write_text(f'#!/bin/sh\necho "$2" >>{log}\nexit {exit_code}\n')
        modprobe.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))

    kernel_modules.load()

    assert log.read_text().split() == attempts
