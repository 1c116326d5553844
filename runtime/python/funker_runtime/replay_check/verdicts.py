"""Judges a replay by its requests to the job service and by its outcome. Pure.

No reply ever grants a step, or has an outcome that the job hasn't seen.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from funker.protocol.messages import PAUSE

#: The advice at the end of a `ReplayDiverged` message, which is for a job that has already failed.
_ADVICE = re.compile(r"\. (Deploy code|Read the time|Read changing|If the step may) .*", re.DOTALL)
#: The fields of a frozen job that are those of `jobs_api.Journal`.
_JOURNAL_FIELDS = ("steps", "patches", "required_patches")
#: The results for the errors with which the runtime ends a replay, by their `exception_type`.
_RESULTS: Mapping[str, Literal["compatible", "diverged", "unknown"]] = {
    "ReplayDiverged": "diverged",
    "UnaskedPatch": "diverged",
    "ReplayUnverified": "unknown",
    "ReplayCaveat": "compatible",
}


class Verdict(NamedTuple):
    #: `resumed` if the job has ended, and so wasn't replayed.
    result: Literal["compatible", "diverged", "unknown", "resumed"]
    #: For `compatible`, a caveat, if there is one.
    reason: str = ""


def blocked(target: str) -> Verdict:
    return Verdict("unknown", f"the handler sends a request to {target} outside of a step")


def respond(job: Mapping[str, Any], request: Mapping[str, Any]) -> Verdict | dict[str, Any]:
    """Return the reply to a request for `funker.jobs`, or the verdict if the replay is over."""
    if request.get("do") == "progress":
        return {}
    if request.get("do") != "journal":
        return blocked("funker.jobs")
    if request.get("load"):
        return {field: job[field] for field in _JOURNAL_FIELDS if field in job} | {"is_check": True}
    signals = {e["name"]: e for e in job["steps"] if not e["kind"] and e["state"] == "done"}
    begun = request.get("begin", ())
    # A handler begins an operation once it has caught up, or if a person has skipped that step.
    if any(step["kind"] != "step" or step["name"] not in signals for step in begun):
        return Verdict("compatible")
    return {"steps": [{**signals[step["name"]], **step} for step in begun]}


def of_outcome(job: Mapping[str, Any], outcome: Mapping[str, Any]) -> Verdict:
    """Judge the last message of a replay's process, which is in the format of `worker_link`."""
    awaited = [entry["name"] for entry in job["steps"] if entry.get("is_awaited")]
    if "blocked" in outcome:
        return blocked(outcome["blocked"])
    if "failed" in outcome:
        return Verdict("unknown", f"the handler can't be loaded: {outcome['failed']['message']}")
    if error := outcome.get("error"):
        if (name := error.get("exception_type")) not in _RESULTS:
            return Verdict("unknown", f"the handler has failed: {error['message']}")
        result = _RESULTS[name]
        reason = _ADVICE.sub("", error["message"]).removeprefix(f"{name}: ")
        for name in awaited:
            reason = reason.replace(f"has already done {name!r}", f"has already begun {name!r}")
        return Verdict(result, reason)
    if outcome.get("answer", {}).get("content_type") == PAUSE or not awaited:
        return Verdict("compatible")
    return Verdict("diverged", f"the handler returns instead of waiting for {awaited[0]!r}")
