"""Collects records of finished calls from the router, stores them, and answers queries.

The router keeps records until the next request, which confirms their storage. Callers may see all
calls of the functions they may call.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from funker.client.transport.event_loop import LoopTransport
from funker.jobs.history.records import CallHistoryStore, HeardRouter, HistoryQuery
from funker.jobs.history.rollup_store import MinutesStore
from funker.jobs.queue.store_thread import keep_trying
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import CallError
from funker.protocol.key_permissions import FLEET, covers
from funker.telemetry.payload_samples import CallContents
from funker.telemetry.rollups import CallMinute

T = TypeVar("T")

#: Seconds before asking the next router.
RETRY_S = 1.0
#: Seconds between requests to a router on shutdown, once all records are here.
LAST_S = 0.1
#: Seconds to fetch the last records on shutdown.
CLOSE_S = 0.5


class CallHistory:
    """Collects and finds records. Not thread-safe."""

    def __init__(
        self, store: CallHistoryStore, minutes: MinutesStore, router: LoopTransport
    ) -> None:
        self._store = store
        self._minutes = minutes
        self._router = router
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="funker-jobs-history")
        self._keepers = {
            "receipts": self._store_records,
            "minutes": self._store_minutes,
            "contents": self._store_contents,
        }

    async def run(self) -> None:
        """Collect records until the connection to the router is closed."""
        await asyncio.gather(*(self._follow(what) for what in self._keepers))

    async def _follow(self, what: str) -> None:
        while not self._router.is_closed:
            with contextlib.suppress(CallError):  # the next router repeats its records
                async for answer in self._router.news(what):
                    await self._keepers[what](answer)
                    if answer["complete"]:  # a router that ends answers at once
                        await asyncio.sleep(LAST_S)
            await asyncio.sleep(RETRY_S)

    async def find(
        self, query: HistoryQuery, *, function: str, grants: Sequence[str]
    ) -> dict[str, Any]:
        """Return the records of granted functions as JSON, and the gaps between them."""
        functions = None
        if function or "*" not in grants:  # otherwise a query could contain too many names
            known = [function] if function else await self._run(CallHistoryStore.functions)
            functions = [name for name in known if covers(grants, name)]
        found = await self._run(lambda store: store.find(query._replace(functions=functions)))
        since = query.since or min((record.at or 0.0 for record in found), default=0.0)
        now_epoch = next(iter(self._router.routers), "")
        gaps = []
        if not (query.id and found):
            gaps = await self._run(lambda store: store.gaps(since, now_epoch))
        return {
            "calls": [record.to_json() for record in found],
            "gaps": [gap._asdict() for gap in gaps],
        }

    async def find_one(self, id: str, *, grants: Sequence[str]) -> CallRecord | None:
        """Return the record with this id, or the only record whose id begins like this."""
        if not re.fullmatch(r"[0-9a-f]{4,32}", id):
            return None
        found = await self._run(lambda store: store.find(HistoryQuery(id=id, limit=2)))
        return found[0] if len(found) == 1 and covers(grants, found[0].function) else None

    async def tree(self, id: str, *, grants: Sequence[str]) -> list[CallRecord]:
        """Return the calls of granted functions that belong to a call."""
        found = await self._run(lambda store: store.tree(id))
        return [record for record in found if covers(grants, record.function)]

    async def contents(
        self, ids: Collection[str], *, grants: Sequence[str]
    ) -> dict[str, CallContents]:
        """Return the beginnings of input and answer, for keys that may use `funker.fleet`."""
        if not covers(grants, FLEET):
            return {}
        return await self._run(lambda store: store.contents(ids))

    async def read(self, work: Callable[[], T]) -> T:
        """Run a query in the thread for the history."""
        return await self._run(lambda _: work())

    async def grants(self, caller: str) -> Sequence[str]:
        """Return what the owner of a key may call."""
        found: Sequence[str] = await self._router.query("grants", id=caller)
        return found

    async def remove_old(self, before: float) -> None:
        """Remove calls from before a time, and further ones if the history is too large.

        Raises `FunkerError`.
        """
        while await self._run(lambda store: store.remove_old(before)):
            pass
        await self._run(lambda _: self._minutes.remove_old(before))

    async def close(self) -> None:
        """Fetch the last records before this process and perhaps the router stop."""
        with contextlib.suppress(CallError, TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                for what, keep in self._keepers.items():
                    await keep(await self._router.query(what))

    async def _store_records(self, answer: Mapping[str, Any]) -> None:
        """Returns after the commit, since the router then forgets the records."""
        records = [CallRecord.from_json(row) for row in _rows(answer, "calls")]
        router = HeardRouter(
            answer["epoch"],
            time.time(),
            answer["dropped"],
            answer["dropped_at"],
            answer["complete"],
        )
        await keep_trying(lambda: self._run(lambda store: store.add(records, router)))

    async def _store_minutes(self, answer: Mapping[str, Any]) -> None:
        minutes = [CallMinute.from_json(row) for row in _rows(answer)]
        epoch = answer["epoch"]
        await keep_trying(lambda: self._run(lambda _: self._minutes.add(minutes, epoch)))

    async def _store_contents(self, answer: Mapping[str, Any]) -> None:
        contents = [CallContents.from_json(row) for row in _rows(answer)]
        await keep_trying(lambda: self._run(lambda store: store.add_contents(contents)))

    async def _run(self, work: Callable[[CallHistoryStore], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, self._store)


def _rows(answer: Mapping[str, Any], name: str = "rows") -> Iterator[dict[str, Any]]:
    return (dict(zip(answer["fields"], values, strict=True)) for values in answer[name])
