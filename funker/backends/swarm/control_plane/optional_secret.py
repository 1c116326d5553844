"""A secret that an option of `funker up` adds to the controller, replaces or removes.

Swarm secrets are immutable, so each value has its own secret, named after its content. The previous
one is only removed once the controller has been updated.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from funker.backends.errors import BackendError
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.store import SwarmStore


class OptionalSecret:
    """The secret that the controller has after this `funker up`, if any."""

    def __init__(self, secret: Item | None) -> None:
        #: Maps the secret's name to its ID. Empty if there is no secret.
        self.ids = {secret.name: secret.id} if secret else {}
        #: A line for each change. Filled in once `up` has succeeded.
        self.changes: list[str] = []

    def added_to(
        self, stack: Mapping[str, Any], component: str, target: str, variables: Mapping[str, str]
    ) -> dict[str, Any]:
        """Return the stack with the secret mounted in a service, which also gets `variables`."""
        services = dict(stack["services"])
        if self.ids and (service := services.get(component)):
            mounted = [{"source": name, "target": target} for name in self.ids]
            services[component] = service | {
                "secrets": [*service["secrets"], *mounted],
                "environment": {**service["environment"], **variables},
            }
        return {**stack, "services": services}


def store(engine: Engine, label: str, content: bytes, label_value: str) -> Item:
    """Return the secret with this label and content, creating it if necessary."""
    # scrypt slows down brute-forcing a password from the name.
    digest = hashlib.scrypt(content, salt=label.encode(), n=2**14, r=8, p=1).hex()
    name = f"{label.replace('.', '-')}-{digest[:12]}"
    secrets = SwarmStore(engine)
    secrets.put("secret", name, content, {label: label_value})
    return next(secret for secret in secrets.items("secret", label) if secret.name == name)


@contextlib.contextmanager
def updated(
    engine: Engine, label: str, create: Callable[[], Item] | None, *, keep: bool, description: str
) -> Iterator[OptionalSecret]:
    """Yield the secret to use in a block that updates the controller.

    `create` stores the new secret. Without it, the previous one is used if `keep` is set.
    `description` names the secret in change lines, with `{}` for the value of its label.
    """
    secrets = SwarmStore(engine)
    previous = secrets.items("secret", label)
    current = create() if create else next(iter(previous), None) if keep else None
    secret = OptionalSecret(current)
    is_new = current is not None and current.id not in {item.id for item in previous}
    try:
        yield secret
    except BaseException:
        if current is not None and is_new:
            with contextlib.suppress(BackendError):  # a service already uses the new secret
                secrets.remove(current)
        raise
    for item in previous:
        if item.name not in secret.ids:
            secrets.remove(item)
            if current is None:
                secret.changes.append(f"removed {description.format(item.labels[label])}")
    if current is not None and is_new:
        secret.changes.append(f"stored {description.format(current.labels[label])}")
