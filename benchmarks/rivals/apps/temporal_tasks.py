"""The workflow on the Temporal server at TEMPORAL_ADDRESS. The argument `worker` runs a worker."""

from __future__ import annotations

import asyncio
import os
import sys
import uuid
from collections.abc import Callable
from datetime import timedelta

from temporalio import activity, workflow  # type: ignore[import-not-found]
from temporalio.client import Client  # type: ignore[import-not-found]
from temporalio.worker import UnsandboxedWorkflowRunner, Worker  # type: ignore[import-not-found]

from benchmarks.rivals.apps.client import RESULT_TIMEOUT_S, STEPS, serve

TASK_QUEUE = "rivals"
TIMEOUT = timedelta(seconds=RESULT_TIMEOUT_S)


@activity.defn  # type: ignore[untyped-decorator]
async def increment(value: int) -> int:
    return value + 1


@workflow.defn
class Increments:
    @workflow.run  # type: ignore[untyped-decorator]
    async def run(self, value: int) -> int:
        for _ in range(STEPS):
            value = await workflow.execute_activity(
                increment, value, start_to_close_timeout=TIMEOUT
            )
        return value


async def work(client: Client) -> None:
    await Worker(
        client,
        task_queue=TASK_QUEUE,
        workflows=[Increments],
        activities=[increment],
        workflow_runner=UnsandboxedWorkflowRunner(),  # like `--isolation none`
    ).run()


def main(loop: asyncio.Runner) -> None:
    client = loop.run(Client.connect(os.environ["TEMPORAL_ADDRESS"]))

    def submit(value: int) -> Callable[[], object]:
        options = {"id": uuid.uuid4().hex, "task_queue": TASK_QUEUE, "execution_timeout": TIMEOUT}
        handle = loop.run(client.start_workflow(Increments.run, value, **options))
        return lambda: loop.run(handle.result())

    if sys.argv[1:] == ["worker"]:
        loop.run(work(client))
    else:
        serve(workflow=submit)


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        main(runner)
