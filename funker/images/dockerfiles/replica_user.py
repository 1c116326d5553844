"""Adds the function's user and a /tmp directory to an image.

Runs in the image with the relocatable Python: `python3 replica_user.py 10001`. The image may have
neither a shell nor `/etc/passwd`.
"""

from __future__ import annotations

import sys
from pathlib import Path


def main(root: Path, uid: str) -> None:
    # Some programs look up the user's name and home directory, and fail if there is no entry.
    add(root / "etc/group", uid, f"funker:x:{uid}:")
    add(root / "etc/passwd", uid, f"funker:x:{uid}:{uid}:funker:/tmp:/usr/sbin/nologin")
    temporary = root / "tmp"
    if not temporary.exists():
        temporary.mkdir()
        temporary.chmod(0o1777)


def add(table: Path, number: str, entry: str) -> None:
    """Append an entry to a passwd or group file, unless one with this numeric ID exists."""
    text = table.read_text(errors="replace") if table.exists() else ""
    if all(line.split(":")[2:3] != [number] for line in text.splitlines()):
        table.parent.mkdir(parents=True, exist_ok=True)
        with table.open("a") as file:
            file.write(f"{entry}\n" if text.endswith("\n") or not text else f"\n{entry}\n")


if __name__ == "__main__":
    main(Path("/"), sys.argv[1])
