"""The driver and options of a volume. Docker applies them only when it creates the volume. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from funker.adoption.images import MEMORY_FILE_SYSTEMS
from funker.backends.swarm.engine.objects import MountSpec

_DEFAULT = "local"


@dataclass(frozen=True, slots=True)
class Driver:
    """The default is that of a directory of Docker's own."""

    name: str = _DEFAULT
    options: Mapping[str, str] = field(default_factory=dict, repr=False)

    @classmethod
    def of_mount(cls, mount: MountSpec) -> Self:
        config = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
        return cls._of(config.get("Name"), config.get("Options"))

    @classmethod
    def of_volume(cls, volume: Mapping[str, Any]) -> Self:
        return cls._of(volume["Driver"], volume["Options"])

    @classmethod
    def _of(cls, name: str | None, options: Mapping[str, str] | None) -> Self:
        return cls((name or _DEFAULT).removesuffix(":latest"), options or {})

    @property
    def is_in_memory(self) -> bool:
        """Whether its files are lost with its last container, on any node."""
        return self.name == _DEFAULT and self.options.get("type") in MEMORY_FILE_SYSTEMS

    def difference(self, wanted: Driver) -> str:
        """Describe what isn't as wanted, without values, because these may have passwords."""
        if self.name != wanted.name:
            return f"the driver {self.name}, not {wanted.name}"
        names = {name for name, _ in self.options.items() ^ wanted.options.items()}
        return f"other options ({', '.join(sorted(names))})" if names else ""
