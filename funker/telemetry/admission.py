"""How the router and the job service know that a gateway has admitted a client. Pure.

Only gateways apply a function's admission policies, such as a list of addresses. As proof, a call
carries `admitted_tag`. The router and the job service refuse an HTTP client without it, so a
gateway that has outdated settings, or doesn't know a policy, lets nobody in.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from funker.protocol.errors import CallError, RouterUnavailable
from funker.protocol.messages import Error

#: In `FunctionStatus.http`: the keys of the admission policies that are set.
POLICIES = "policies"
#: In the reply to a `function` query: its `admitted_tag`. Empty if it has no policies.
ADMITTED_TAG = "admitted_tag"
#: In the `http` of a call to the job service: the `admitted_tag` of each function that has admitted
#: the client, or `DENIED`.
ADMITTED = "admitted"
DENIED = "denied"
#: In the `http` of a call that describes all functions: the client's address. Empty if unknown. A
#: verdict for each function might not fit into the call.
CLIENT_ADDRESS = "client_address"
#: The query for the `--allow-ip` of each function that has one. None until the router knows them.
ALLOW_LISTS_QUERY = "allow_lists"

NOT_ADMITTED = Error(
    code=RouterUnavailable.code,
    message="the function restricts its clients, and the gateway hasn't applied these settings",
    hint="Try again, with the function's full name. `funker up` upgrades an outdated gateway.",
    retry_safe=True,
)


class AdmissionRequest(NamedTuple):
    #: How often the request would run each function. 0 for a job's result.
    runs: Mapping[str, int]
    #: Whether the request continues without the functions that refuse the client for good.
    is_partial: bool = False


class AdmissionRequired(CallError):
    """Raised by the job service before it changes anything. The gateway then repeats the call."""

    code = "admission_required"
    safe = True

    @classmethod
    def of(cls, request: AdmissionRequest) -> AdmissionRequired:
        fields = json.dumps(request._asdict())
        return cls(NOT_ADMITTED.message, hint=NOT_ADMITTED.hint, output_tail=fields)


def admission_request(error: Error) -> AdmissionRequest:
    """Return the argument of `AdmissionRequired.of`."""
    return AdmissionRequest(**json.loads(error.output_tail))


def admitted_tag(access_tag: str, policies: Iterable[str]) -> str:
    """Return the `Call.access_tag` of a client that these policies have admitted."""
    return "+".join([access_tag, *sorted(policies)])
