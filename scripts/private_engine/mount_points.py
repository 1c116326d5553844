"""Creates the directories that every engine writes to, whatever its options.

Each of the lab's engines mounts its own directories there. A mount needs an existing directory, so
`make` creates the missing ones, and `remove` deletes them with the last lab.
"""

from __future__ import annotations

from pathlib import Path

from private_engine.state import DEFAULT_DIRECTORY

#: The engine's settings and key, containerd's plugins, the engine's data.
DIRECTORIES = (Path("/etc/docker"), Path("/opt/containerd"), Path("/var/lib/docker"))
#: Lists the directories that labs created on this machine.
RECORD = DEFAULT_DIRECTORY / "mount-points"


def make() -> None:
    missing = [str(directory) for directory in DIRECTORIES if not directory.exists()]
    if missing:
        RECORD.parent.mkdir(parents=True, exist_ok=True)
        with RECORD.open("a") as record:
            record.writelines(f"{directory}\n" for directory in missing)
        for directory in missing:
            Path(directory).mkdir()


def remove() -> None:
    """Delete the directories that labs created.

    Call this only when no lab is up: deleting a directory also unmounts what engines mounted there.
    """
    if not RECORD.exists():
        return
    for directory in map(Path, RECORD.read_text().split()):
        if directory.exists() and not any(directory.iterdir()):
            directory.rmdir()
    RECORD.unlink()
