"""The modules to mutate, by the kind of decision that they make, and the tests of each.

A module's own test file runs first, if it has one. The tests of its group follow, quickest first.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
RUNTIME = "runtime/python/funker_runtime"


class Group(NamedTuple):
    directory: str
    #: The names of modules in the directory, without `.py`, separated by spaces.
    modules: str
    #: Files and directories in `tests/`, separated by spaces.
    tests: str


class Target(NamedTuple):
    area: str
    path: str
    tests: tuple[str, ...]


#: Tests of the constants that the protocol specifies, or that depend on each other.
_LIMITS = "unit/test_protocol_limits.py unit/test_time_limits.py"
_ROUTER = f"unit/router/core {_LIMITS}"
_ROLLOUTS = "unit/reconciler/rollout unit/deploy/test_rollout_steps.py simulation/test_rollouts.py"
_REPLICA = (
    "unit/runtime/test_replica.py unit/runtime/test_slot.py unit/runtime/test_replica_reports.py "
    "unit/runtime/test_replica_streams.py unit/runtime/test_leased_calls.py "
    "unit/runtime/test_router_heartbeat.py unit/runtime/test_prefetch.py "
    f"unit/runtime/test_unhealthy_and_draining.py {_LIMITS} "
    "simulation/test_replica_in_any_order.py simulation/test_leased_calls_in_any_order.py "
    "simulation/test_direct_calls.py"
)
_STEPS = (
    "unit/jobs/queue/test_step_rules.py unit/jobs/queue/test_steps.py "
    "unit/jobs/queue/test_journal.py simulation/test_steps.py"
)

AREAS: dict[str, list[Group]] = {
    "access": [
        Group("funker/spec", "access", f"unit/backends/test_narrowing.py {_ROLLOUTS}"),
        Group("funker/backends", "narrowing", "simulation/test_rollouts.py"),
        Group("funker/reconciler", "old_replicas", "simulation/test_rollouts.py"),
        Group("funker/protocol", "key_permissions", "unit/router/core/functions"),
        Group("funker/router/core/functions", "access function_lookup bypasses", _ROUTER),
        Group("funker/service", "tickets", "unit/service/test_ticket_server.py"),
        Group("funker/gateway/request", "public_paths sessions", ""),
        Group("funker/reconciler", "key_grace_period", _LIMITS),
        Group("funker/reconciler/api", "deploy_permissions preview_permissions", ""),
    ],
    "at-most-once": [
        Group(
            "funker/router/core",
            "call_state recovery router state/open_calls state/liveness",
            f"{_ROUTER} simulation/test_router.py",
        ),
        Group("funker/router/core", "reservations takeover", _ROUTER),
        Group("funker/router/core", "call_leases", f"{_LIMITS} simulation/test_call_leases.py"),
        Group(
            "funker/gateway/leased",
            "session leases",
            "unit/gateway/leased simulation/test_call_leases.py",
        ),
        Group("funker/protocol", "retry_policy", _ROUTER),
        Group("funker/protocol", "call_ledger heartbeat", _REPLICA),
        Group("funker/service", "builtin_session", "simulation/test_service_in_any_order.py"),
        Group(
            "funker/client/transport",
            "router_session",
            f"unit/client/transport {_LIMITS} simulation/test_router.py",
        ),
        Group(
            "funker/client/transport",
            "direct_call",
            f"{_LIMITS} simulation/test_direct_call_in_any_order.py "
            "simulation/test_direct_calls.py",
        ),
        Group("funker/client/transport", "ticket_policy", _LIMITS),
        Group(RUNTIME, "replica slot leases/lease_table", _REPLICA),
    ],
    "scheduling": [
        Group(
            "funker/router/core",
            "scheduling/scheduler scheduling/prefetch scheduling/load_shedding "
            "scheduling/job_capacity state/queue state/job_load state/replicas",
            f"{_ROUTER} simulation/test_job_scheduling.py",
        ),
        Group("funker/router/core/scheduling", "deadlocks", "simulation/test_deadlocks.py"),
        Group("funker/jobs/queue/scheduling", "selection", "simulation/test_job_scheduling.py"),
    ],
    "rollouts": [
        Group("funker/reconciler/rollout", "judge tracker regression", _ROLLOUTS),
        Group("funker/deploy", "rollout_steps rollback_target", _ROLLOUTS),
        Group("funker/spec", "rollout canary", _ROLLOUTS),
        Group("funker/router/core/state", "crash_history", ""),
    ],
    "adoption": [
        Group(
            "funker/adoption",
            "settings labels dependencies traefik/routing traefik/obstacles traefik/priorities "
            "traefik/route_copy traefik/provider",
            "unit/adoption",
        ),
        Group(
            "funker/reconciler/adopted",
            "supervisor drain routes starts new_version stored_data",
            "unit/reconciler/adopted",
        ),
        Group(
            "funker/router/core/adopted", "stand_ins providers verdicts", "unit/router/core/adopted"
        ),
        Group("funker/gateway/adopted", "directory clearance", ""),
        Group("funker/backends/swarm/services", "ownership", "simulation/test_owners.py"),
    ],
    "replay": [
        Group("funker/jobs/queue", "steps journal children/child_waits", _STEPS),
        Group("funker/jobs/queue", "retries", f"unit/jobs/queue/test_transitions.py {_STEPS}"),
        Group("funker/jobs/queue", "waiting_places", ""),
        Group(
            f"{RUNTIME}/workflow",
            "replay patches",
            "unit/runtime/sdk/test_steps.py simulation/test_replay.py",
        ),
        Group(f"{RUNTIME}/replay_check", "verdicts", ""),
        Group("funker/deploy", "replay_check", ""),
    ],
    # These modules aren't pure. Their tests use the fake engine.
    "swarm": [
        Group(
            "funker/backends/swarm", "adopted/fleet exec_command/service images/node_exclusion", ""
        ),
        Group("funker/backends/swarm/rollout", "stop_first release_command outside_changes", ""),
        Group(
            "funker/backends/swarm/volumes",
            "keeper claim",
            "unit/backends/swarm/volumes/test_homes.py",
        ),
    ],
}


def select(names: Sequence[str] = ()) -> list[Target]:
    """Return the modules of the named areas, and those whose path ends with a name, or else all."""
    targets = [
        _target(area, group, module)
        for area, groups in AREAS.items()
        for group in groups
        for module in group.modules.split()
    ]
    endings = tuple(f"/{name.removesuffix('.py')}.py" for name in names if name not in AREAS)
    return [
        target
        for target in targets
        if not names or target.area in names or f"/{target.path}".endswith(endings)
    ]


def _target(area: str, group: Group, module: str) -> Target:
    path = f"{group.directory}/{module}.py"
    mirrored = Path("tests/unit", path.replace(RUNTIME, "runtime").removeprefix("funker/"))
    own = mirrored.with_name(f"test_{mirrored.name}")
    tests = [str(own)] if (ROOT / own).exists() else []
    tests += [f"tests/{name}" for name in group.tests.split()]
    return Target(area, path, tuple(dict.fromkeys(tests)))
