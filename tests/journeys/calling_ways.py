"""Every way in which the SDK reaches a function. The tests deploy this module as a workflow, too.

Each way takes a function's name and its arguments, and returns the result.
"""

import asyncio

import funker


async def _with_client(use):
    async with funker.aio.Client() as client:
        return await use(client)


def _only(chunks):
    (chunk,) = chunks
    return chunk


async def _only_async(chunks):
    return _only([chunk async for chunk in chunks])


async def _awaited(job):
    return await job


async def _only_of_group(name, arguments):
    return _only(await (await funker.aio.submit_many(name, [arguments])))


def _streamed(arguments):
    return {**arguments, "is_streamed": True}


#: By the public name that each way uses.
DIRECT_WAYS = {
    "call": lambda name, arguments: funker.call(name, **arguments),
    "function": lambda name, arguments: funker.function(name)(arguments),
    "stream": lambda name, arguments: _only(funker.stream(name, **_streamed(arguments))),
    "submit": lambda name, arguments: funker.submit(name, **arguments).result(),
    "Job": lambda name, arguments: asyncio.run(_awaited(funker.submit(name, **arguments))),
    "Function.aio": lambda name, arguments: asyncio.run(funker.function(name).aio(arguments)),
    "Function.map": lambda name, arguments: next(funker.function(name).map([arguments])),
    "Function.stream": lambda name, arguments: _only(funker.function(name).stream(arguments)),
    "Function.submit": lambda name, arguments: funker.function(name).submit(arguments).result(),
    "Function.submit_many": lambda name, arguments: _only(
        funker.function(name).submit_many([arguments]).results()
    ),
    "Group": lambda name, arguments: _only(
        funker.Group(funker.function(name).submit_many([arguments]).id).as_completed()
    )[1],
    "Function.later": lambda name, arguments: (
        funker.function(name).later(priority=1).submit(arguments).result()
    ),
    "aio.call": lambda name, arguments: asyncio.run(funker.aio.call(name, **arguments)),
    "aio.submit_many": lambda name, arguments: asyncio.run(_only_of_group(name, arguments)),
    "aio.Client.call": lambda name, arguments: asyncio.run(
        _with_client(lambda client: client.call(name, arguments))
    ),
    "aio.Client.stream": lambda name, arguments: asyncio.run(
        _with_client(lambda client: _only_async(client.stream(name, _streamed(arguments))))
    ),
}

#: Only a job can take these. Each also takes a name for its step.
WORKFLOW_WAYS = {
    "step": lambda step, name, arguments: funker.step(step, funker.call, name, **arguments),
    "start_child": lambda step, name, arguments: funker.start_child(step, name, arguments).result(),
    "start_children": lambda step, name, arguments: funker.start_children(step, name, [arguments])[
        0
    ].result(),
    "wait_all": lambda step, name, arguments: funker.wait_all(
        [funker.start_child(step, name, arguments)]
    )[0],
    "wait_any": lambda step, name, arguments: funker.wait_any(
        [funker.start_child(step, name, arguments)]
    ).result(),
}


def outcome(use_way):
    """Return a way's result, or the status, a header and the body of its error's response."""
    try:
        return use_way()
    except funker.FunctionError as error:
        response = error.response
        return ["failed", error.status, dict(response.headers)["x-reason"], response.body]


def handle(way, name, cases):
    """Take a way with the arguments of each case, and return the outcomes of a replay."""
    outcomes = [
        outcome(lambda: WORKFLOW_WAYS[way](f"case {number}", name, arguments))  # noqa: B023
        for number, arguments in enumerate(cases)
    ]
    funker.sleep(0.01)
    return outcomes
