"""The `local` backend: runs functions as processes on this machine, without Docker.

backend             the `Backend` implementation, used by CLI commands
fleet               the `Fleet` implementation, used by the reconciler
agent, agent_api    the background daemon, and its socket API
supervisor          runs the replicas of all functions
restart_policy      decides which replicas of a function to start and stop (pure)
process             one replica's process
rollout             rolling updates and restarts
preflight           tests a change in a replica that gets no calls
one_off             runs a release command, or that of `funker exec`
install             `funker up` and `down`, and the controller's processes
forked_module       runs a controller process as a fork of the agent
caddy               runs Caddy, for HTTPS
controller_keys     key files of the controller and of functions
hash_seeds          derives each function's hash seed
temporary           a temporary controller for a single command
temporary_owners    removes the temporary functions of commands that were killed
state, paths        the state directory: functions' desired state, and everything else on disk
store               versions, keys, and projects' secrets and configs in that directory
function_secrets    user-created secrets
secret_replacement  rolls out a new value of a secret
orphans             cleans up the processes and files of a killed agent
builder             builds snapshots, which take the place of images
restore             reinstalls a snapshot's missing interpreter and packages
backup              backups and restores of the state directory
logs                functions' log files
controller_log      rotates the controller's log

Commands write the desired state to files, and the agent reads it. Nothing else outlives the agent:
replicas, the router and the reconciler detect its exit and shut down.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Mapping

from funker.backends.local import paths


def is_running(environ: Mapping[str, str]) -> bool:
    """Whether the user's local controller is up. Takes less than a millisecond."""
    path = paths.agent_socket(paths.root(environ))
    with socket.socket(socket.AF_UNIX) as sock:
        try:
            sock.connect(path)
        except OSError:  # no socket, or a stale one from a killed agent
            return False
    return True


def temporary_state_directories() -> list[str]:
    """Return the state directories of this user's running temporary controllers."""
    import tempfile
    from pathlib import Path

    roots = sorted(Path(tempfile.gettempdir()).glob(f"{paths.TEMPORARY_PREFIX}*"))
    with contextlib.suppress(OSError):  # one of them has just ended
        own = [str(root) for root in roots if root.lstat().st_uid == os.getuid()]
        return [root for root in own if is_running({"FUNKER_STATE_DIR": root})]
    return []
