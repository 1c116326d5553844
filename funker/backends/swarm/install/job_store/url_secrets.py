"""Keeps the URL of each PostgreSQL job store in a secret that is named after its content.

The job service reads `funker-store`, which operators replace to change the store. The copies let
`funker up` reach a store after that. A copy's name identifies its store.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.install import saved_settings, secrets
from funker.backends.swarm.install.secrets import STORE_LABEL, STORE_SECRET
from funker.backends.swarm.services.store import SwarmStore

#: Marks the copies. The value is the version of the format.
_LABEL = "funker.store-url"
#: The saved setting that maps the ID of a manually created `funker-store` to its copy.
_SETTING = "store_url"
_DIGEST_CHARS = 12


def add(engine: Engine, url: str) -> str:
    """Store a URL, and return the secret's name. Raises `SpecError` unless it is PostgreSQL's."""
    name = _name(secrets.store_digest(url))
    SwarmStore(engine).put("secret", name, url.encode(), {_LABEL: "1"})
    return name


def by_name(engine: Engine) -> dict[str, Item]:
    return {item.name: item for item in SwarmStore(engine).items("secret", _LABEL)}


def in_use(engine: Engine) -> Item | None:
    """Return `funker-store`, if it exists."""
    items = SwarmStore(engine).items("secret")
    return next((item for item in items if item.name == STORE_SECRET), None)


def copy_of(engine: Engine, secret: Item, read: Callable[[Item], str]) -> str:
    """Return the name of the copy of `funker-store`. `read` is only called if there is none."""
    digest = secret.labels.get(STORE_LABEL)
    name = _name(digest) if digest else saved_settings.load(engine).get(_SETTING, {}).get(secret.id)
    if name not in by_name(engine):
        name = add(engine, read(secret))
        if not digest:
            saved_settings.save(engine, {_SETTING: {secret.id: name}})
    return str(name)


def remove_others(engine: Engine, kept: Collection[str]) -> None:
    for name, item in by_name(engine).items():
        if name not in kept:
            SwarmStore(engine).remove(item)


def _name(digest: str) -> str:
    return f"{STORE_SECRET}-{digest[:_DIGEST_CHARS]}"
