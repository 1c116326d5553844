"""Where no local controller can run, commands say so before they start or store anything."""

import errno
import os
import sys

import pytest

from funker.backends.errors import ControllerFailed
from funker.backends.local.backend import Local
from funker.backends.local.install import lifecycle, up
from funker.backends.local.state import StateDirectory


def old_kernel(_pid):
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


HOSTS = {
    "needs Linux, and this system is darwin": lambda patch: patch.setattr(
        sys, "platform", "darwin"
    ),
    "needs ctypes, which": lambda patch: patch.setitem(sys.modules, "_ctypes", None),
    "needs sqlite3, which": lambda patch: patch.setitem(sys.modules, "_sqlite3", None),
    "pidfd_open, which fails: Function not implemented": lambda patch: patch.setattr(
        os, "pidfd_open", old_kernel, raising=False
    ),
}
COMMANDS = {
    "up": lambda env: up.prepare(StateDirectory.of(env), env, {}, reset=False, backup_key=str),
    "run": lambda env: lifecycle.up(StateDirectory.of(env), environ=env),
    "deploy": lambda env: Local(env).require_ready(),
}


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("message", HOSTS)
def test_a_command_names_what_the_host_lacks(message, command, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        HOSTS[message](patch)
        with pytest.raises(ControllerFailed, match=message):
            COMMANDS[command]({"FUNKER_STATE_DIR": str(tmp_path / "state")})
    assert not (tmp_path / "state").exists()
