"""The swarm's small controllers: for volumes, lost nodes, and what killed commands leave behind."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial

from funker.backends.controllers import Action
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.images import pruning_job
from funker.backends.swarm.rollout.preflight import remove_abandoned_preflights
from funker.backends.swarm.services import function_keys
from funker.backends.swarm.services.placement import hostname, is_down
from funker.backends.swarm.snapshot import SwarmSnapshot
from funker.backends.swarm.temporary_service import remove_abandoned_jobs, remove_ended_commands
from funker.backends.swarm.volumes.keeper import Keeper
from funker.backends.swarm.volumes.rule import Homes
from funker.protocol.conditions import Condition

#: Interval between the keeper's passes while only other services change. It is shorter than the
#: reconciler's interval between idle passes.
_KEEPER_INTERVAL_S = 1.5
#: Interval between cleanups of abandoned preflights, unused keys and finished pruning jobs.
_CLEANUP_INTERVAL_S = 60.0
#: Minimum age at which a key without a function is removed. Until then, the function's first deploy
#: may still be in progress.
_UNUSED_KEY_MIN_AGE_S = 600.0
#: Delay from startup until unused images are pruned for the first time.
_FIRST_PRUNE_DELAY_S = 600.0
#: Interval between runs of the image pruning job.
_PRUNE_INTERVAL_S = 86_400.0


class Volumes:
    """Runs the keeper, which blocks for as long as a holder's node is cut off, but not yet down."""

    def __init__(self, keeper: Keeper) -> None:
        self._keeper = keeper
        self._previous_homes = Homes()
        #: The users and their homes at the keeper's last pass.
        self._kept: tuple[object, ...] = ()

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Action]:
        # The keeper needs records from before the services were listed, or it could take a new
        # volume for unused. Those that the previous pass has seen, too, are old enough.
        is_settled = bool(snapshot.volume_users) and snapshot.homes == self._previous_homes
        self._previous_homes = snapshot.homes
        inputs = snapshot.volume_users, snapshot.homes

        def keep() -> None:
            self._kept = inputs
            listing = (snapshot.homes, snapshot.services) if is_settled else None
            self._keeper.update(listing, repair=True)

        if snapshot.volume_users or self._keeper.has_work:
            interval_s = _KEEPER_INTERVAL_S if inputs == self._kept else 0.0
            yield Action("keep services with their volumes", keep, interval_s)


class LostNodes:
    def __init__(self) -> None:
        #: When each node was first seen down, by name.
        self._since: dict[str, float] = {}

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Condition]:
        self._since = {
            hostname(node): self._since.get(hostname(node), snapshot.now)
            for node in snapshot.nodes
            # A drained node may be shut down on purpose.
            if is_down(node) and node["Spec"].get("Availability") != "drain"
        }
        for name, since in sorted(self._since.items()):
            message = f"the node {name} is down, and its replicas don't count"
            hint = f"bring it back. If it is lost for good: `docker node rm {name}`"
            lost = Condition("bad", "node", message, hint, instance=name)
            yield lost.aged_by(snapshot.now - since)


class Cleanup:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._next_prune_at = time.monotonic() + _FIRST_PRUNE_DELAY_S

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Action]:
        yield Action("clean up", partial(self._clean_up, snapshot), _CLEANUP_INTERVAL_S)

    def _clean_up(self, snapshot: SwarmSnapshot) -> None:
        engine, services = self._engine, snapshot.services
        remove_abandoned_preflights(engine, services)
        remove_ended_commands(engine, services)
        remove_abandoned_jobs(engine, services)
        function_keys.remove_unused(engine, snapshot.functions, _UNUSED_KEY_MIN_AGE_S)
        if pruning_job.remove_if_finished(engine, services) and snapshot.now >= self._next_prune_at:
            pruning_job.start(engine)
            self._next_prune_at = snapshot.now + _PRUNE_INTERVAL_S
