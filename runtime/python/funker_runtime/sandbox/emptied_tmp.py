"""Prepares /tmp for a replica with one slot, whose calls use it in turn. See `shared_memory`."""

from __future__ import annotations

import os
from collections.abc import Iterable

from funker_runtime import linux
from funker_runtime.sandbox import private_tmp, writable_paths
from funker_runtime.sandbox.private_tmp import DIRECTORY
from funker_runtime.settings import SettingError, Settings

# pathlib would cost 5 ms of the start.
# ruff: noqa: PTH118, PTH208


def prepare(settings: Settings, volumes: Iterable[str]) -> bool:
    """Return whether /tmp belongs to this replica alone, so that it may be emptied after a call.

    Call this in the zygote, with the targets of the function's volumes, which stay visible. Raises
    `SettingError` if a container's /tmp has others' files.
    """
    if DIRECTORY in map(os.path.normpath, settings.writable):
        return False
    if linux.namespace_ends_with(os.getppid()):
        with open("/proc/self/mountinfo", errors="surrogateescape") as file:
            if not writable_paths.is_own(file.read(), DIRECTORY, entries()):
                raise SettingError(
                    f"isolation `process` empties {DIRECTORY} after each call, but a volume is "
                    "mounted there. Mount it elsewhere, or use `--isolation container`"
                )
        return True
    # The Landlock rules that hide the key of `--no-internet` would hide a new mount, too.
    if not (settings.internet and private_tmp.is_possible()):
        return False
    private_tmp.mount_for_slot([*settings.writable, *filter(os.path.isdir, volumes)])
    os.environ.update(TMPDIR=DIRECTORY, HOME=DIRECTORY)  # as in a container
    return True


def entries() -> list[str]:
    return [os.path.join(DIRECTORY, name) for name in os.listdir(DIRECTORY)]
