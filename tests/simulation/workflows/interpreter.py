"""A process that runs the workflows of `model` on the Python runtime, as under `isolation: none`.

`harness` describes the messages on stdin and stdout.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import itertools
import json
import os
import sys
import threading
from concurrent.futures import Future

import funker
from funker import aio
from funker.client import call_context, jobs
from funker.protocol.errors import FunctionError
from funker.protocol.messages import JSON, PAUSE
from funker_runtime.invocation.handler import invoke_async
from funker_runtime.workflow import run as workflow_run

TIMER_S = 0.003
YEAR_S = 365 * 24 * 3600

output_lock = threading.Lock()
message_ids = itertools.count()
replies: dict[int, Future] = {}
calls: dict[str, tuple[dict, asyncio.Task]] = {}


def send(**message) -> None:
    line = json.dumps({"call": call_context.parent(), **message}, default=str)
    with output_lock:
        print(line, flush=True)


def ask(**message) -> Future:
    id = next(message_ids)
    reply = replies[id] = Future()
    reply.set_running_or_notify_cancel()  # so that a cancelled step doesn't cancel it
    send(id=id, **message)
    return reply


def send_request(request, **_):
    reply = ask(request=request).result()
    if "error" in reply:
        raise FunctionError(reply["error"])
    return reply["value"]


class Failure(Exception):
    def __init__(self, facts) -> None:
        self.facts = facts


def observe(facts, name, outcome):
    send(observed=name, outcome=outcome)
    return facts | {name: outcome}


async def effect(name, facts):
    reply = await asyncio.wrap_future(ask(effect=name, facts=facts))
    if "error" in reply:
        raise ValueError(reply["error"])
    return reply["value"]


class Interpreter:
    def __init__(self, hour_s) -> None:
        self.hour_s = hour_s

    async def run(self, node, suffix, facts):
        return await getattr(self, f"run_{node['kind']}")(
            node, node["name"] + suffix, suffix, facts
        )

    async def run_step(self, node, name, _suffix, facts):
        policy = funker.Step(
            name,
            retries=node["retries"],
            backoff=self.hour_s,
            timeout=TIMER_S if node["hangs"] else None,
            idempotent=node["idempotent"],
        )
        try:
            return observe(facts, name, await aio.step(policy, effect, name, facts))
        except funker.StepFailed as error:
            outcome = "timeout" if error.exception_type == "TimeoutError" else "failed"
            raise Failure(observe(facts, name, outcome)) from None

    async def run_sleep(self, node, name, _suffix, facts):
        await aio.sleep(node["hours"] * self.hour_s, name=name if node["is_named"] else "")
        return observe(facts, name, "slept")

    async def run_wait(self, node, name, _suffix, facts):
        within = YEAR_S if node["signal"] == "in time" else node["hours"] * self.hour_s
        try:
            return observe(facts, name, await aio.wait_for(name, within=within))
        except TimeoutError:
            raise Failure(observe(facts, name, "timeout")) from None

    async def run_child(self, node, name, _suffix, facts):
        child = await aio.start_child(name, node["function"], node["input"])
        return observe(facts, name, await child) if node.get("is_awaited", True) else facts

    async def run_children(self, node, name, _suffix, facts):
        children = await aio.start_children(name, node["function"], node["inputs"])
        return observe(facts, name, await aio.wait_all(children))

    async def run_patched(self, node, name, suffix, facts):
        return await self.run(node["children"][0 if funker.patched(name) else 1], suffix, facts)

    async def run_raise(self, _node, _name, _suffix, facts):
        raise Failure(facts)

    async def run_sequence(self, node, _name, suffix, facts):
        for child in node["children"]:
            facts = await self.run(child, suffix, facts)
        return facts

    async def run_loop(self, node, name, suffix, facts):
        facts = observe(facts, name, await aio.step(name, effect, name, facts))
        for number in range(facts[name]):
            facts = await self.run(node["children"][0], f"{suffix}.{number}", facts)
        return facts

    async def run_try(self, node, _name, suffix, facts):
        try:
            return await self.run(node["children"][0], suffix, facts)
        except Failure as failure:
            return await self.run(node["children"][1], suffix, failure.facts)

    async def run_timer(self, node, name, suffix, facts):
        if node["cancels"]:
            try:
                async with asyncio.timeout(TIMER_S):
                    outcome = await aio.step(name, effect, name, facts)
            except TimeoutError:
                outcome = "expired"
        else:
            signal = asyncio.create_task(aio.wait_for(name, within=YEAR_S))
            done, _ = await asyncio.wait([signal], timeout=TIMER_S)
            outcome = signal.result() if done else "expired"
        return await self.run(node["children"][0], suffix, observe(facts, name, outcome))

    async def run_gather(self, node, name, suffix, facts):
        async def branch(index, child):
            try:
                return await self.run(child, suffix, facts)
            except Failure as failure:
                raise Failure(failure.facts | {name: index}) from None

        branches = itertools.starmap(branch, enumerate(node["children"]))
        first_failure = None
        try:
            if node["cancels"]:
                async with asyncio.TaskGroup() as group:
                    tasks = [*map(group.create_task, branches)]
                ends = [task.result() for task in tasks]
            else:
                ends = await asyncio.gather(*branches)
        except* Failure as failures:
            first_failure = failures.exceptions[0]
        if first_failure:
            raise Failure(observe(first_failure.facts, name, first_failure.facts[name]))
        return {key: value for end in ends for key, value in end.items()}

    async def run_race(self, node, name, suffix, facts):
        async def branch(child):
            try:
                return await self.run(child, suffix, facts)
            except Failure as failure:
                return failure

        tasks = [asyncio.create_task(branch(child)) for child in node["children"]]
        done, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winner = min(map(tasks.index, done))
        end = tasks[winner].result()
        for task in tasks:
            if node["cancels"] and task in losers:
                task.cancel()
        if isinstance(end, Failure):
            raise Failure(observe(end.facts, name, winner))
        return observe(end, name, winner)


async def handle(workflow, hour_s):
    return await Interpreter(hour_s).run(workflow, "", {})


async def run_call(call, arguments) -> None:
    call_context.current_call.set(call_context.RunningCall(call["id"]))
    try:
        head, body = await invoke_async(handle, call, json.dumps(arguments).encode())
    except Exception as error:  # noqa: BLE001 - reported to the test
        send(end={"error": repr(error)})
    else:
        is_pause = head["content_type"] == PAUSE
        send(end={"pause": body.decode()} if is_pause else {"result": body.decode()})
    finally:
        del calls[call["id"]]


def on_command(message) -> None:
    if "start" in message:
        call = {"id": message["start"], "job": message["job"], "content_type": JSON}
        call |= {"timeout_ms": 1000 * message["timeout_s"], "handoff_s": message["handoff_s"]}
        calls[call["id"]] = call, asyncio.create_task(run_call(call, message["arguments"]))
    elif message["stop"] in calls:
        call, task = calls[message["stop"]]
        call["is_interrupted"] = True
        task.cancel()


def read_messages(loop) -> None:
    for message in map(json.loads, sys.stdin):
        if "id" in message:
            replies.pop(message["id"]).set_result(message)
        else:
            command = functools.partial(on_command, message)
            loop.call_soon_threadsafe(command, context=contextvars.Context())
    os._exit(0)


async def main() -> None:
    workflow_run.send_request = jobs.send_jobs_request = send_request
    threading.Thread(target=read_messages, args=[asyncio.get_running_loop()], daemon=True).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
