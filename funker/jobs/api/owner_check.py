"""Takes a name away from a project's previews before anyone else stores a job under that name."""

from __future__ import annotations

import asyncio
import math
import time

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.db import preview_names
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol.errors import Unauthorized

#: Seconds for which submissions share one lookup of a name. That is too short for a preview to be
#: deployed and removed, and for a key to be created with its function's name.
CACHE_TTL_S = 0.5


class OwnerCheck:
    """Checks the owners of new and transferred jobs. Not thread-safe."""

    def __init__(self, store_thread: StoreThread) -> None:
        self._store_thread = store_thread
        self._lookups: dict[str, asyncio.Task[str | None]] = {}
        self._cleared_at = -math.inf

    async def run(self, router: LoopTransport, key: str, owner: str) -> None:
        """Revoke the name `owner` if it belongs to a project's previews and the `key` doesn't.

        Raises `FunkerError` if that can't be determined or stored.
        """
        if not owner or (project := await self._project_of(owner)) is None:
            return
        if (reply := await router.query("preview_project", id=key)) is None:
            hint = "`funker keys ls` lists all valid keys"
            raise Unauthorized(f"the router doesn't know the key {key}", hint=hint)
        if reply["project"] != project:
            await self._store_thread.run(
                lambda store: preview_names.revoke(store, owner, project, time.time())
            )

    async def _project_of(self, name: str) -> str | None:
        if (now := time.monotonic()) >= self._cleared_at + CACHE_TTL_S:
            self._lookups, self._cleared_at = {}, now
        if (lookup := self._lookups.get(name)) is None:
            query = self._store_thread.run(lambda store: preview_names.project_of(store, name))
            lookup = self._lookups[name] = asyncio.create_task(query)
        # Unlike `shield`, this also suspends if the lookup is done, so jobs keep their order.
        await asyncio.wait([lookup])
        return lookup.result()
