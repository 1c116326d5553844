"""Everything that the judge tolerates, with the sentence of the manual that allows it.

A unit test checks that each sentence is in the manual. A new excuse is therefore a change of what
the product guarantees. Nothing excuses a wrong result, or a second run that isn't idempotent.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import Enum, auto

from tests.faults import kinds, symptoms
from tests.faults.ledger import Fault
from tests.faults.sent_ahead import MAX_LEASED_CALLS, MAX_PREFETCHED_CALLS

#: Seconds from the beginning of a fault until users notice nothing any more.
RECOVERY_S = {
    kinds.AGENT: 15.0,
    kinds.GATEWAY: 10.0,
    kinds.DRAIN: 45.0,
    kinds.GATEWAY_COUNT: 45.0,
    kinds.NODE_LOSS: 100.0,
}
#: A shorter partition costs nothing.
MIN_PARTITION_S = 10.0
#: Seconds until a node gets no more calls: after a partition under steady load, and after its loss.
PARTITION_DETECTED_S, NODE_LOSS_DETECTED_S = 2.0, 30.0
#: Seconds until a caller has the error of a lost call. A silent replica is lost after 10 s, and
#: the caller may have to wait for a router first.
LOST_CALL_REPORTED_S = 40.0
#: Seconds after a lost manager's return in which it may force an election.
ELECTION_S = 60.0


@dataclass(frozen=True, kw_only=True)
class Excuse:
    """An exception from a check."""

    #: The page's path from docs/, and its words without the targets of links.
    page: str = "../tests/faults/timings.md"
    sentence: str
    #: The kinds of faults to which it applies. Empty if it needs no fault.
    faults: Collection[str] = ()
    #: For how long it applies, as the check that uses it defines.
    seconds: float = 0.0


class Budget(Enum):
    """How many errors one fault excuses."""

    #: One for each slot that was hit, and for each call of `SENT_AHEAD`.
    SLOTS = auto()
    #: One for each caller.
    CALLERS = auto()
    #: The same for all replicas on the node, or one for each caller if a router was there.
    NODE = auto()
    #: The manual limits only the time. One for each caller, and `Rules.max_errors_per_s`.
    DURATION = auto()


#: Returns the period in which a fault can hit an operation.
Window = Callable[[Fault], tuple[float, float]]


@dataclass(frozen=True, kw_only=True)
class ErrorExcuse(Excuse):
    """Errors that a fault may cause in operations that overlap its window."""

    symptoms: Collection[str]
    window: Window
    budget: Budget = Budget.DURATION
    #: A further condition on the fault.
    only_if: Callable[[Fault], bool] = lambda _: True
    #: Seconds after the window until the user has the error.
    reported_within_s: float = math.inf
    #: Whether idempotent operations are retried instead, unless `NO_RETRY` applies.
    is_retried: bool = False


def recovered_at(fault: Fault) -> float:
    """Return the time from which users must not notice a fault any more."""
    deadline = fault.began + RECOVERY_S.get(fault.kind, 0.0)
    # `funker up` replaces one component after the other.
    return max(deadline, fault.ended) if fault.kind == kinds.GATEWAY_COUNT else deadline


def _until_recovered(fault: Fault) -> tuple[float, float]:
    return fault.began, recovered_at(fault)


def _while_injected(fault: Fault) -> tuple[float, float]:
    return fault.began, fault.ended + fault.unnoticed_s


def _first(seconds: float) -> Window:
    return lambda fault: (fault.began, fault.began + seconds)


def _after_return(fault: Fault) -> tuple[float, float]:
    return fault.ended, fault.ended + ELECTION_S


def _is_long(partition: Fault) -> bool:
    return partition.ended - partition.began >= MIN_PARTITION_S


_KILLED_REPLICA = (
    "a replica, or its worker process | `replica_lost` or `function_crashed` for its running "
    "calls, unless they are idempotent."
)
_KILLED_GATEWAY = "a gateway | broken HTTP connections, for 10 s."
_KILLED_AGENT = (
    "the local agent | broken HTTP connections, for 15 s if `funker up` follows at once. Until "
    "then, commands that need the controller fail"
)
_NO_ROUTER = (
    "the same, if that replaces the only router | also, until the next router has started: 503 "
    "`router_unavailable` for requests that have waited 8 s, and exit status 125 for commands that "
    "have waited 3 s"
)
_LOST_NODE = (
    "a worker node's network for longer, or the node | for up to 100 s, broken HTTP connections, "
    "and `replica_lost` for calls from before the loss was detected, if they ran on that node or "
    "nowhere, or their router was there: at most the calls of its replicas, or one for each caller "
    "if the router was there"
)
_UNVERIFIED = (
    "any lost node, during a deploy | for up to 100 s, a working version may fail its verification "
    "because its replicas don't respond."
)
_LOST_CALL = {"reported_within_s": LOST_CALL_REPORTED_S, "is_retried": True}

ERRORS = (
    # Killed processes
    ErrorExcuse(
        sentence=_KILLED_REPLICA,
        faults=[kinds.REPLICA],
        symptoms=[symptoms.REPLICA_LOST],
        window=_while_injected,
        budget=Budget.SLOTS,
        **_LOST_CALL,
    ),
    ErrorExcuse(
        sentence=_KILLED_REPLICA,
        faults=[kinds.WORKER],
        symptoms=[symptoms.FUNCTION_CRASHED],
        window=_while_injected,
        budget=Budget.SLOTS,
        **_LOST_CALL,
    ),
    ErrorExcuse(
        page="guides/calling.md",
        sentence="If the function fails after the first part, the status has already been sent. "
        "The response then breaks off",
        faults=[kinds.REPLICA, kinds.WORKER],
        symptoms=[symptoms.STREAM_BROKEN],
        window=_while_injected,
        budget=Budget.SLOTS,
        **_LOST_CALL,
    ),
    ErrorExcuse(
        page="guides/deploying.md",
        sentence="failed | its replicas crash, hang, or listen on another port | the old version "
        "stays; exit status 1",
        faults=[kinds.REPLICA, kinds.WORKER],
        symptoms=[symptoms.FAILED_CHANGE, symptoms.UNVERIFIED],
        window=_while_injected,
    ),
    ErrorExcuse(
        sentence=_KILLED_GATEWAY,
        faults=[kinds.GATEWAY],
        symptoms=[symptoms.CONNECTION_LOST, symptoms.STREAM_BROKEN],
        window=_while_injected,
        budget=Budget.CALLERS,
        **_LOST_CALL,
    ),
    ErrorExcuse(
        sentence=_KILLED_GATEWAY,
        faults=[kinds.GATEWAY],
        symptoms=[symptoms.DISCONNECTED],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence=_KILLED_AGENT,
        faults=[kinds.AGENT],
        symptoms=[symptoms.DISCONNECTED, symptoms.UNAVAILABLE],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence="A gateway that stops, even because its agent or one of its processes has died, "
        "gives in-flight requests 8 s to finish. It then closes their connections, after a 503 "
        "`router_unavailable` if the response hasn't begun.",
        faults=[kinds.AGENT],
        symptoms=[symptoms.NO_ROUTER],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence=_KILLED_AGENT,
        faults=[kinds.AGENT_OUTAGE],
        symptoms=[symptoms.FAILED_CHANGE, symptoms.UNVERIFIED],
        window=_while_injected,
    ),
    # Maintenance
    ErrorExcuse(
        sentence="a drained node, a change in the number of gateways | broken HTTP connections to "
        "a gateway or web server that moves, for 45 s or until `funker up` ends",
        faults=[kinds.DRAIN, kinds.GATEWAY_COUNT],
        symptoms=[symptoms.DISCONNECTED],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence=_NO_ROUTER,
        faults=[kinds.DRAIN, kinds.GATEWAY_COUNT],
        only_if=lambda fault: kinds.HAD_ONLY_ROUTER in fault.roles,
        symptoms=[symptoms.NO_ROUTER, symptoms.UNAVAILABLE],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence="the reconciler for more than 5 s, for example with its node | until it is back, "
        "deploys don't reach the router: a new function is `function_not_found`, with a hint that "
        "names the reconciler",
        faults=[kinds.DRAIN, kinds.NODE_LOSS],
        symptoms=[symptoms.NOT_YET_KNOWN],
        window=_until_recovered,
    ),
    # Partitions and lost nodes
    ErrorExcuse(
        sentence=_LOST_NODE,
        faults=[kinds.PARTITION],
        only_if=_is_long,
        symptoms=[symptoms.REPLICA_LOST],
        window=_first(PARTITION_DETECTED_S),
        budget=Budget.NODE,
        **_LOST_CALL,
    ),
    ErrorExcuse(
        sentence=_UNVERIFIED,
        faults=[kinds.PARTITION],
        only_if=_is_long,
        symptoms=[symptoms.UNVERIFIED],
        window=_while_injected,
    ),
    ErrorExcuse(
        sentence=_LOST_NODE,
        faults=[kinds.NODE_LOSS],
        symptoms=[symptoms.REPLICA_LOST, symptoms.CALLEE_LOST],
        window=_first(NODE_LOSS_DETECTED_S),
        reported_within_s=RECOVERY_S[kinds.NODE_LOSS] - NODE_LOSS_DETECTED_S,
        budget=Budget.NODE,
    ),
    ErrorExcuse(
        sentence=_LOST_NODE,
        faults=[kinds.NODE_LOSS],
        symptoms=[symptoms.DISCONNECTED],
        window=_until_recovered,
    ),
    # A lost node doesn't close its connections, so a client may notice only by its timeout.
    ErrorExcuse(
        sentence=_LOST_NODE,
        faults=[kinds.NODE_LOSS],
        symptoms=[symptoms.TIMEOUT],
        window=_first(NODE_LOSS_DETECTED_S),
    ),
    ErrorExcuse(
        sentence="any lost node, with functions that call each other in a cycle | for up to 100 s, "
        "a deadlock, because fewer replicas remain",
        faults=[kinds.NODE_LOSS],
        symptoms=[symptoms.DEADLOCK],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence=_UNVERIFIED,
        faults=[kinds.NODE_LOSS],
        symptoms=[symptoms.UNVERIFIED],
        window=_until_recovered,
    ),
    ErrorExcuse(
        sentence="the swarm's leader | also exit status 125 for commands, because Docker's API "
        "doesn't respond until the managers have elected a new leader.",
        faults=[kinds.NODE_LOSS],
        only_if=lambda fault: kinds.WAS_LEADER in fault.roles,
        symptoms=[symptoms.UNAVAILABLE],
        window=_first(NODE_LOSS_DETECTED_S),
    ),
    # Each node that the tests lose is a manager.
    ErrorExcuse(
        sentence="a lost manager, in the 60 s after its return | the same, because it can force "
        "another election",
        faults=[kinds.NODE_LOSS],
        symptoms=[symptoms.UNAVAILABLE],
        window=_after_return,
    ),
)

#: An idempotent call may fail, too, if it starts within `seconds` after such a fault.
NO_RETRY = Excuse(
    sentence="the same, while a replica of an idempotent function fails | an error within 15 s, "
    "since a new router can't identify idempotent functions until it receives the reconciler's "
    "catalogue",
    faults=[kinds.ROUTER, kinds.RECONCILER, kinds.ROUTER_OUTAGE, kinds.AGENT_OUTAGE],
    seconds=15.0,
)
#: Beyond its slots, a lost replica costs `Fault.sent_ahead` calls. A killed worker doesn't.
SENT_AHEAD = Excuse(
    sentence="routed, which includes all jobs | any | one for each slot. With `container`, a "
    "replica has one slot | | prefetched by the router | `none` with one slot | "
    f"{MAX_PREFETCHED_CALLS} in addition | | under a gateway's lease | `process`, `none` "
    f"| in addition, for each gateway process {MAX_LEASED_CALLS}, or one for each slot if that is "
    "more. Also one for each slot, for the running calls that were handed over to the router |",
    faults=[kinds.REPLICA, kinds.PARTITION, kinds.NODE_LOSS],
)
#: `errors` counts these in the ledger.
UNDELIVERED_RESULTS = Excuse(
    sentence="A replica also loses the results that no router has fetched yet",
    faults=[kinds.REPLICA],
)
#: `operations` accepts further runs of an idempotent operation.
REPEATED_RUN = Excuse(page="guides/nodes.md", sentence="No call runs twice unless it is idempotent")
#: `operations` accepts a failed job in place of its run. `errors` then checks why it has failed.
LISTED_AS_LOST = Excuse(
    page="guides/nodes.md",
    sentence="Each accepted job runs, or is listed as `lost` because its replica vanished.",
)

# `funker ls`. The faults' excuses last until `seconds` after the recovery.

_STOPS_COMPONENTS = (kinds.AGENT, kinds.DRAIN, kinds.GATEWAY_COUNT, kinds.NODE_LOSS)
CONTROLLER_WARNING = Excuse(
    page="guides/monitoring.md",
    sentence="If a component of the controller has stopped for 30 s, `funker ls` warns on stderr",
    faults=_STOPS_COMPONENTS,
    seconds=60.0,
)
#: A function's status may show that it lacks replicas.
MISSING_REPLICAS = Excuse(
    page="guides/nodes.md",
    sentence="Eventually each function has all its replicas again.",
    faults=_STOPS_COMPONENTS,
    seconds=60.0,
)
#: Failed calls needn't be reported.
RESET_METRICS = Excuse(
    page="guides/monitoring.md",
    sentence="The figures start from zero when the router restarts.",
    faults=[kinds.ROUTER, *_STOPS_COMPONENTS],
    seconds=60.0,
)
#: For `seconds` after a deadlock, which includes a margin of 30 s.
PAST_DEADLOCK = Excuse(
    page="guides/calling.md",
    sentence="For the next ten minutes, it keeps replicas free for the oldest chain of calls, so "
    "the functions respond more slowly, and `funker ls` names them.",
    seconds=630.0,
)

# Notifications

#: If the reconciler is killed within `seconds` of sending a message.
REPEATED_MESSAGE = Excuse(
    page="guides/monitoring.md",
    sentence="A restart loses no message, and repeats at most one.",
    faults=[kinds.RECONCILER, kinds.AGENT, kinds.NODE_LOSS, kinds.DRAIN],
    seconds=5.0,
)
#: By kind, the problems that may be reported again without a resolution in between.
REPEATED_PROBLEMS = {
    "jobs": Excuse(
        page="guides/monitoring.md",
        sentence="Further failures are reported at most once an hour.",
    ),
    "rollback": Excuse(
        page="guides/monitoring.md",
        sentence="Automatic rollbacks, once each and without a resolution.",
    ),
}
#: An outage needs no resolution if the problem returns.
RECURRING_PROBLEM = Excuse(
    page="guides/monitoring.md",
    sentence="it is resolved after it has been absent for | 5 minutes",
)
