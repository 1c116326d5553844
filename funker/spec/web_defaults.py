"""Defaults for web servers. With a `port`, a function runs like a plain Docker container. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

#: Docker's default capabilities. Images that start as root change their user and own their files
#: with these.
CAPABILITIES = tuple(
    f"CAP_{name}"
    for name in (
        *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD"),
        *("NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    )
)


def with_server_defaults(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Add the defaults that a `port` implies, if the function has one."""
    if not fields.get("port"):
        return dict(fields)
    found = {"isolation": "none", **fields}
    if found["isolation"] != "process":  # whose calls may not write to the image
        found.setdefault("read_only", False)
    user = str(found.get("user") or "").partition(":")[0]
    if user and is_root(user):
        found["cap_add"] = (*CAPABILITIES, *(found.get("cap_add") or ()))
    return found


def without_server_defaults(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return those of `isolation`, `read_only` and `cap_add` that differ from the server defaults.

    The inverse of `with_server_defaults`. `fields` must have all fields of a function with a
    `port`.
    """
    chosen = {name: fields[name] for name in ("port", "user", "isolation")}
    usual = {"read_only": True, "cap_add": (), **with_server_defaults(chosen), "isolation": "none"}
    found = {name: fields[name] for name in ("isolation", "read_only")}
    found["cap_add"] = tuple(each for each in fields["cap_add"] if each not in usual["cap_add"])
    usual["cap_add"] = ()
    return {name: value for name, value in found.items() if value != usual[name]}


def is_root(user: str) -> bool:
    """Return whether an image's `USER` is root. An empty user means root."""
    return user.partition(":")[0] in ("", "root", "0")
