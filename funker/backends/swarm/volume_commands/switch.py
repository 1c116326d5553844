"""Gives volumes another home while their users are stopped, so that no write gets lost.

- One write of the `Move` record switches all volumes, or cancels the change.
- Whoever takes over an operation record of an interrupted command calls `conclude`, and then
  restores that user's `SavedCount`.
- An adopted service gets none, because Funker changes only its count. The reconciler starts it
  again, as after any count that isn't its owner's.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence

from funker.backends.errors import Overtaken
from funker.backends.operations.locks import enter_phase
from funker.backends.operations.manager import Operations
from funker.backends.swarm.copier.client import Copier
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.images import node_exclusion
from funker.backends.swarm.services import saved_counts
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.home_label import HOME_PREFIX
from funker.backends.swarm.services.service_reader import desired_replicas
from funker.backends.swarm.volume_commands.lookup import operation_names
from funker.backends.swarm.volumes import store
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.record import Move
from funker.backends.swarm.volumes.rule import home_on
from funker.progress_log import report_progress


@contextlib.contextmanager
def switching(
    engine: Engine,
    operations: Operations,
    sources: Sequence[str],
    destination: Node,
    users: Sequence[Service],
) -> Iterator[None]:
    """Stop the users during the block, and then switch. The caller holds their records."""
    record = Move(
        sources=tuple(sources),
        destination=home_on(destination),
        operations=tuple(sorted(operation_names(sources, users))),
    )
    try:
        for name in record.operations:
            enter_phase(name, "moving")
        record = _enter(engine, record, "stopping")
        _stop(engine, users)
        record = _enter(engine, record, "copying")
        store.write_labels(engine, store.load(engine), {})
        yield
        _require_stopped(engine, users)
        _enter(engine, record, "switched")
    finally:
        for name in record.operations:
            operations.leftovers.recover(name)


def conclude(engine: Engine, operation: str) -> None:
    """Finish the move that held this operation record if it has switched, or else cancel it."""
    while record := next((m for m in store.moves(engine) if operation in m.operations), None):
        if record.phase in ("stopping", "copying"):
            store.save(engine, record, phase="cancelled")
            continue
        if record.phase == "switched" and (node := store.load(engine).node(record.destination)):
            for source in record.sources:
                record_home(engine, source, node)
        # The receiver's container protects the copy from a prune until a guard does.
        Keeper(engine, record.sources).settle()
        Copier.for_move(engine, record.sources).close()
        store.remove(engine, record)


def record_home(engine: Engine, source: str, node: Node) -> None:
    """Make the node the only home for all users. The caller then runs a `Keeper`."""
    homes = store.load(engine)
    separate = [each for each in homes.records.values() if each.source == source and each.user]
    others = {home.hostname for record in separate for home in record.homes}
    now = time.time()
    store.change(
        engine, source, lambda record: record.moved_to([home_on(node)], now=now, other_homes=others)
    )
    for record in separate:
        store.remove(engine, record)
    outdated = [HOME_PREFIX + record.key for record in separate]
    for each in homes.nodes:
        node_exclusion.lift(engine, each["ID"], outdated)


def _enter(engine: Engine, record: Move, phase: str) -> Move:
    if saved := store.save(engine, record, phase=phase):
        return saved
    raise Overtaken("another command has cancelled this move")


def _stop(engine: Engine, users: Sequence[Service]) -> None:
    services = Services(engine)
    for user in users:
        report_progress(f"stopping {user['Spec']['Name']}")
        if is_adopted_service(user):
            services.set_replicas_if(user, 0, lambda _: True)
        else:
            services.change_spec(user, saved_counts.stopped_spec)
    for user in users:
        services.wait_for_surplus(services.existing(user["Spec"]["Name"]))


def _require_stopped(engine: Engine, users: Sequence[Service]) -> None:
    for name in (user["Spec"]["Name"] for user in users):
        if desired_replicas(Services(engine).existing(name)["Spec"]) != 0:
            raise Overtaken(f"another client has started {name} during the move")
