"""Converts between Funker's own effects and the steps that record them. Pure.

The name of such a step has its action, and a digest of its input: `call pay #3fa9c2d1e0b4`. So a
replay finds it in whichever order concurrent branches reach their effects.
"""

from __future__ import annotations

import hashlib
import json
from base64 import b64decode, b64encode
from typing import Any

from funker.client.early_effects import Effect
from funker.client.jobs import encoded_content
from funker.protocol.errors import is_interrupted
from funker.protocol.messages import BYTES, Error, Result
from funker_runtime.workflow.replay import DIGEST_MARK, Entry, Operation

#: Journals depend on these two lengths.
_DIGEST_LENGTH = 12
_MAX_ACTION_LENGTH = 200


def operation_of(effect: Effect) -> Operation:
    action = "".join(filter(str.isprintable, effect.action))[:_MAX_ACTION_LENGTH]
    digest = hashlib.sha256(effect.input).hexdigest()[:_DIGEST_LENGTH]
    # The handler gets each failure, as it does in any other job.
    options: dict[str, Any] = {"retries": 0}
    if effect.is_repeatable:
        options["idempotent"] = True
    name = f"{action}{DIGEST_MARK}{digest}"
    where = effect.where[-_MAX_ACTION_LENGTH:] or "the handler"
    return Operation(name, "step", is_unnamed=True, options=options, effect=where)


def step_outcome(outcome: Result | Error) -> dict[str, Any]:
    """Return an outcome as `Run.report` takes it. A failure has its message for `outcome_of`."""
    if isinstance(outcome, Error):
        error = outcome.exception()
        failure = {"message": outcome.message, "error": json.dumps(error.fields())}
        return {"failure": failure | {"timed_out": True} if is_interrupted(error) else failure}
    content_type = outcome.content_type
    if not (content_type.isascii() and content_type.isprintable()):
        content_type = BYTES
    body = outcome.body or b""
    if not outcome.http or outcome.http["status"] < 400:
        return {"content_type": content_type, "body": body}
    result = {"content_type": content_type, "http": outcome.http, "body": b64encode(body).decode()}
    message = f"it has failed with status {outcome.http['status']}"
    return {"failure": {"message": message, "result": json.dumps(result)}}


def outcome_of(entry: Entry) -> Result | Error:
    """Return the outcome that a finished step has recorded."""
    if entry["state"] == "done":
        content_type, body = encoded_content(entry)
        return Result(id="", content_type=content_type, body=body)
    failure = entry["failure"]
    if "result" in failure:
        fields = json.loads(failure["result"])
        return Result(id="", **fields | {"body": b64decode(fields["body"])})
    return Error(**json.loads(failure["error"]))
