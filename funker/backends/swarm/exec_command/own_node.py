"""Runs a command on the engine's own node.

The swarm can't attach to a task before it starts, and so would lose its first output. The task
therefore only waits, and the command is an `exec` in its container. A second `exec`, the lifeline,
reads from a connection of this process. When that closes, even because of a kill, the lifeline
stops the command and ends the task. The reconciler then removes the service.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Mapping
from typing import Any

import docker.errors

from funker.backends.models import OneOffCommand
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.exec_command.streams import CommandStreams, raw_terminal
from funker.backends.swarm.exec_command.task import service_spec, through_runtime, wait_for_task
from funker.backends.swarm.relay.process import AttachedStream
from funker.backends.swarm.rollout.release_command import warn_of_databases
from funker.backends.swarm.services.tasks import POLL_INTERVAL_S
from funker.backends.swarm.temporary_service import running
from funker.images.dockerfiles.runtime_dockerfile import RELOCATABLE_PYTHON
from funker.images.runtime import sets_secret_variables
from funker.images.web_image import has_relocatable_runtime
from funker.protocol.defaults import DEFAULT_STOP_TIMEOUT_S

#: The task. It ends with the lifeline's connection, or if there is none after a minute.
_WAIT = """
import signal, socket
for signum in (signal.SIGINT, signal.SIGHUP):
    signal.signal(signum, signal.SIG_IGN)
listener = socket.socket(socket.AF_UNIX)
listener.bind("\\0funker-exec")
listener.listen()
listener.settimeout(60)
listener.accept()[0].recv(1)
"""
#: Its arguments are the stop signal and the stop timeout. -1 means the container's other processes.
_LIFELINE = """
import os, socket, sys, time
task = socket.socket(socket.AF_UNIX)
while task.connect_ex("\\0funker-exec"):
    time.sleep(0.02)
sys.stdin.buffer.read()
os.kill(-1, int(sys.argv[1]))
time.sleep(float(sys.argv[2]))
"""


def run(
    engine: Engine,
    function: Service,
    command: OneOffCommand,
    config: Mapping[str, Any],
    own_id: str,
) -> int:
    """`config` is that of the function's image."""
    python = RELOCATABLE_PYTHON if has_relocatable_runtime(config) else ["python3", "-I"]
    command = through_runtime(command, function, python, is_supported=sets_secret_variables(config))
    spec = service_spec(function, [*python, "-c", _WAIT], f"node.id=={own_id}")
    with running(engine, spec, wait=True) as service:
        container = wait_for_task(engine, service)["Status"]["ContainerStatus"]["ContainerID"]
        stop = [str(int(command.stop_signal)), str(DEFAULT_STOP_TIMEOUT_S)]
        api = engine.api
        created = api.exec_create(container, [*python, "-c", _LIFELINE, *stop], stdin=True)
        lifeline = AttachedStream(api.exec_start(created["Id"], socket=True))
        with contextlib.closing(lifeline):
            status = _execute(engine, container, command, lifeline)
        warn_of_databases(engine, spec, container)
        return status


def _execute(
    engine: Engine, container: str, command: OneOffCommand, lifeline: AttachedStream
) -> int:
    api = engine.api
    exec_id = api.exec_create(
        container,
        [*command.arguments],
        stdin=True,
        tty=command.has_terminal,
        environment=dict(command.variables),
    )["Id"]
    attached = api.exec_start(exec_id, socket=True, tty=command.has_terminal)
    streams = CommandStreams(attached, has_terminal=command.has_terminal)

    def resize(size: os.terminal_size) -> None:
        with contextlib.suppress(docker.errors.APIError):  # the command has exited
            api.exec_resize(exec_id, height=size.lines, width=size.columns)

    terminal = raw_terminal(resize) if command.has_terminal else contextlib.nullcontext()
    with contextlib.closing(streams), terminal:
        streams.forward_input()
        try:
            streams.forward_output()
        except BrokenPipeError:  # as in `funker exec ... | head`
            return 128 + signal.SIGPIPE
        except KeyboardInterrupt:
            lifeline.close()
            streams.forward_output()
            raise
    while (state := api.exec_inspect(exec_id))["Running"]:
        time.sleep(POLL_INTERVAL_S)
    return int(state["ExitCode"])
