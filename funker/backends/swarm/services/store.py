"""Implements `LabelledStore` with a swarm's configs and secrets, both of which are immutable."""

from __future__ import annotations

import contextlib
import time
from base64 import b64decode
from collections.abc import Mapping

import docker.errors

from funker.backends.errors import NameTaken
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import DataObject
from funker.backends.swarm.services.service_reader import mounted_names, unix_time
from funker.spec.content import Kind

#: Marks the configs of `install.saved_settings`. The value is the installation's format.
SETTINGS_LABEL = "funker.memory"

_CONFLICT = 409
#: The end of the name of the service through which a backup reads all secrets, for a few seconds.
BACKUP_SERVICE_SUFFIX = "-backup-secrets"
_BACKUP_TIMEOUT_S = 30.0
_BACKUP_POLL_INTERVAL_S = 0.5


class SwarmStore:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def put(self, kind: Kind, name: str, content: bytes, labels: Mapping[str, str]) -> str:
        api = self._engine.api
        create = api.create_secret if kind == "secret" else api.create_config
        with self._engine.errors():
            try:
                return str(create(name, content, labels=dict(labels))["ID"])
            except docker.errors.APIError as error:
                if error.status_code != _CONFLICT:
                    raise
                return ""

    def items(self, kind: Kind, label: str = "", value: str = "") -> list[Item]:
        """Return the matching items, newest first. Without a `label`, return all of this kind."""
        api = self._engine.api
        list_all = api.secrets if kind == "secret" else api.configs
        label_filter = f"{label}={value}" if value else label
        with self._engine.errors():
            resources = list_all(filters={"label": label_filter} if label_filter else None)
        resources.sort(key=lambda resource: int(resource["Version"]["Index"]), reverse=True)
        return [_item(kind, resource) for resource in resources]

    def replace(self, kind: Kind, name: str, content: bytes, label: str, value: str) -> None:
        replaced = self.items(kind, label, value)
        if not self.put(kind, name, content, {label: value}):
            raise NameTaken(f"there is a {kind} {name} already")
        for item in replaced:
            self.remove(item)

    def remove(self, item: Item) -> None:
        """Raises `BackendError` if a service uses the item. Waits for a backup that reads it."""
        api = self._engine.api
        remove = api.remove_secret if item.kind == "secret" else api.remove_config
        deadline = time.monotonic() + _BACKUP_TIMEOUT_S
        with self._engine.errors(), contextlib.suppress(docker.errors.NotFound):
            while True:
                try:
                    remove(item.id)
                    return
                except docker.errors.APIError as error:
                    is_backup = BACKUP_SERVICE_SUFFIX in str(error.explanation)
                    if not is_backup or time.monotonic() > deadline:
                        raise
                time.sleep(_BACKUP_POLL_INTERVAL_S)

    def references_text(self) -> str:
        with self._engine.errors():
            services = self._engine.api.services()
        return "\n".join(
            name
            for service in services
            for kind in ("Secret", "Config")
            for name in mounted_names(service, kind)
        )


def _item(kind: Kind, resource: DataObject) -> Item:
    spec = resource["Spec"]
    return Item(
        kind=kind,
        name=spec["Name"],
        labels=spec.get("Labels") or {},
        content=b64decode(spec.get("Data") or ""),
        created=unix_time(resource["CreatedAt"]),
        id=resource["ID"],
    )
