"""Resource limits (ulimits) for each call's process, from FUNKER_ULIMITS.

as      address space in bytes; exceeding it raises MemoryError
cpu     CPU time in seconds; exceeding it sends SIGXCPU, then SIGKILL
fsize   size of a file in bytes; exceeding it raises OSError (EFBIG)
nofile  open file descriptors
nproc   the user's processes on the whole machine; not enforced for root
"""

from __future__ import annotations

from collections.abc import Mapping

#: The supported limits: the `RLIMIT_*` names of setrlimit(2), in lower case.
NAMES = ("as", "cpu", "fsize", "nofile", "nproc")


def parse(text: str) -> dict[str, int]:
    """Parse limits such as "as=268435456,cpu=10". Raises `ValueError`."""
    limits = {}
    for entry in filter(None, (entry.strip() for entry in text.split(","))):
        name, equals, value = entry.partition("=")
        if name not in NAMES or not equals:
            raise ValueError(
                f"expected NAME=NUMBER with a NAME of {', '.join(NAMES)}, got {entry!r}"
            )
        # The kernel stores 64 bits.
        if not (value.isascii() and value.isdecimal() and 0 < int(value) < 1 << 63):
            raise ValueError(f"{name}: expected a positive whole number, got {value!r}")
        limits[name] = int(value)
    return limits


def apply(limits: Mapping[str, int]) -> None:
    """Irreversibly set limits for this process and its children.

    Never raises an existing hard limit. Ignores limits that the system doesn't support, such as the
    address space on macOS. Raises `OSError`.
    """
    if not limits:
        return
    import resource  # most functions have no limits

    for name, value in limits.items():
        resource_id = getattr(resource, f"RLIMIT_{name.upper()}", None)
        if resource_id is None:
            continue
        _, hard = resource.getrlimit(resource_id)
        soft = value if hard == resource.RLIM_INFINITY else min(value, hard)
        # A process can ignore SIGXCPU, so SIGKILL follows a second later.
        new_hard = soft + 1 if name == "cpu" and (hard < 0 or soft < hard) else soft
        try:
            resource.setrlimit(resource_id, (soft, new_hard))
        except ValueError:
            if name != "as":
                raise
