"""What each setting means for a temporary function. Every row of the settings table is listed."""

from __future__ import annotations

import enum

from funker.spec.settings_table import SETTINGS


class Decision(enum.Flag):
    #: As in a deploy, so that the function behaves as it will there.
    KEEP = enum.auto()
    #: Off, because the running version must match the source.
    OFF = enum.auto()
    #: Dropped on the local backend, which can't enforce it.
    SWARM_ONLY = enum.auto()
    #: Rewritten for the copy, by `settings` or `own_data`.
    ADAPT = enum.auto()
    #: Claims production's traffic or data. Beside it on a swarm, only an option sets it.
    PRODUCTION = enum.auto()
    #: May hold a resource of production, which `funker.project.copies` decides about.
    NAMED = enum.auto()


_OPTIONS = {
    Decision.NAMED: "env env_file secret config build_arg build_secret command build_command",
    Decision.NAMED | Decision.ADAPT: "mount",
    Decision.NAMED | Decision.ADAPT | Decision.SWARM_ONLY: "network",
    Decision.NAMED | Decision.PRODUCTION: "release_command",
    Decision.NAMED | Decision.PRODUCTION | Decision.ADAPT: "http_host",
    Decision.PRODUCTION: "subscribe public public_path http_path",
    Decision.PRODUCTION | Decision.ADAPT: "schedule http_redirect",
    Decision.ADAPT: "replicas allow_ip label may_call",
    Decision.OFF: "watch replay_check url_check",
    Decision.SWARM_ONLY: """
        constraint limit_cpu limit_memory reserve_cpu reserve_memory generic_resource limit_pids
        user cap_add scale_cpu
    """,
    Decision.KEEP: """
        min max idle headroom awake_hours no_wake_path no_wake_agent
        update_order health_path health_interval stop_timeout drain_timeout
        retries retry_backoff idempotent workflow max_inflight job_rate record
        timeout max_stream max_body schedule_overlap schedule_missed
        isolation preload slots max_calls max_memory ulimit writable read_only
        worker internet rate_limit login_proxy allow_origin
        port keep_prefix sticky tool description parameter
        handler runtime static static_fallback dockerfile target pull base registry
    """,
}
DECISIONS = {option: decision for decision, text in _OPTIONS.items() for option in text.split()}


def fields_with(decision: Decision) -> list[str]:
    """Return the fields of the settings with this decision, such as `scale.min`."""
    return [row.field for row in SETTINGS.values() if decision in DECISIONS[row.option]]
