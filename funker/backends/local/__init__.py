"""The backend `local`: runs functions as processes of this machine, without Docker.

backend            the commands' side
fleet              the reconciler's side
agent, agent_api   the process in the background, and requests to it
supervisor         runs the replicas of all functions
replica_restarts   decides which replicas of a function to start and stop (pure)
process            one replica's process
rollout            deploys a new version
control_plane      `funker up` and `down`
controller_process, forked_module
                   the controller's processes
caddy, caddy_process
                   Caddy, for HTTPS
controller_keys    keys of the controller and of functions
up_options         the options of `funker up`
temporary          a controller for one command
state, paths       the state directory: functions' desired state, and everything else on disk
file_store         versions, contents of projects and created keys in that directory
function_secrets   secrets that people make for functions
secret_replacement gives functions a new value of a secret
trial              tries a change in a replica that gets no calls
leftovers          processes and files of a killed agent
snapshot           copies of functions' files
restore            installs missing interpreters and packages of a snapshot
runtime_files      the runtime for replicas
dependencies, python_environment, node_environment
                   requirements and build tools of functions
dockerfile_reader  the command in a function's Dockerfile
logs               output of functions

Commands write the desired state to files, and the agent reads it. Nothing else outlives the agent:
replicas, router and reconciler notice its end and exit.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping

from funker.backends.local import paths


def running(environ: Mapping[str, str]) -> bool:
    """Whether the user's local controller is up. Takes less than a millisecond."""
    path = paths.agent_socket(paths.root(environ))
    with socket.socket(socket.AF_UNIX) as sock:
        try:
            sock.connect(path)
        except OSError:  # no socket, or one of a killed agent
            return False
    return True
