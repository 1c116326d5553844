"""The `funker.page` requests that list and describe calls."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from pydantic import Field

from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.jobs.history.records import HistoryQuery
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import (
    FunkerError,
)
from funker.telemetry.payload_samples import PayloadSample

#: Maximum expected delay between the end of a call and its record being stored.
MAX_RECORD_DELAY_S = 2.0
#: Inputs and error messages are truncated to this many characters in call lists.
MAX_PREVIEW_CHARS = 200


class Calls(DashboardRequest):
    """List finished calls, newest or slowest first. `after` is the previous page's last call ID."""

    do = "calls"
    function: str = ""
    failed: bool = False
    slowest: bool = False
    #: Only requests with this method and path pattern.
    endpoint: str = Field(default="", max_length=1000)
    since: float = 0.0
    until: float = 0.0
    after: str = Field(default="", pattern="^([0-9a-f]{32})?$")
    limit: int = Field(default=20, ge=1, le=200)

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        filters = self.model_dump(exclude={"function"})
        history_page = await context.history.find(
            HistoryQuery(**filters),
            function=self.function,
            caller=viewer.name,
            grants=viewer.grants,
            hidden=viewer.hidden,
        )
        records = [CallRecord.from_json(fields) for fields in history_page["calls"]]
        samples = await context.history.payload_samples(
            [record.id for record in records], grants=viewer.grants
        )
        return [_summarize(record, samples.get(record.id)) for record in records]


def _summarize(record: CallRecord, sample: PayloadSample | None) -> dict[str, Any]:
    input_text = (sample.input or sample.query) if sample else ""
    return {
        "id": record.id,
        "function": record.function,
        "outcome": record.outcome,
        "message": (record.message or "").strip().partition("\n")[0][:MAX_PREVIEW_CHARS],
        "parent": record.parent or "",
        "began": round((record.at or 0.0) - record.took_ms / 1000, 3),
        "took_ms": record.took_ms,
        "queue_ms": record.queue_ms or 0,
        "cold_ms": record.cold_ms or 0,
        "input": input_text[:MAX_PREVIEW_CHARS],
        "method": record.method,
        "path": record.path,
        "status": record.status,
    }


class OneCall(DashboardRequest):
    """Describe a call, with its call tree and samples of its input and result.

    A call that has just finished is stored with a short delay, so this request polls for it.
    """

    do = "call"
    id: str = Field(pattern="^[0-9a-f]{4,32}$")

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        deadline = time.monotonic() + MAX_RECORD_DELAY_S
        sample = None
        while True:
            record = await context.history.find_one(
                self.id, caller=viewer.name, grants=viewer.grants
            )
            if record:
                samples = await context.history.payload_samples([record.id], grants=viewer.grants)
                sample = samples.get(record.id)
            is_recent = record is None or time.time() < (record.at or 0.0) + MAX_RECORD_DELAY_S
            if sample or not is_recent or time.monotonic() > deadline:
                break
            await asyncio.sleep(MAX_RECORD_DELAY_S / 10)
        if record is None or not viewer.can_see(record.function):
            raise NoSuchCall(
                f"the call {self.id} isn't on record",
                hint="Finished calls are kept for a week.",
            )
        tree = await context.history.tree(record.id, caller=viewer.name, grants=viewer.grants)
        return {
            **record.to_json(),
            **({"is_adopted": True} if await _is_adopted(context, record) else {}),
            "took_ms": record.took_ms,
            "contents": sample and sample._asdict(),
            "tree": [
                _summarize(related, None) for related in tree if viewer.can_see(related.function)
            ],
        }


async def _is_adopted(context: DashboardContext, record: CallRecord) -> bool:
    if not record.method:
        return False
    status = (await context.overview.read()).functions.get(record.function)
    return bool(status and status.adopted)


class NoSuchCall(FunkerError):
    """Raised when no such call is stored, or the caller may not see it."""
