"""Starts and stops the local controller, and connects to the router.

The agent, a background daemon, runs the controller's other processes.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Set
from dataclasses import replace
from typing import IO

from funker.backends.errors import BackendError, ControllerFailed, ControllerStalled, NoController
from funker.backends.local import agent_api, orphans
from funker.backends.local.install import saved_settings
from funker.backends.local.install.requirements import check_requirements
from funker.backends.local.install.saved_settings import OFF, UpOptions
from funker.backends.local.paths import GATEWAY
from funker.backends.local.state import AgentRunning, StateDirectory
from funker.client.caller_settings import max_body
from funker.client.transport.threaded import Routed
from funker.images.runtime import current_version, program_version
from funker.progress_log import report_progress
from funker.protocol.errors import RouterUnavailable
from funker.protocol.key_files import Keys, router_keys
from funker.protocol.messages import Pong
from funker.protocol.status import FunctionStatus, RouterStatus

#: Lines of the controller's log to include in an error.
_ERROR_TAIL_LINES = 10
#: A disk with less free space counts as full.
_FULL_DISK_BYTES = 1024 * 1024
#: How long to wait for the router's first reply after it starts.
_ROUTER_START_TIMEOUT_S = 20.0
#: How long to wait for the previous agent's gateway to release the port.
_PORT_RELEASE_TIMEOUT_S = 5.0
#: How long to wait for Caddy to listen. The previous Caddy may still hold the ports.
_CADDY_START_TIMEOUT_S = 5.0
_POLL_INTERVAL_S = 0.02
#: How long to wait for gateways to return their idle reservations on a draining replica.
_RESERVATION_RETURN_WAIT_S = 0.25
#: States of replicas that can accept calls, now or after their current ones.
_SERVING_STATES = ("free", "busy")


def up(
    state: StateDirectory,
    *,
    environ: Mapping[str, str],
    options: UpOptions | None = None,
    parent: int | None = None,
) -> list[str]:
    """Start the agent unless it is running, and wait until the router responds.

    Replaces an agent from another release or with other options; in-flight calls continue under the
    new one. Without `options`, functions have no URLs, and no options are saved. The agent exits
    when the other end of the pipe `parent` closes.

    Raises `StateUnusable`, or `ControllerFailed` with the agent's output.
    """
    check_requirements()
    state.create()
    new_options = options or UpOptions.temporary(OFF, environ)
    status = agent_status(state)
    old_options = saved_settings.read(state) if options else new_options
    changes = []
    if status is not None:
        if status["leaving"]:
            raise ControllerFailed(
                "the local controller is shutting down",
                hint="Try again when `funker down` is done.",
            )
        if needs_restart(status, old_options, new_options):
            report_progress("restarting the local controller: its version or settings have changed")
            # The agent's children detect the kill and exit. Replicas and the gateway first finish
            # their calls through the next router. A graceful shutdown could deadlock: the agent
            # would wait for replicas that are calling functions without replicas.
            changes.append(_stop_agent(state, status["pid"], signal.SIGKILL))
            status = None
    port_timeout_s = 0.0
    if status is None:
        report_progress("starting the local controller")
        if any(state.run.glob(f"{GATEWAY}*")):
            port_timeout_s = _PORT_RELEASE_TIMEOUT_S
        _start(state, new_options.environment(environ), parent)
        status = agent_api.send_request(state, "status")
        changes.append(f"started the local controller (process {status['pid']}) for {state.root}")
    wait_for_router(state, timeout_s=_ROUTER_START_TIMEOUT_S)
    if options is None:
        return changes
    changes += _listen(state, options, old_options, timeout_s=port_timeout_s)
    if options.https:
        port = _wait_for_https(state)
        if changes:
            host = "localhost" if port == 443 else f"localhost:{port}"
            changes.append(f"functions have HTTPS: https://{host}/function/NAME")
    return changes


def needs_restart(status: agent_api.Status, old: UpOptions, new: UpOptions) -> bool:
    """Whether the running agent has another version or other settings."""
    return status.get("program") != program_version() or new.settings != old.settings


def agent_status(
    state: StateDirectory, functions: list[str] | None = None
) -> agent_api.Status | None:
    """Return the agent's status, or None if no agent runs. Raises `ControllerStalled`."""
    try:
        return agent_api.send_request(state, "status", functions=functions)
    except NoController:
        return None


