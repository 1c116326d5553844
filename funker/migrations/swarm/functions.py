"""Writes the omitted defaults into functions and their versions, and names old secrets.

A change of a service's labels restarts no replica.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable

from funker.backends.errors import Removed
from funker.backends.labelled_store import VERSION_LABEL, Item, item_name
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.function_secrets import SECRET_LABEL
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import isolation_of, labels_of, stack_of
from funker.backends.swarm.services.store import SwarmStore
from funker.migrations import canaries, defaults
from funker.migrations.swarm.controller import set_secret_labels
from funker.spec.canary import is_canary
from funker.spec.labels import IMAGE_LABEL

#: Marks the copy that stands in for a version while its config is replaced, and has its name.
_COPY_LABEL = "funker.copy-of"
#: Up to release 0.4.0, it marks the new secret during a replacement.
_STAGED_LABEL = "funker.secret.staged"


def deployed_functions(engine: Engine) -> list[Service]:
    """Return the functions that Funker has deployed. Other services are their owners' to change."""
    functions = Services(engine).functions()
    return [each for each in functions if IMAGE_LABEL in labels_of(each) and not stack_of(each)]


def complete_labels(engine: Engine) -> None:
    for function in deployed_functions(engine):
        _change_labels(
            engine,
            function,
            lambda spec: defaults.complete_labels(spec["Labels"], isolation=isolation_of(spec)),
        )


def complete_canaries(engine: Engine) -> None:
    for function in deployed_functions(engine):
        if is_canary(labels := labels_of(function)):
            canaries.move_record(Swarm(engine), labels, defaults.complete_canary(labels))
            _change_labels(engine, function, lambda spec: defaults.complete_canary(spec["Labels"]))


def _change_labels(
    engine: Engine, function: Service, labels: Callable[[ServiceSpec], dict[str, str]]
) -> None:
    with contextlib.suppress(Removed):
        Services(engine).change_spec(function, lambda spec: spec | {"Labels": labels(spec)})


def complete_versions(engine: Engine) -> None:
    """Configs are immutable, and a version's name reserves its number. So a copy stands in."""
    store = SwarmStore(engine)
    for item in store.items("config", VERSION_LABEL):
        if content := _completed(item):
            copy_name = item_name(item.name, ".copy")
            store.put("config", copy_name, content, {**item.labels, _COPY_LABEL: item.name})
            store.remove(item)
    for copy in store.items("config", _COPY_LABEL):
        labels = {VERSION_LABEL: copy.labels[VERSION_LABEL]}
        store.put("config", copy.labels[_COPY_LABEL], copy.content, labels)
        store.remove(copy)


def _completed(version: Item) -> bytes:
    """Return the new content of a version's config, or nothing if it stays."""
    with contextlib.suppress(ValueError):  # edited by hand
        stored = json.loads(version.content)
        if (completed := defaults.complete_holder(stored)) != stored:
            return json.dumps(completed, separators=(",", ":")).encode()
    return b""


def name_secrets(engine: Engine) -> None:
    """Up to release 0.1.0-2, the label of a secret is `true` instead of its name."""
    for secret in SwarmStore(engine).items("secret", SECRET_LABEL, "true"):
        if _STAGED_LABEL not in secret.labels:  # or it replaces a secret that is named "true"
            set_secret_labels(engine, secret, {**secret.labels, SECRET_LABEL: secret.name})
