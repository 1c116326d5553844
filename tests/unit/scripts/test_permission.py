"""Installing a tool leaves the machine's own engine alone."""

import os

import pytest
from private_engine import permission

ALL = set(permission.ENGINE_UNITS)
#: A unit is enabled while it has a file in $UNITS.
SYSTEMCTL = """cd "$UNITS"; action=$1; shift
case $action in is-enabled) test -e "$1";; disable) /bin/rm -f "$@";; *) exit 1;; esac"""
APT_GET = 'for unit in $INSTALLED; do : > "$UNITS/$unit"; done'


@pytest.mark.parametrize(
    ("own", "installed"), [(ALL, set()), (ALL, ALL), (set(), ALL), ({"containerd.service"}, ALL)]
)
def test_only_the_units_that_an_installation_enables_are_disabled(
    own, installed, tmp_path, monkeypatch
):
    units = tmp_path / "units"
    units.mkdir()
    for unit in own:
        (units / unit).touch()
    for name, script in {"systemctl": SYSTEMCTL, "apt-get": APT_GET}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("UNITS", str(units))
    monkeypatch.setenv("INSTALLED", " ".join(installed))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(permission, "POLICY", tmp_path / "policy")
    monkeypatch.setattr(permission, "PACKAGES_RECORD", tmp_path / "record")

    permission.install(["a-tool"])

    assert {unit.name for unit in units.iterdir()} == own