def kill_stalled_agent(state: StateDirectory) -> list[str]:
    """Kill the agent if it doesn't respond. Return a line if it was killed."""
    try:
        agent_status(state)
    except ControllerStalled:
        stopped = _stop_agent(state, _lock_holder_pid(state), signal.SIGKILL)
        return [f"{stopped}, which wasn't responding"]
    return []


def _stop_agent(state: StateDirectory, pid: int, signum: signal.Signals) -> str:
    """Signal the agent, and wait until it has exited and the next agent can start."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, signum)
    with state.translate_errors(), state.lock.open("r") as file:
        fcntl.flock(file, fcntl.LOCK_EX)  # blocks until the agent has exited
    with contextlib.suppress(ChildProcessError):  # reap the agent if it is our child
        os.waitpid(pid, 0)
    return f"stopped the local controller (process {pid})"


@contextlib.contextmanager
def stopped(state: StateDirectory) -> Iterator[IO[str]]:
    """Stop the controller as for a restart, and yield the lock that keeps another from starting.

    Busy replicas keep running, and deliver their results to the next controller.
    """
    if status := agent_status(state):
        report_progress("stopping the local controller")
        _stop_agent(state, status["pid"], signal.SIGKILL)
    with state.acquire_agent_lock() as lock:
        orphans.OrphanedProcesses(state).wait(skip_draining=True)
        yield lock


def require_current(function: str, environ: Mapping[str, str]) -> None:
    """Raise `ControllerFailed` if the controller's runtime is from another release."""
    with contextlib.suppress(NoController):  # the next controller has the current runtime
        status = agent_api.send_request(StateDirectory.of(environ), "status")
        if status["version"] != current_version():
            raise ControllerFailed(
                f"{function} uses the local controller's runtime, which is from another release",
                hint="`funker up` replaces it with this release's.",
            )


def _listen(
    state: StateDirectory, options: UpOptions, old_options: UpOptions, *, timeout_s: float
) -> list[str]:
    """Move the gateway to the address in `options`, and save them. Return a line per change.

    Raises `ControllerFailed` if the address was given explicitly and is in use. Functions then keep
    their URLs.
    """
    previous_address = agent_api.send_request(state, "status")["http"]["address"]
    address = options.address
    problem = _request_listen(state, address, timeout_s=timeout_s)
    if not problem:
        saved_settings.write(state, replace(options, http=address or OFF))
        if address == previous_address:
            return []
        if not address:
            return ["functions have no URLs any more"]
        return [f"functions have URLs: http://{address}/function/NAME"]
    saved_settings.write(state, replace(options, http=old_options.http))
    if not previous_address and old_options.http and old_options.address != address:
        _request_listen(state, old_options.address, timeout_s=timeout_s)
    current_address = agent_api.send_request(state, "status")["http"]["address"]
    url_status = (
        f"functions stay at http://{current_address}"
        if current_address
        else "functions have no URLs"
    )
    suggestion = f"Another port: `funker up --http {int(address.rpartition(':')[2]) + 1}`"
    if not options.http:  # the default address: not an error
        return [f"{url_status}: {address}: {problem}. {suggestion}"]
    raise ControllerFailed(f"{url_status}: {address}: {problem}", hint=f"{suggestion}.")


