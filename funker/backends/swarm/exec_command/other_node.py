"""Runs a command on another node, whose containers the engine can't reach. See `runner`."""

from __future__ import annotations

import contextlib
import inspect
import json
import os
import signal
from collections.abc import Iterator
from concurrent.futures import Future

import zmq

from funker.backends.errors import BackendError
from funker.backends.models import OneOffCommand
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.exec_command import runner
from funker.backends.swarm.exec_command.runner import Channel, in_thread
from funker.backends.swarm.exec_command.streams import raw_terminal
from funker.backends.swarm.exec_command.task import (
    StartFailed,
    service_spec,
    through_runtime,
    wait_for_task,
)
from funker.backends.swarm.relay.process import relay_network, start_on_network
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.references import image_config
from funker.backends.swarm.temporary_service import running
from funker.images.dockerfiles.runtime_dockerfile import RELOCATABLE_PYTHON, REPLICA_LAUNCHER
from funker.images.runtime import SECRET_SUPPORT
from funker.images.web_image import has_relocatable_runtime
from funker.protocol.defaults import DEFAULT_STOP_TIMEOUT_S

_NOT_FOUND_STATUS = 127
#: Runs the Python that the launcher names. The first one on the function's PATH may lack pyzmq.
_FIND_PYTHON = f"""
while read -r word python _; do
    [ "$word" = exec ] && exec "$python" -I "$@"
done < {REPLICA_LAUNCHER}
exit {_NOT_FOUND_STATUS}
"""
_PROGRAM = ["-c", inspect.getsource(runner)]


def run(engine: Engine, function: Service, command: OneOffCommand, own_id: str) -> int:
    network_id = relay_network(function, engine.api.networks())
    public_key, secret_key = (key.decode() for key in zmq.curve_keypair())
    with _runner(engine, function, public_key, own_id) as (task, python, (port, setting)):
        is_supported = setting == SECRET_SUPPORT
        command = through_runtime(command, function, python, is_supported=is_supported)
        endpoint = f"tcp://{_address(task, network_id)}:{port}"
        arguments = ["python3", "-I", *_PROGRAM, "bridge", endpoint]
        bridge = start_on_network(engine, function, arguments, {runner.KEY_VARIABLE: secret_key})
        with contextlib.closing(bridge):
            chunks = (data for stream, data in bridge.blocks() if stream == runner.STDOUT)
            return _execute(Channel(chunks, bridge.write), command)


@contextlib.contextmanager
def _runner(
    engine: Engine, function: Service, public_key: str, own_id: str
) -> Iterator[tuple[Task, list[str], list[str]]]:
    """Start the runner, and yield its task, its Python, and the values in its log line.

    This engine may not have the image, so each place where an image can have Python is tried.
    """
    pythons = [RELOCATABLE_PYTHON, ["/bin/sh", "-c", _FIND_PYTHON, "sh"], ["python3", "-P"]]
    if (config := image_config(engine, function["Spec"])) and not has_relocatable_runtime(config):
        pythons.remove(RELOCATABLE_PYTHON)
    for python in pythons:
        arguments = [*python, *_PROGRAM, "runner", public_key]
        spec = service_spec(function, arguments, f"node.id!={own_id}")
        with running(engine, spec, wait=True) as service:
            try:
                task = wait_for_task(engine, service, lambda: _announcement(engine, service))
            except StartFailed as error:
                if error.exit_status == _NOT_FOUND_STATUS and python != pythons[-1]:
                    continue
                if error.exit_status and (lines := _log(engine, service)):
                    error.add_hint(f"Its last output: {lines[-1]}")
                raise
            yield task, python, _announcement(engine, service)
            return


def _log(engine: Engine, service: Service) -> list[str]:
    lines = logs.read(engine, service, follow=False, tail=None, since=None)
    return [line.text for line in lines if line.task]


def _announcement(engine: Engine, service: Service) -> list[str]:
    lines = map(str.split, _log(engine, service))
    return next((words[1:] for words in lines if words[:1] == [runner.LISTENING]), [])


def _address(task: Task, network_id: str) -> str:
    return next(
        attachment["Addresses"][0].partition("/")[0]
        for attachment in task["NetworksAttachments"]
        if attachment["Network"]["ID"] == network_id
    )


def _execute(channel: Channel, command: OneOffCommand) -> int:
    """Threads do all I/O, so that no signal interrupts a frame."""
    request = {
        "arguments": [*command.arguments],
        "variables": dict(command.variables),
        "terminal_size": os.get_terminal_size(1) if command.has_terminal else None,
        "stop_signal": command.stop_signal,
        "stop_timeout_s": DEFAULT_STOP_TIMEOUT_S,
    }
    channel.send(runner.START, json.dumps(request).encode())
    status: Future[int] = Future()

    def receive() -> None:
        try:
            status.set_result(_copy_output(channel))
        except Exception as error:  # noqa: BLE001 - the main thread raises it
            status.set_exception(error)

    def resize(size: os.terminal_size) -> None:
        in_thread(channel.send, runner.RESIZE, json.dumps(size).encode())

    with raw_terminal(resize) if command.has_terminal else contextlib.nullcontext():
        in_thread(_copy_input, channel)
        in_thread(receive)
        try:
            return status.result()
        except BrokenPipeError:  # as in `funker exec ... | head`
            return 128 + signal.SIGPIPE
        except KeyboardInterrupt:
            channel.send(runner.STOP)
            status.exception()  # waits for the command's last output
            raise


def _copy_input(channel: Channel) -> None:
    with contextlib.suppress(OSError):  # stdin is closed
        while data := os.read(0, runner.CHUNK_BYTES):
            channel.send_chunk(runner.STDIN, data)
    channel.send(runner.STDIN)


def _copy_output(channel: Channel) -> int:
    for kind, data in channel.frames():
        if kind == runner.EXIT:
            return data[0]
        # Unbuffered, because Python aborts if a thread holds the lock of `sys.stdout` at its exit.
        runner.write_all(kind, data)
        channel.send(runner.ACK)
    raise BackendError(
        "lost the connection to the command's node, so its result is unknown, and its output may "
        "be incomplete",
        hint="The command stops without a connection. Check `funker nodes` before you repeat it.",
    )
