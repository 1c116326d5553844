"""The list of the steps for a swarm."""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.installation_format import FIRST_FORMAT, FORMAT
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.services.components import services_by_component
from funker.backends.swarm.services.function_services import Services
from funker.migrations.migration import Action, Migration, Step
from funker.migrations.swarm import (
    adopted,
    components,
    controller,
    functions,
    saved_counts,
    volumes,
)

STEPS = (
    Step(format=3, prepare=controller.label_keys),
    Step(format=3, prepare=controller.store_options),
    Step(format=3, prepare=components.record_homes, finish=components.remove_old_places),
    Step(format=3, prepare=volumes.record_homes),
    Step(format=3, prepare=volumes.record_formerly_shared),
    Step(format=3, finish=volumes.replace_constraints),
    Step(format=3, finish=volumes.remove_old_labels),
    Step(format=3, finish=volumes.announce_backups),
    Step(format=3, prepare=saved_counts.convert_counts, finish=saved_counts.remove_gateway_label),
    Step(format=3, prepare=adopted.restore_lowered_counts),
    Step(format=3, prepare=adopted.record_unknown_counts),
    # Twice, because the old controller may deploy until it is replaced.
    Step(format=3, prepare=functions.complete_labels, finish=functions.complete_labels),
    Step(format=3, finish=functions.complete_canaries),
    Step(format=3, finish=functions.complete_versions),
    Step(format=3, finish=functions.name_secrets),
    Step(format=3, finish=functions.take_live_secrets),
)


class SwarmMigration(Migration[Engine]):
    def __init__(self, engine: Engine) -> None:
        engine.require_manager()
        with engine.errors():
            stored = saved_settings.stored_format(engine)
            super().__init__(
                engine, STEPS, stored or (FIRST_FORMAT if _is_used(engine) else FORMAT)
            )

    def _begin(self) -> None:
        # Without a number, the first setting that anything saves would bring the current one.
        saved_settings.save(self._target, {}, format=self._stored)

    def _run(self, actions: Iterable[Action[Engine] | None]) -> None:
        with self._target.errors():
            super()._run(actions)

    def _save_prepared(self) -> None:
        saved_settings.save(self._target, {saved_settings.PREPARED_FORMAT: FORMAT})

    def _save_format(self) -> None:
        saved_settings.save(self._target, {saved_settings.PREPARED_FORMAT: None}, format=FORMAT)


def _is_used(engine: Engine) -> bool:
    return bool(
        services_by_component(engine) or Services(engine).functions() or controller.old_keys(engine)
    )