def _request_listen(state: StateDirectory, address: str, *, timeout_s: float) -> str:
    """Tell the gateway to listen at `address`. Return the error, or an empty string on success.

    Retries for `timeout_s`, because the previous controller's gateway may still hold the port.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        will_retry = time.monotonic() < deadline
        status = agent_api.send_request(state, "http", address=address, will_retry=will_retry)
        problem = str(status["http"]["refused"])
        if not (problem and will_retry):
            return problem
        time.sleep(_POLL_INTERVAL_S)


def _wait_for_https(state: StateDirectory) -> int:
    """Wait until Caddy accepts connections, and return its port. Raises `ControllerFailed`."""
    deadline = time.monotonic() + _CADDY_START_TIMEOUT_S
    while True:
        status = agent_api.send_request(state, "status")
        port = status["https"]["port"]
        if not status["http"]["address"]:
            raise ControllerFailed(
                "HTTPS needs the gateway, which has no address",
                hint="`funker up --http 8081` gives the gateway another port.",
            )
        if status["https"]["running"]:
            with contextlib.suppress(OSError):
                socket.create_connection(("127.0.0.1", port), 1.0).close()
                return int(port)
        if time.monotonic() > deadline:
            break
        time.sleep(_POLL_INTERVAL_S)
    if problem := status["https"]["refused"]:
        raise ControllerFailed(
            f"functions have no HTTPS: {problem}",
            hint="Ports below 1024 may need root. Choose others: `FUNKER_HTTPS_PORT=8443 "
            "FUNKER_REDIRECT_PORT=8000 funker up`, or turn HTTPS off: `funker up --no-https`.",
        )
    raise ControllerFailed(f"Caddy doesn't start:\n{_log_tail(state)}")


def down(state: StateDirectory) -> list[str]:
    """Stop the agent and all other processes, and wait until they have exited."""
    if not state.lock.exists():
        return []
    changes = []
    try:
        lock = state.acquire_agent_lock()
    except AgentRunning:
        pid = _lock_holder_pid(state)
        report_progress("waiting for replicas to finish")
        changes.append(_stop_agent(state, pid, signal.SIGTERM))
        lock = state.acquire_agent_lock()
    with lock, state.translate_errors():
        orphaned = orphans.OrphanedProcesses(state)
        if orphaned:
            report_progress("waiting for the orphaned processes of a killed controller")
            changes.append(
                f"cleaned up after a controller that was killed ({len(orphaned)} processes)"
            )
            orphaned.terminate()
            orphaned.wait()
        elif not changes and state.controller.exists():
            changes.append("cleaned up after a controller that was killed")
        with state.backup_lock(exclusive=True):  # a backup cleans up after its reconciler's exit
            orphans.clear(state)
        lock.truncate(0)
    return changes


def begin_shutdown(state: StateDirectory) -> None:
    """Start the agent's shutdown, so that a following `down` kills the replicas immediately."""
    with contextlib.suppress(NoController, ControllerStalled, ProcessLookupError):
        status = agent_api.send_request(state, "status")
        os.kill(status["pid"], signal.SIGTERM)
        while not agent_api.send_request(state, "status")["leaving"]:
            time.sleep(_POLL_INTERVAL_S)


def _start(state: StateDirectory, environ: Mapping[str, str], parent: int | None) -> None:
    reader, writer = os.pipe()
    descriptors = {"FUNKER_READY": writer}
    if parent is not None:
        descriptors["FUNKER_PARENT"] = parent
    try:
        with state.translate_errors():
            state.agent_log.write_bytes(b"")
            log = state.agent_log.open("ab")  # appending lets a rotation truncate the file
        with log:
            agent = subprocess.Popen(
                # -P: never import a funker.py or zmq.py from the current directory.
                [sys.executable, "-P", "-m", "funker.backends.local.agent"],
                cwd=state.root,
                env={
                    **environ,
                    "FUNKER_STATE_DIR": str(state.root),
                    **{name: str(descriptor) for name, descriptor in descriptors.items()},
                },
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=tuple(descriptors.values()),
                start_new_session=True,
            )
        os.close(writer)
        writer = -1
        with os.fdopen(reader, closefd=False) as file:
            ready = file.readline()
    finally:
        os.close(reader)
        if writer >= 0:
            os.close(writer)
    if ready:
        agent.returncode = 0  # suppresses the ResourceWarning about a running child
        return
    agent.wait()
    if _other_is_up(state):
        return
    raise ControllerFailed(f"the local controller doesn't come up:\n{_log_tail(state)}")


