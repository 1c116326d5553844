"""Timeouts that depend on each other are in the right order. All values are in seconds."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from funker.backends.local import forked_module, rollout
from funker.backends.local.builder import snapshot
from funker.backends.policy import restarts
from funker.backends.swarm import housekeeping
from funker.backends.swarm.install import component_update
from funker.backends.swarm.install.up import apply as apply_up
from funker.backends.swarm.relay import client, process
from funker.backends.swarm.services import service_reader, tasks
from funker.backup.volumes import packing
from funker.cli import fleet_client
from funker.cli.commands import call
from funker.client import jobs
from funker.client.transport import base, deadlines, direct, direct_call, router_session, threaded
from funker.deploy import keys
from funker.gateway import app, other_gateways
from funker.gateway.api import builtin_calls, on_demand_tls
from funker.gateway.http import connection as client_connection
from funker.gateway.http import listener, parser
from funker.gateway.proxy import reservations
from funker.gateway.request import cache_refresh
from funker.gateway.response import streaming
from funker.images import unused_images
from funker.jobs import server as jobs_server
from funker.jobs import watchdog
from funker.jobs.api import job_requests
from funker.jobs.dashboard import call_requests
from funker.jobs.history import collector
from funker.jobs.queue import claim, runner, store
from funker.protocol import connection, defaults, heartbeat
from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.reconciler import key_grace_period, loop, router_link
from funker.reconciler.api import deploy_requests
from funker.router import server as router_server
from funker.router.core import long_polls, recovery, takeover
from funker.router.core.scheduling import deadlocks
from funker.router.core.state import liveness, open_calls
from funker.router.core.stats import health_reports, outbox
from funker.router.failover import dispatch_log_remote, standby
from funker.spec import content, parse_duration
from funker.spec.function import FunctionSettings
from funker.spec.replica_env import environment
from funker.telemetry import function_conditions
from funker_runtime import idle_peers, log, main_loop, replica, router_connection, slot
from funker_runtime.handlers import continuous_program
from funker_runtime.handlers.web import periodic_check, server_handler
from funker_runtime.isolation import no_isolation, shared_process_starter, worker_events
from funker_runtime.settings import read_settings

ROOT = Path(__file__).parents[2]
CADDY = (ROOT / "compose.https.yaml").read_text("utf-8")
STACKS = (ROOT / "docs/guides/stacks.md").read_text("utf-8")
SERVICES = YAML(typ="safe").load(ROOT / "compose.yaml")["services"]


def stop_grace_period(service: str) -> float:
    """After how long Docker kills a process of the controller."""
    return parse_duration(SERVICES[service]["stop_grace_period"])


def shortest_duration(setting: str, text: str) -> float:
    """The shortest time after these words."""
    return min(parse_duration(value) for value in re.findall(rf"{setting} (\d+[sm])\b", text))


#: Until a gateway has exited, if no other one serves.
GATEWAY_SHUTDOWN_S = (
    listener.SHUTDOWN_DELAY_S
    + listener.GRACEFUL_SHUTDOWN_TIMEOUT_S
    + listener.FORCED_SHUTDOWN_TIMEOUT_S
    + reservations.CLOSE_TIMEOUT_S
)
#: To connect again after a broken connection: a caller, and a replica.
CALLER_CONNECT_S = (connection.RECONNECT_MAX_MS + connection.CONNECT_TIMEOUT_MS) / 1000
REPLICA_CONNECT_S = (router_connection.RECONNECT_MAX_MS + connection.CONNECT_TIMEOUT_MS) / 1000
#: Of other programs. Caddy closes idle connections, nginx silent ones, and web servers unused ones.
CADDY_IDLE_TIMEOUT_S, NGINX_READ_TIMEOUT_S, SERVER_KEEP_ALIVE_S = 120, 60, 2
#: A web app with the defaults, as its backend and its replicas see it.
DEPLOYED_APP = FunctionSettings(port=80, isolation="none")
RUNNING_APP = read_settings(environment(DEPLOYED_APP) | {"FUNKER_ROUTER": "direct"})
#: By how much the clocks of a router and a caller may differ.
CLOCK_DRIFT_FACTOR = 1.05

#: The first time is shorter than the second.
ORDER: dict[str, list[tuple[float, float, str]]] = {
    "a call runs under one router": [
        (2 * router_session.IDLE_PING_INTERVAL_S, router_session.MAX_ECHO_AGE_S,
            "the PINGs of an idle caller are fresh enough for the next call"),
        (router_session.MAX_ECHO_AGE_S, liveness.ATTACHMENT_TTL_S,
            "a caller sends another PING before the router stops dispatching its calls"),
        (CLOCK_DRIFT_FACTOR * (liveness.ATTACHMENT_TTL_S + liveness.MAX_SEND_DELAY_S),
         router_session.FAILOVER_DELAY_S,
            "a router sends no call that its caller gives to another router"),
        (router_server.MAX_BATCH_S, liveness.MAX_SEND_DELAY_S,
            "a router sends calls between two batches of messages"),
    ],
    "routers, callers and replicas detect failed peers": [
        (packing.MAX_PAUSE_S + liveness.PROBE_INTERVAL_S, liveness.LOST_AFTER_S,
            "a replica that a backup pauses keeps its calls"),
        (2 * heartbeat.PING_INTERVAL_S, liveness.SUSPECT_AFTER_S,
            "a replica stays in service if one of its PINGs comes late"),
        (2 * heartbeat.PING_INTERVAL_S, heartbeat.SILENCE_TIMEOUT_S,
            "a client stays connected if one PONG comes late"),
        (liveness.SWEEP_INTERVAL_S, liveness.PROBE_INTERVAL_S,
            "a router sweeps its peers more often than it probes them"),
        (liveness.PROBE_INTERVAL_S, liveness.SUSPECT_AFTER_S,
            "a router probes a silent replica before it suspects the replica"),
        (liveness.SUSPECT_AFTER_S, liveness.LOST_AFTER_S,
            "a suspect replica may come back"),
        (CALLER_CONNECT_S, liveness.CALLER_RECONNECT_GRACE_S,
            "a caller may connect again"),
        (heartbeat.SILENCE_TIMEOUT_S + REPLICA_CONNECT_S, liveness.REPLICA_RECONNECT_GRACE_S,
            "a replica notices a broken connection, and connects again"),
        (connection.KEEPALIVE_INTERVAL_S, connection.DEAD_PEER_TIMEOUT_S,
            "the kernel probes before it closes a silent connection"),
        (connection.ABORTED_HANDSHAKE_BACKOFF_MS / 1000, router_session.ABORTED_HANDSHAKE_WINDOW_S,
            "a client that was slowed down still counts broken handshakes"),
    ],
    "another router takes over": [
        (standby.STANDBY_PROBE_INTERVAL_S + standby._CONNECT_TIMEOUT_S,
         takeover.MAX_SILENCE_PER_PROBE_S,
            "the whole time between two probes counts"),
        (takeover.MAX_SILENCE_PER_PROBE_S, takeover.UNREACHABLE_TIMEOUT_S,
            "a single probe proves no silence"),
        (takeover.MAX_SILENCE_PER_PROBE_S, takeover.TAKEOVER_STAGGER_S,
            "a standby sees that the one before it serves"),
        (takeover.UNREACHABLE_TIMEOUT_S + takeover.TAKEOVER_STAGGER_S,
            router_session.TAKEOVER_WAIT_S,
            "the gateway waits for the second standby"),
        (heartbeat.SILENCE_TIMEOUT_S, router_session.ROUTER_WAIT_S,
            "a query looks for another router before it fails"),
        (standby._QUERY_RETRY_INTERVAL_S, takeover.HUNG_TIMEOUT_S,
            "a router that hangs was queried more than once"),
        (loop.SNAPSHOT_INTERVAL_S + router_link.REPLY_TIMEOUT_S, takeover.STALE_CATALOGUE_MARGIN_S,
            "the reconciler keeps reporting to the better router"),
        (loop.SNAPSHOT_INTERVAL_S, defaults.CATALOGUE_OVERDUE_S,
            "no list of functions is overdue before the next one comes"),
    ],
    "the next router finds each call": [
        (dispatch_log_remote.FETCH_TIMEOUT_S + dispatch_log_remote.FETCH_INTERVAL_S,
         recovery.RECOVERY_WAIT_S,
            "the dispatch logs of other nodes arrive before a call runs again"),
        (recovery.MIN_RECOVERY_WAIT_S, recovery.RECOVERY_WAIT_S,
            "a router's first seconds count as waiting"),
        (recovery.RECOVERY_WAIT_S, recovery.REPLACED_REPLICA_WAIT_S,
            "idempotent calls run again before other calls fail as lost"),
        (recovery.REPLACED_REPLICA_WAIT_S, liveness.LOST_AFTER_S,
            "a missing replica counts as lost sooner if it was replaced"),
        (heartbeat.SILENCE_TIMEOUT_S + CALLER_CONNECT_S, heartbeat.RESEND_WINDOW_S,
            "a replica stays until callers have queried the next router"),
        (heartbeat.SILENCE_TIMEOUT_S + CALLER_CONNECT_S, recovery.FORWARDED_OUTCOME_RETENTION_S,
            "a caller may query again for a forwarded outcome"),
        (connection.DEAD_PEER_TIMEOUT_S + liveness.REPLICA_RECONNECT_GRACE_S,
         OUTCOME_RETENTION_S,
            "an outcome outlasts a dead connection that nobody has noticed"),
        (recovery.GUARANTEED_RETENTION_S + dispatch_log_remote.FETCH_TIMEOUT_S, OUTCOME_RETENTION_S,
            "a replica's BUSY proves that a call hasn't run"),
        (OUTCOME_RETENTION_S, open_calls.ENDED_CALL_TTL_S,
            "a router knows an ended call while a replica keeps the outcome"),
        (OUTCOME_RETENTION_S, router_session.STREAM_RECONNECT_TIMEOUT_S,
            "a caller waits for the rest of a stream as long as the replica keeps it"),
        (runner.CALL_RETENTION_S, liveness.MAX_DETACHED_S,
            "calls of jobs go on as long as the job service requests"),
        (2 * claim.CLAIM_RENEWAL_INTERVAL_S, claim.LOCAL_CLAIM_TTL_S,
            "one late renewal loses no claim on jobs"),
        (claim.LOCAL_CLAIM_TTL_S, store.CLAIM_TTL_S,
            "a job service drops its calls before another one takes them over"),
    ],
    "direct calls": [
        (slot.HEARTBEAT_INTERVAL_S, direct_call.HEARTBEAT_TIMEOUT_S,
            "a working replica isn't silent"),
        (direct.CONNECT_TIMEOUT_MS / 1000, direct_call.PROBE_TIMEOUT_S,
            "after connecting there is time for the first reply"),
        (direct_call.RECONNECT_TIMEOUT_S, slot.RECONNECT_GRACE_S,
            "a replica waits while its caller queries the outcome"),
        (direct_call.PROBE_TIMEOUT_S, idle_peers.IDLE_PEER_TTL_S,
            "a draining replica notifies all callers that may still send a call"),
        (direct_call.OWN_STACK_WAIT_S, direct_call.NAME_TIMEOUT_S,
            "another stack's function may reply before a name is unknown"),
    ],
    "a call ends at its deadline": [
        (log.MAX_STALL_S, worker_events.OUTPUT_TIMEOUT_S,
            "a blocked log drops output before the replica stops waiting"),
        (worker_events.OUTPUT_TIMEOUT_S, slot.WORKER_EXIT_TIMEOUT_S,
            "an error has the worker's last output"),
        (worker_events.OUTPUT_TIMEOUT_S, open_calls.OUTCOME_GRACE_S,
            "the replica's error reaches the router"),
        (no_isolation.STOP_TIMEOUT_S, open_calls.OUTCOME_GRACE_S,
            "so does the error for a handler that goes on"),
        (open_calls.OUTCOME_GRACE_S, deadlines.GRACE_PERIOD_S,
            "the router's error reaches the caller"),
        (deadlines.GRACE_PERIOD_S, base.CANCEL_TIMEOUT_S,
            "the outcome of a cancelled call reaches its thread"),
        (deadlines.GRACE_PERIOD_S, call.CANCEL_TIMEOUT_S,
            "`funker call` gets it after Ctrl-C"),
    ],
    "a replica ends": [
        (continuous_program.STOP_GRACE_S, slot.WORKER_EXIT_TIMEOUT_S,
            "a call's own web server may end in order"),
        (RUNNING_APP.stop_timeout, shared_process_starter.shutdown_timeout(RUNNING_APP),
            "so may a lasting web server"),
        (OUTCOME_RETENTION_S, defaults.STOP_GRACE_S,
            "a replica holds its last outcome for the usual time"),
        (RUNNING_APP.drain_timeout + slot.WORKER_EXIT_TIMEOUT_S + OUTCOME_RETENTION_S
         + RUNNING_APP.stop_timeout, DEPLOYED_APP.stop_grace,
            "a web server has its stop timeout even after the longest drain"),
        (replica.ROUTER_WAIT_S + main_loop.LINGER_MS / 1000 + worker_events.OUTPUT_TIMEOUT_S,
            service_reader._DEFAULT_GRACE_PERIOD_S,
            "a replica has exited before Docker kills it"),
        (replica.KILLED_EXIT_DELAY_S, defaults.LOAD_FAILURE_DELAY_S,
            "a replica that was killed is replaced sooner than a broken one"),
    ],
    "health checks": [
        (periodic_check.RECOVERY_INTERVAL_S + loop.SNAPSHOT_INTERVAL_S, restarts.PREFLIGHT_STABLE_S,
            "replicas that recover together with the preflight aren't restarted"),
    ],
    "the controller ends": [
        (router_server.SHUTDOWN_GRACE_S + router_server.LINGER_MS / 1000,
         stop_grace_period("router"),
            "the router forwards its last outcomes"),
        (loop.SHUTDOWN_TIMEOUT_S, stop_grace_period("reconciler"),
            "the reconciler finishes its last calls"),
        (collector.FINAL_FETCH_TIMEOUT_S + 2 * jobs_server.SHUTDOWN_TIMEOUT_S,
         stop_grace_period("jobs"),
            "the job service finishes its last calls and releases its claim"),
        (GATEWAY_SHUTDOWN_S, forked_module.GRACE_PERIOD_S,
            "the gateway finishes its requests without Docker"),
        (GATEWAY_SHUTDOWN_S + listener.SHUTDOWN_EXTENSION_S, stop_grace_period("gateway"),
            "and on a swarm, while another gateway serves"),
        (other_gateways.RESPONSE_TIMEOUT_S, listener.STOP_ACCEPTING_LEAD_S,
            "an unreachable gateway doesn't hide one that serves"),
        (shortest_duration("grace_period", CADDY), shortest_duration("stop_grace_period:", CADDY),
            "Caddy finishes its requests"),
        (GATEWAY_SHUTDOWN_S, shortest_duration("lb_try_duration", CADDY),
            "new requests wait in Caddy for the next gateway"),
    ],
    "what has stopped is noticed": [
        (watchdog.REPORT_INTERVAL_S, loop.JOB_SERVICE_REPORT_TIMEOUT_S,
            "the reconciler checks no job service that reports"),
        (watchdog.REPORT_INTERVAL_S, health_reports.REPORT_TTL_S,
            "a report counts until the next one"),
        (watchdog.CHECK_INTERVAL_S + watchdog.REPORT_INTERVAL_S,
         function_conditions.DOWN_THRESHOLD_S,
            "one slow check isn't an outage"),
        (loop.POLL_INTERVAL_S, deadlocks.STUCK_AFTER_S,
            "the autoscaler may start replicas before calls count as stuck"),
    ],
    "queries get replies": [
        (base.LONG_POLL_S, long_polls.MAX_LONG_POLL_S,
            "a router holds a long poll for as long as its client requests"),
        (jobs.LONG_POLL_S, job_requests.MAX_LONG_POLL_S,
            "so does the job service"),
        (job_requests.MAX_LONG_POLL_S, defaults.DEFAULT_CALL_DEADLINE_S,
            "a request for a job's result ends before the gateway gives up"),
        (2 * outbox.SETTLE_INTERVAL_S, call_requests.MAX_RECORD_DELAY_S,
            "the dashboard waits until a new call is stored"),
        (loop.POLL_INTERVAL_S + router_link.REPLY_TIMEOUT_S, keys._CONTROLLER_TIMEOUT_S,
            "a command waits until the router knows a new key"),
        (deploy_requests.IMAGE_WAIT_S, builtin_calls.CALL_TIMEOUT_S,
            "clients of the gateway get the error for a misspelled image"),
        (router_session.TAKEOVER_WAIT_S, app.FIRST_LIST_TIMEOUT_S,
            "a request to a new gateway outlasts a router's failover"),
        (cache_refresh.ROUTER_QUERY_TIMEOUT_S, on_demand_tls._READ_TIMEOUT_S,
            "Caddy may ask about a name that is new"),
        (process._START_TIMEOUT_S + router_session.ROUTER_WAIT_S + router_session.QUERY_TIMEOUT_S,
            client._REPLY_TIMEOUT_S,
            "a relay that finds no router reports it"),
        (deadlines.GRACE_PERIOD_S, client._OUTCOME_GRACE_S,
            "a relay sends the outcome of an overdue call"),
        (deadlines.GRACE_PERIOD_S + (direct.LINGER_MS + threaded.LINGER_MS) / 1000,
         client._SHUTDOWN_TIMEOUT_S,
            "a relay cancels its calls before it is removed"),
    ],
    "HTTP connections": [
        (CADDY_IDLE_TIMEOUT_S, client_connection.KEEP_ALIVE_TIMEOUT_S,
            "Caddy sends no request over a connection that the gateway closes"),
        (streaming.HEARTBEAT_INTERVAL_S, NGINX_READ_TIMEOUT_S,
            "nginx sees that a response is still streaming"),
        (server_handler.KEEP_ALIVE_TIMEOUT_S, SERVER_KEEP_ALIVE_S,
            "no request meets a web server that closes its connection"),
        (client_connection.WRITE_TIMEOUT_S, OUTCOME_RETENTION_S,
            "the gateway drops a client that doesn't read, and not the replica"),
        (parser.READ_TIMEOUT_S, OUTCOME_RETENTION_S,
            "nor does the replica drop a client that doesn't send"),
    ],
    "deploys": [
        (defaults.DEFAULT_LOAD_TIMEOUT_S, tasks._MAX_LOAD_TIME_S,
            "a replica that ends while it loads counts as failed"),
        (tasks._MAX_LOAD_TIME_S, tasks.PROGRESS_TIMEOUT_S,
            "a deploy waits for a handler that loads slowly"),
        (defaults.DEFAULT_LOAD_TIMEOUT_S, shortest_duration("start_period:", STACKS),
            "so does Docker in a stack"),
        (defaults.LOAD_FAILURE_DELAY_S, shortest_duration("monitor:", STACKS),
            "Docker sees a broken version end during a stack's update"),
        (loop.POLL_INTERVAL_S + connection.KEY_REJECTED_BACKOFF_MAX_S + REPLICA_CONNECT_S,
         rollout._REGISTRATION_TIMEOUT_S,
            "a new replica registers before a local deploy ends"),
        (tasks.PROGRESS_TIMEOUT_S, fleet_client._TIMEOUT_S,
            "a request by key reports why it failed"),
        (deploy_requests.PROGRESS_WAIT_S, fleet_client._TIMEOUT_S,
            "a deploy by key goes on while the controller has nothing to report"),
        (tasks.PROGRESS_TIMEOUT_S, housekeeping._UNUSED_KEY_MIN_AGE_S,
            "a function's key stays until the function is there"),
        (fleet_client._TIMEOUT_S,
         min(content.UNUSED_GRACE_S, snapshot.UNUSED_SNAPSHOT_TTL_S, unused_images.MIN_AGE_S),
            "so do its files, source and image"),
        (DEPLOYED_APP.stop_grace, key_grace_period.KEY_RETENTION_S,
            "old replicas finish their calls with the former key"),
        (heartbeat.MAX_SILENCE_TIMEOUT_S, key_grace_period.RECONNECT_WINDOW_S,
            "they reach a new router with this key"),
        (heartbeat.MAX_SILENCE_TIMEOUT_S, apply_up.JOBS_READY_TIMEOUT_S,
            "`funker up` waits until the job service has found the router"),
        (stop_grace_period("gateway") + heartbeat.MAX_SILENCE_TIMEOUT_S,
         component_update.REPLICA_TIMEOUT_S,
            "and until an old replica has stopped, and the new one has found the router"),
        (component_update.REPLICA_TIMEOUT_S, component_update.REPLICA_DELAY_S,
            "`funker up` rolls a broken replica back before the swarm stops the next one"),
    ],
}  # fmt: skip


@pytest.mark.parametrize(
    ("shorter", "longer"),
    [
        pytest.param(shorter, longer, id=f"{group}: {reason}")
        for group, rows in ORDER.items()
        for shorter, longer, reason in rows
    ],
)
def test_one_time_limit_is_shorter_than_another(shorter: float, longer: float) -> None:
    assert shorter < longer
