"""Function names, secret names and labels that are reserved for Funker. Pure.

docs/guides/keys.md lists them for users.
"""

from __future__ import annotations

from collections.abc import Iterable

from funker.protocol.key_files import ROUTER_NAME
from funker.protocol.key_permissions import CONTROL, GATEWAY
from funker.spec import backup_label, disposable
from funker.spec.parse.values import SpecError

#: A function's name is also its key name and its DNS name. A function with one of these names would
#: get the controller's permissions, or traffic meant for the controller.
_RESERVED_FUNCTIONS = {
    CONTROL: "the name of the controller's key",
    GATEWAY: "the gateway's host name",
    ROUTER_NAME: "the router's host name",
    "funker-caddy-issuer": "the host name of the Caddy that orders certificates",
    "funker-caddy-sync": "the host name of the service that copies certificates",
}
#: `funker up` uses the secrets with these names if they exist.
RESERVED_SECRETS = frozenset(
    {
        "funker-anchor-key",
        "funker-caddy-key",
        "funker-caddy-sync-key",
        "funker-client-key",
        "funker-gateway-key",
        "funker-router-key",
        "funker-store",
    }
)
#: Labels that assign a function to a project or environment, mark it as a canary or as temporary,
#: or keep its access during a rollout.
RESERVED_LABELS = frozenset(
    {
        "io.funker.canary",
        "io.funker.dev",
        "io.funker.environment",
        "io.funker.other-versions",
        "io.funker.project",
        "io.funker.temporary",
    }
)
#: Says that all nodes have the data of a function's mounts.
SHARED_VOLUMES = "funker.shared-volumes"


def is_user_label(name: str) -> bool:
    """Whether a function's label is the user's own, and not one that Funker or Docker sets."""
    return name in (SHARED_VOLUMES, disposable.LABEL, backup_label.LABEL) or not name.startswith(
        ("funker.", "com.docker.")
    )


def check_function_name(name: str, *, exists: bool) -> tuple[str, ...]:
    """Raise `SpecError` for a reserved name, or return a warning if the function already exists."""
    if name not in _RESERVED_FUNCTIONS:
        return ()
    problem = f"{name} is reserved: it is {_RESERVED_FUNCTIONS[name]}"
    if exists:
        return (f"{problem}. Deploy the function under another name, and remove this one",)
    raise SpecError("name", problem, hint="Choose another name.")


def check_secret_name(name: str) -> None:
    """Raise `SpecError` if the name is reserved for one of the controller's secrets."""
    if name in RESERVED_SECRETS:
        raise SpecError(
            "name", f"{name} is reserved for the controller", hint="Choose another name."
        )


def check_user_labels(labels: Iterable[str]) -> None:
    """Raise `SpecError` for a label that only a deploy may set."""
    if reserved := RESERVED_LABELS.intersection(labels):
        hint = "Leave it out. Funker sets it for projects, environments and rollouts."
        raise SpecError("label", f"{min(reserved)} is reserved", hint=hint)