def _log_tail(state: StateDirectory) -> str:
    lines = state.agent_log.read_text(errors="replace").splitlines()[-_ERROR_TAIL_LINES:]
    if shutil.disk_usage(state.agent_log).free < _FULL_DISK_BYTES:  # the log can't say so
        lines.append(f"No space is left on the disk of {state.agent_log.parent}.")
    return "\n".join(lines)


def _other_is_up(state: StateDirectory) -> bool:
    """Whether a concurrent `up` has started an agent. Waits for that agent's first response."""
    while True:
        with contextlib.suppress(NoController, ControllerStalled):
            agent_api.send_request(state, "status")
            return True
        try:
            state.acquire_agent_lock().close()
        except AgentRunning:
            time.sleep(_POLL_INTERVAL_S)  # there is no notification for the new socket
        else:
            return False


def _lock_holder_pid(state: StateDirectory) -> int:
    """Return the process ID in the lock file. Raises `BackendError` if there is none."""
    match = re.fullmatch(r"process (\d+)\s*", state.lock.read_text())
    if match is None:
        raise BackendError(f"an unknown process holds {state.lock}", hint="Try again.")
    return int(match[1])


class LocalRouter(Routed):
    """A connection to the router of one state directory. Local replicas accept no direct calls.

    Without `keys`, the connection uses the router's own key, which may also call `funker.*`. Raises
    `FunkerError` for an invalid key file.
    """

    def __init__(self, state: StateDirectory, keys: Keys | None = None) -> None:
        keys = keys or router_keys(str(state.router_key)).as_client
        super().__init__(state.router_endpoint, keys=keys, max_body=max_body())

    def ping(self, function: str) -> Pong:
        status = self.functions().get(function)
        if status is None:
            return Pong(number=0, function=function, state="absent")
        if status.failing:
            return Pong(number=0, function=function, state="failed", message=status.failing)
        return Pong(number=0, function=function, state="idle" if status.free else "busy")

    def functions(self) -> dict[str, FunctionStatus]:
        return RouterStatus.from_json(self.query("status")).functions


@contextlib.contextmanager
def connected(state: StateDirectory, keys: Keys | None = None) -> Iterator[LocalRouter]:
    router = LocalRouter(state, keys)
    try:
        yield router
    finally:
        router.close()


def wait_for_router(state: StateDirectory, *, timeout_s: float) -> None:
    """Wait until the router responds. Raises `RouterUnavailable` after `timeout_s`."""
    deadline = time.monotonic() + timeout_s
    with connected(state) as router:
        while True:
            try:
                router.query("status")
                return
            except RouterUnavailable:
                if time.monotonic() > deadline:
                    raise


def wait_for_replica(
    state: StateDirectory, function: str, *, old_replicas: Set[str], timeout_s: float
) -> None:
    """Wait at most `timeout_s` until traffic has moved to a new replica of the function.

    That is when a new replica has registered with the router, and neither the router nor a gateway
    sends anything more to `old_replicas`, which may still be finishing calls. Replicas register
    again if the router restarts.
    """
    deadline = time.monotonic() + timeout_s
    reservations_returned_at = float("inf")
    with connected(state) as router:
        while time.monotonic() < deadline:
            try:
                status = router.functions().get(function)
            except RouterUnavailable:
                continue
            # Wait for the reconciler to send the triggers, or the function would miss events.
            if status and status.triggers is not None:
                old = [replica for replica in status.replicas if replica.replica in old_replicas]
                serving = {
                    replica.replica
                    for replica in status.replicas
                    if replica.state in _SERVING_STATES
                }
                if serving - old_replicas and all(replica.leaving for replica in old):
                    reservations_returned_at = min(
                        reservations_returned_at, time.monotonic() + _RESERVATION_RETURN_WAIT_S
                    )
                    if not old or time.monotonic() >= reservations_returned_at:
                        return
            time.sleep(_POLL_INTERVAL_S)
