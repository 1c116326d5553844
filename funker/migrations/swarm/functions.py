"""Writes the omitted defaults into functions and their versions, and converts secrets.

A change of a service's labels restarts no replica.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable
from functools import partial
from typing import Any

from funker.backends.errors import Removed
from funker.backends.labelled_store import (
    CONTENT_LABEL,
    SECRET_LABEL,
    VERSION_LABEL,
    Item,
    VersionStore,
    item_name,
)
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import (
    isolation_of,
    labels_of,
    mounted_names,
    stack_of,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.migrations import canaries, defaults, project_secrets
from funker.migrations.project_secrets import LiveFunction
from funker.migrations.swarm.controller import set_secret_labels
from funker.spec.canary import is_canary
from funker.spec.environments import PROJECT_LABEL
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
    _rewrite_versions(engine, defaults.complete_holder)


def take_live_secrets(engine: Engine) -> None:
    """Make the secrets of projects ordinary ones, and give all versions those that are live."""
    for secret in SwarmStore(engine).items("secret", CONTENT_LABEL):
        if SECRET_LABEL not in secret.labels:
            set_secret_labels(engine, secret, {**secret.labels, SECRET_LABEL: secret.name})
    swarm = Swarm(engine)
    revisions = swarm.stored_contents("secret")
    functions = {
        service["Spec"]["Name"]: LiveFunction(
            labels_of(service).get(PROJECT_LABEL, ""), {*mounted_names(service, "Secret")}
        )
        for service in deployed_functions(engine)
    }
    for name, function in functions.items() if revisions else ():
        versions = [each.to_json() for each in VersionStore(SwarmStore(engine)).history(name)]
        names = project_secrets.replacements(function, versions, functions.values(), revisions)
        _rewrite_versions(engine, partial(project_secrets.with_replacements, names=names), name)


def _rewrite_versions(engine: Engine, change: Callable[[Any], Any], function: str = "") -> None:
    """Change the JSON of a function's versions, by default of all.

    Configs are immutable, and a version's name reserves its number. So a copy stands in.
    """
    store = SwarmStore(engine)
    for item in store.items("config", VERSION_LABEL, function):
        if content := _changed(item, change):
            copy_name = item_name(item.name, ".copy")
            store.put("config", copy_name, content, {**item.labels, _COPY_LABEL: item.name})
            store.remove(item)
    for copy in store.items("config", _COPY_LABEL):
        labels = {VERSION_LABEL: copy.labels[VERSION_LABEL]}
        store.put("config", copy.labels[_COPY_LABEL], copy.content, labels)
        store.remove(copy)


def _changed(version: Item, change: Callable[[Any], Any]) -> bytes:
    """Return the new content of a version's config, or nothing if it stays."""
    with contextlib.suppress(ValueError):  # edited by hand
        stored = json.loads(version.content)
        if (changed := change(stored)) != stored:
            return json.dumps(changed, separators=(",", ":")).encode()
    return b""


def name_secrets(engine: Engine) -> None:
    """Up to release 0.1.0-2, the label of a secret is `true` instead of its name."""
    for secret in SwarmStore(engine).items("secret", SECRET_LABEL, "true"):
        if _STAGED_LABEL not in secret.labels:  # or it replaces a secret that is named "true"
            set_secret_labels(engine, secret, {**secret.labels, SECRET_LABEL: secret.name})
