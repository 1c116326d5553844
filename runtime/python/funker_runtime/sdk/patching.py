"""`funker.patched`, which lets a workflow's code change while its jobs are waiting."""

from __future__ import annotations

from typing import cast

from funker_runtime.codec.errors import permanent
from funker_runtime.workflow import flows
from funker_runtime.workflow.flows import Flow, Wait, current_run, drive

MAX_NAME_LENGTH = 200


def patched(name: str, /) -> bool:
    """Return whether this job takes the new path of a change to the workflow's code.

        if funker.patched("fraud check"):
            funker.step("fraud check", check_fraud, order)

    It is false only for a job that has passed this place under code without the call. The answer is
    recorded, and holds for every call with this name in the job. Outside of a job it is true.
    Async handlers call it without `await`.
    """
    if not isinstance(name, str) or not 0 < len(name) <= MAX_NAME_LENGTH or min(name) < " ":
        problem = f"the name of a patch must be one line of 1 to {MAX_NAME_LENGTH} characters"
        raise permanent(ValueError(f"{problem}, not {name!r}"))
    return cast("bool", drive(_patched_flow(name)))


def _patched_flow(name: str) -> Flow:
    if (run := current_run()) is None:
        return True
    yield from flows.refuse_if_closed(run)
    if (answer := run.patched(name)) is not None:
        return answer
    yield Wait(run, [])
    flows.unwind(run)
