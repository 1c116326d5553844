"""Says when a service's replicas are saturated, and nothing adds more. Pure.

The recommender reports the calls that queue in the router. A server queues requests itself, and a
worker gets none, so only their CPU use and their latency show that they are too few.
"""

from __future__ import annotations

from funker.backends.models import DeployedFunction
from funker.protocol.status import FunctionStatus
from funker.reconciler.autoscaling.recommender import CPU_SATURATION_RATIO, LOCAL_DATA_ADVICE
from funker.reconciler.autoscaling.usage import Load
from funker.spec.policies.cpu_target import TOLERANCE
from funker.spec.settings_table import SETTINGS

#: Requests may be queueing in a server that has this many at a time, with this median latency.
MIN_CONCURRENT_REQUESTS = 4
MIN_LATENCY_S = 1.0


def describe_saturation(function: DeployedFunction, status: FunctionStatus, load: Load) -> str:
    """Return the finding and the advice as two sentences, or ""."""
    spec = function.spec
    if not (function.adopted or spec.worker or spec.is_server) or function.updating:
        return ""
    is_cpu_bound = bool(finding := _cpu_finding(function, load))
    if not (finding := finding or _latency_finding(function, status, load)):
        return ""
    advice = _advice(function, load, is_cpu_bound=is_cpu_bound)
    return advice and f"{finding}. {advice[0].upper()}{advice[1:]}"


def _cpu_finding(function: DeployedFunction, load: Load) -> str:
    if load.gap or not load.cores:
        return ""
    mean = sum(load.cores) / len(load.cores)
    limit = function.spec.limit_cpu
    if limit and mean >= (1 - TOLERANCE) * limit:
        return f"each replica uses its CPU limit of {limit:g}"
    if abs(mean - 1) <= TOLERANCE:  # all that one thread can use
        return "each replica keeps a core busy"
    return "it keeps all cores busy" if _uses_all_cores(function, load) else ""


def _latency_finding(function: DeployedFunction, status: FunctionStatus, load: Load) -> str:
    web = function.adopted and function.adopted.settings.web
    has_slots = web.slots if web else function.spec.slots
    target = function.spec.cpu_target
    may_grow = target and (load.gap or sum(load.cores) > (1 + TOLERANCE) * target * function.wanted)
    latency_s = status.recent.median_s or 0.0
    if has_slots or may_grow or status.queued or latency_s < MIN_LATENCY_S:
        return ""
    # By Little's law. Unlike `inflight`, it ignores idle WebSockets, and rises only gradually.
    concurrent = min(status.inflight, status.arrivals * latency_s)
    if concurrent < MIN_CONCURRENT_REQUESTS * function.wanted:
        return ""
    return "requests are slow, and may be queueing inside its server"


def _advice(function: DeployedFunction, load: Load, *, is_cpu_bound: bool) -> str:
    """Return "" if the autoscaler is about to add replicas."""
    policy = function.spec.scale
    is_at_maximum = policy is not None and function.wanted >= policy.max
    if _uses_all_cores(function, load):
        return "more replicas wouldn't help, but more nodes would"
    if is_cpu_bound and function.spec.cpu_target and not (is_at_maximum or function.pinned):
        return ""
    if function.has_local_data:
        return LOCAL_DATA_ADVICE
    if function.pinned:
        return "nothing scales it, because it is pinned"
    if is_at_maximum:
        return f"it has its maximum of replicas: raise {_setting(function, 'max')}"
    if is_cpu_bound:
        return f"nothing scales it by CPU: set {_setting(function, 'scale_cpu')} to 70%"
    slots = f"set {_setting(function, 'slots')} to the number that one replica serves at a time"
    return f"to scale by them, {slots}" + ("" if policy else f", and {_setting(function, 'max')}")


def _uses_all_cores(function: DeployedFunction, load: Load) -> bool:
    return sum(load.cores) >= CPU_SATURATION_RATIO * function.cores


def _setting(function: DeployedFunction, option: str) -> str:
    """Return the name of a setting, as the owner of this service writes it."""
    row = SETTINGS[option]
    if function.adopted:
        return f"the label {row.label or f'funker.{option}'}"
    if function.stack:
        return f"the label {row.label}" if row.label else f"the variable {row.variable}"
    return f"`{row.flag}`"
