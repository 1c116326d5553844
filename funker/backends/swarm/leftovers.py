"""What an unfinished change can leave on a swarm: a preflight, release command, move or stop."""

from __future__ import annotations

from funker.backends.operations.manager import ReleaseState
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.rollout import preflight, release_command, stop_first
from funker.backends.swarm.services import saved_counts
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.volumes import store as volume_store


class SwarmLeftovers:
    """Implements `Leftovers`."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def release_state(self, name: str) -> ReleaseState:
        return stop_first.awaited_release_state(self._engine, name)

    def is_stopped(self, name: str) -> bool:
        service = Services(self._engine).named(name)
        return service is not None and saved_counts.is_stopped(service)

    def clear_release(self, name: str) -> None:
        release_command.remove_release_commands(self._engine, name)

    def recover(self, name: str) -> None:
        preflight.remove_preflights(self._engine, name)
        with self._engine.errors():
            if volume_store.moves(self._engine):
                from funker.backends.swarm.volume_commands import switch  # it loads slowly

                switch.conclude(self._engine, name)
            stop_first.resume(self._engine, name)
