"""Defaults and limits shared by callers, routers and replicas."""

from __future__ import annotations

#: The least time for which a call without a deadline waits for a router, or for a replica.
DEFAULT_CALL_DEADLINE_S = 120.0
#: How much longer than the handler's timeout a call waits by default.
QUEUE_ALLOWANCE_S = 60.0
#: Default limit on a handler's run time (the `timeout` setting).
DEFAULT_HANDLER_TIMEOUT_S = 60.0
#: Default limit on loading a handler. Exceeding it usually means that an import hangs, for example
#: while connecting to a server.
DEFAULT_LOAD_TIMEOUT_S = 120.0
#: The path of a web server's health check, as in OpenFaaS. Most servers don't have it, so a 404
#: counts as ready.
DEFAULT_HEALTH_PATH = "/_/health"
#: How long a replica whose handler failed to load keeps reporting the error before it exits and is
#: replaced. Without this delay, a broken function would restart in a tight loop.
LOAD_FAILURE_DELAY_S = 5.0
#: If a web server hasn't responded after this long, it may be single-threaded and blocked on
#: another keep-alive connection.
UPSTREAM_BLOCKED_AFTER_S = 0.2
#: Default limit on the pause between two chunks of a streamed result (the `max_stream` setting).
DEFAULT_STREAM_IDLE_TIMEOUT_S = 900.0
#: Default time from a web server's stop signal to its kill (`stop_timeout`), as in Docker.
DEFAULT_STOP_TIMEOUT_S = 10.0
#: The least default for how long a web app's replica drains before it stops (`drain_timeout`).
DEFAULT_DRAIN_TIMEOUT_S = 120.0
#: Time that a replica gets for graceful shutdown on top of its call timeout: `OUTCOME_RETENTION_S`
#: for callers to acknowledge outcomes, and 5 s for everything else.
STOP_GRACE_S = 45.0
#: Consecutive failed health checks after which a replica is unhealthy, as in Docker.
UNHEALTHY_AFTER_FAILURES = 3
#: Limit on the total duration of a stream. Enforced only by routers and callers.
MAX_STREAM_DURATION_S = 7 * 86400.0
#: Maximum length of a line in a function's log. Docker's log drivers split longer lines.
MAX_LOG_LINE_BYTES = 16 * 1024
#: Upper bound of `slots`, the number of concurrent calls per replica.
MAX_SLOTS = 1024
#: The default of `slots` with `isolation: none`, for handlers that are designed for concurrency.
DEFAULT_SHARED_SLOTS = 100
#: The reconciler's next catalogue is overdue this long after the previous one, in seconds.
CATALOGUE_OVERDUE_S = 5.0
#: A gateway queries the router's status at most this often, in seconds. For so long, it can refuse
#: a client by settings that the router has replaced.
MIN_REFRESH_INTERVAL_S = 0.1
#: The gateway's port for adopted services, which reverse proxies in the swarm connect to.
PROXY_PORT = 8082
#: `FUNKER_SECRET_ENV_NAME=FILE` makes a replica set the variable NAME to the file's content.
SECRET_VARIABLE_PREFIX = "FUNKER_SECRET_ENV_"  # noqa: S105 - not a secret
#: A pattern for the variables that a replica reads or sets itself, and no secret may therefore set.
RUNTIME_VARIABLES = r"(FUNKER|Http)_.*|HOME|PORT|PWD|PYTHONPATH|TMPDIR|TRACEPARENT"
#: If this variable is set, a worker whose program exits with status 0 isn't started again.
RUN_ONCE_VARIABLE = "FUNKER_RUN_ONCE"
#: If this variable is set, a server that listens on another address than loopback fails to load.
LOOPBACK_ONLY_VARIABLE = "FUNKER_LOOPBACK_ONLY"
#: Returns 200 once a gateway can route requests.
GATEWAY_READINESS_PATH = "/healthz?ready"


def default_wait_s(timeout_s: float) -> float:
    """Return how long a call without a deadline may wait to start, given its function's timeout.

    Once it has started, only that timeout limits it.
    """
    return max(DEFAULT_CALL_DEADLINE_S, timeout_s + QUEUE_ALLOWANCE_S)


def web_drain_timeout(longest_wait_s: float) -> float:
    """Return a web app's default `drain_timeout`, given the larger of its explicit timeouts."""
    return max(DEFAULT_DRAIN_TIMEOUT_S, longest_wait_s + STOP_GRACE_S)
