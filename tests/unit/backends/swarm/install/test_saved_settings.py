"""Storing the controller's settings in a swarm config. No engine."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import pytest

from funker.backends.errors import BackendError
from funker.backends.installation_format import FORMAT
from funker.backends.swarm.install import saved_settings


class Engine:
    """Stores configs like an engine: never changes one, and refuses a second of the same name."""

    def __init__(self) -> None:
        self.api = self
        self.stored: dict[str, dict[str, Any]] = {}
        self._count = 0

    @contextmanager
    def errors(self) -> Iterator[None]:
        yield

    def configs(self, *, filters: Mapping[str, str]) -> list[dict[str, Any]]:
        assert filters == {"label": saved_settings.LABEL}
        return list(self.stored.values())

    def create_config(self, name: str, data: bytes, labels: Mapping[str, str]) -> dict[str, Any]:
        assert name not in {config["Spec"]["Name"] for config in self.stored.values()}
        self._count += 1
        identity = f"{self._count:025}"
        self.stored[identity] = {
            "ID": identity,
            "Version": {"Index": self._count},
            "CreatedAt": "2026-01-31T12:00:00.123456789Z",
            "Spec": {"Name": name, "Labels": labels, "Data": b64encode(data).decode()},
        }
        return self.stored[identity]

    def remove_config(self, identity: str) -> None:
        del self.stored[identity]


def test_a_change_keeps_the_other_settings_and_leaves_one_config() -> None:
    engine: Any = Engine()
    assert saved_settings.load(engine) == {}
    for changes in ({"jobs": 1}, {"settings": 2}, {"settings": 2}, {"jobs": 3}):
        saved_settings.save(engine, changes)
    assert saved_settings.load(engine) == {"jobs": 3, "settings": 2}
    assert len(engine.stored) == 1


def test_settings_of_a_later_release_are_refused() -> None:
    engine: Any = Engine()
    engine.create_config("funker-memory-9", json.dumps({}).encode(), {saved_settings.LABEL: "99"})
    with pytest.raises(BackendError, match="a later release has migrated the stored data"):
        saved_settings.save(engine, {"jobs": 1})


@pytest.mark.parametrize("stored", [None, 1, 2, FORMAT])
def test_a_change_keeps_the_format_and_a_new_installation_gets_the_current_one(stored) -> None:
    engine: Any = Engine()
    if stored:
        engine.create_config("funker-memory-9", b"{}", {saved_settings.LABEL: str(stored)})
    saved_settings.save(engine, {"jobs": 1})
    assert saved_settings.stored_format(engine) == (stored or FORMAT)
