"""The event loop of a replica's main process, which owns the sockets, signals and timers.

The loop turns messages, worker exits, signals and timeouts into events for the state machine in
`replica.py`, and executes the actions that it returns. The loop makes no decisions, and blocks only
in its poll, and briefly for a batch of calls (`isolation.call_batch`).
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import socket
import sys
import time
from typing import TYPE_CHECKING, NoReturn

import zmq

from funker.protocol.call_ledger import Identity
from funker.protocol.connection import new_context, receive, send, set_socket_limits
from funker.protocol.debug_log import step_log
from funker.protocol.defaults import LOAD_FAILURE_DELAY_S
from funker.protocol.errors import ProtocolError
from funker.protocol.key_files import client_keys
from funker.protocol.messages import Ack, Call, Error, Failed, Message, Ping, decode, encode
from funker.util.data_loss import loss_warning
from funker_runtime import health
from funker_runtime.events import (
    ROUTER,
    Action,
    AllowExit,
    CloseStreams,
    ConnectToGateway,
    DatabasesFound,
    Died,
    Event,
    Exit,
    ExtendWindow,
    FeedBody,
    Kill,
    Loaded,
    PeerDisconnected,
    Received,
    Reconnect,
    ReportUrlStatuses,
    ResultStreamStarted,
    Returned,
    RouterConnected,
    Send,
    Start,
    Terminate,
    Tick,
    WriteLog,
)
from funker_runtime.isolation.worker_events import OUTPUT_TIMEOUT_S, WARM_UP_ROUNDS
from funker_runtime.log import Log
from funker_runtime.replica import Replica, State
from funker_runtime.settings import Settings

if TYPE_CHECKING:
    from funker_runtime.hidden_values import HiddenValues
    from funker_runtime.isolation.base import Workers
    from funker_runtime.leases.gateway_connections import GatewayConnections
    from funker_runtime.parent_pipe import ParentPipe
    from funker_runtime.router_connection import RouterConnection
    from funker_runtime.storage.database_watch import DatabaseWatch
    from funker_runtime.streams import BodyStreams, ResultStreams

#: How long sent messages may take to flush before the process exits.
LINGER_MS = 1000


class MainLoop:
    """Drives the replica's state machine. `run` never returns: it exits the process."""

    def __init__(
        self,
        settings: Settings,
        identity: Identity,
        workers: Workers,
        log: Log,
        databases: DatabaseWatch,
        hidden: HiddenValues,
    ) -> None:
        self._databases = databases
        self._parent_pipe: ParentPipe | None = None
        if "FUNKER_LIFELINE" in os.environ:
            from funker_runtime.parent_pipe import open_parent_pipe

            self._parent_pipe = open_parent_pipe(os.environ)
        self._candidate = self._parent_pipe is not None and self._parent_pipe.candidate
        self._replica = Replica(
            identity,
            settings,
            now=time.monotonic(),
            supervised=self._parent_pipe is not None,
            health_check="" if self._parent_pipe else health.command(),
            mask=hidden.mask,
            mask_caller_error=hidden.mask_credentials,
            mask_status=hidden.mask_with_variables,
        )
        self._workers = workers
        self._log = log
        self._loaded = False
        self._log_step = step_log(identity.replica)
        self._signal_fd = _signal_descriptor()
        self._context = new_context()
        self._socket = _listen(self._context, settings)
        self._router: RouterConnection | None = None
        if settings.router:
            # Imported lazily, so that a replica without a router starts faster.
            from funker_runtime.router_connection import RouterConnection

            self._router = RouterConnection(settings.router, keys=client_keys(os.environ))
        # Created on the first streamed result and the first streamed body, respectively.
        self._result_streams: ResultStreams | None = None
        self._body_streams: BodyStreams | None = None
        # Created for the first lease.
        self._gateways: GatewayConnections | None = None
        self._poller = zmq.Poller()
        for source in (self._socket, self._signal_fd):
            self._poller.register(source, zmq.POLLIN)
        self._startup_reported = False  # see `_report_startup`
        self._health_socket: socket.socket | None = None
        if self._parent_pipe is not None:
            self._parent_pipe.send({"worker": workers.leader})
            self._poller.register(self._parent_pipe.fd, zmq.POLLIN)

    def run(self) -> NoReturn:
        self._warm_up()
        # Only now may the replica become idle. Any earlier, the warm-up would count as a caller,
        # and the replica would wait for its ACK before exiting.
        self._workers.watch(self._poller)
        if self._router is not None:
            self._router.watch(self._poller)
        while True:
            self._step()

    def _step(self) -> None:
        while self._gateways is not None and (disconnects := self._gateways.flush()):
            for disconnect in disconnects:
                self._dispatch(disconnect)
        now = time.monotonic()
        wakeup = min(self._replica.wakeup(), self._workers.wakeup(), self._databases.wakeup)
        if self._router is not None:
            wakeup = min(wakeup, self._router.wakeup())
        if self._result_streams is not None:
            wakeup = min(wakeup, self._result_streams.wakeup())
        ready = dict(self._poller.poll(int(min(max(wakeup - now, 0.0), 3600.0) * 1000) + 1))
        if self._signal_fd in ready:
            os.read(self._signal_fd, 64)
            self._dispatch(Terminate())
        if self._parent_pipe is not None and self._parent_pipe.fd in ready:
            self._poller.unregister(self._parent_pipe.fd)
            self._parent_pipe = None
            self._dispatch(Terminate(orphaned=True))
        for streams in (self._result_streams, self._body_streams):
            for stream_event in streams.events() if streams is not None else ():
                self._dispatch(stream_event)
        for event in self._workers.events(ready):
            if type(event) is Died and self._result_streams is not None:
                for chunk in self._result_streams.drain(event.slot):
                    self._dispatch(chunk)
            self._dispatch(event)
        if self._socket in ready:
            self._receive()
        for connections in (self._router, self._gateways):
            for event in connections.events(ready) if connections is not None else ():
                self._dispatch(event)
        if time.monotonic() >= self._replica.wakeup():
            self._dispatch(Tick())
        if now >= self._databases.wakeup:
            self._search_databases()

    def _search_databases(self) -> None:
        if (paths := self._databases.search()) is not None:
            watch = self._databases
            self._dispatch(DatabasesFound(paths, watch.directory, watch.host_directory))

    def _dispatch(self, event: Event) -> None:
        if not self._loaded and type(event) is Loaded:
            self._loaded = True
            gc.freeze()  # objects created so far live as long as the process
            gc.enable()
            self._search_databases()  # so that the deploy can warn
        if type(event) is ResultStreamStarted:
            self._start_result_stream(event)
        if self._log_step is not None:
            self._log_step(event)
        for action in self._replica.on(event, time.monotonic()):
            if self._log_step is not None:
                self._log_step(action)
            self._execute(action)
        if not self._startup_reported:
            self._report_startup()

    def _start_result_stream(self, started: ResultStreamStarted) -> None:
        if self._result_streams is None:
            from funker_runtime.streams import ResultStreams  # most replicas never need it

            self._enable_malloc_trim()
            self._result_streams = ResultStreams(self._poller)
        self._result_streams.begin(started.slot, started.source)

    def _start(self, start: Start) -> None:
        if not start.call.upload:
            self._workers.start(start, start.call.body or b"")
            return
        if self._body_streams is None:
            from funker_runtime.streams import BodyStreams

            self._enable_malloc_trim()
            self._body_streams = BodyStreams(self._poller)
        self._workers.start(start, self._body_streams.begin(start.slot))

    def _enable_malloc_trim(self) -> None:
        if self._result_streams is None and self._body_streams is None:
            from funker.util import malloc_trim

            malloc_trim.start_trimming()

    def _close_streams(self, slot: int) -> None:
        for streams in (self._result_streams, self._body_streams):
            if streams is not None:
                streams.close(slot)

    def _report_startup(self) -> None:
        """Report the outcome of loading once, to the parent process or to the health check."""
        match self._replica.state:
            case State.IDLE:
                self._startup_reported = True
                if self._parent_pipe is not None:
                    self._report_url_statuses()
                    self._parent_pipe.send({"state": "idle"})
                else:
                    self._health_socket = health.bind_socket()
            case State.FAILED:
                self._startup_reported = True
                if self._parent_pipe is not None:
                    self._log.flush(OUTPUT_TIMEOUT_S)  # the failed deploy quotes the output
                    self._parent_pipe.send({"state": "failed", **self._replica.failure})

    def _report_url_statuses(self) -> None:
        if self._parent_pipe is not None and self._replica.url_statuses is not None:
            self._parent_pipe.send({"url_statuses": self._replica.url_statuses})

    def _execute(self, action: Action) -> None:
        match action:
            case Send(peer, message):
                if not self._send(peer, message):
                    self._dispatch(PeerDisconnected(peer))
            case Start():
                self._start(action)
            case AllowExit(slot):
                self._workers.allow_exit(slot)
            case ExtendWindow(room, slot) if self._result_streams is not None:
                self._result_streams.extend_window(slot, room)
            case FeedBody(data, last, slot) if self._body_streams is not None:
                self._body_streams.feed(slot, data, last=last)
            case CloseStreams(slot):
                self._close_streams(slot)
            case Kill(slot, grace_until):
                self._workers.kill(slot, grace_until)
                self._close_streams(slot)  # the worker may be blocked on one of them
            case Reconnect() if self._router is not None:
                self._router.redial()
                self._dispatch(PeerDisconnected(ROUTER))
            case ConnectToGateway(peer, endpoint):
                self._connect_to_gateway(peer, endpoint)
            case WriteLog(text):
                self._log.message(f"funker: {text}\n")
                if self._parent_pipe is not None and self._replica.crash:
                    self._parent_pipe.send({"crash": self._replica.crash})
            case ReportUrlStatuses():
                self._report_url_statuses()
            case Exit(status):
                self._exit(status)

    # Peers

    def _receive(self) -> None:
        # At most 16 messages per iteration, so that a flood can't delay workers or signals.
        for _ in range(16):
            try:
                peer, *frames = receive(self._socket)
            except zmq.Again:
                return
            try:
                message = decode(frames)
            except ProtocolError as error:
                # Never reply to an ERROR with an ERROR: two confused peers would loop forever.
                if frames[:1] != [b"ERROR"]:
                    self._send(peer, Error(code=error.code, message=error.message))
                continue
            self._dispatch(Received(peer, message))

    def _connect_to_gateway(self, peer: bytes, endpoint: str) -> None:
        """After a failure, the first message to the peer reveals that it is gone."""
        with contextlib.suppress(ImportError, OSError, ValueError):  # some images have no `ssl`
            from funker_runtime.leases.gateway_connections import GatewayConnections

            self._gateways = self._gateways or GatewayConnections(self._poller)
            self._gateways.connect(peer, endpoint)

    def _send(self, peer: bytes, message: Message) -> bool:
        """Send a message. Return False if the peer is gone."""
        if peer == ROUTER:
            if self._candidate and isinstance(message, Failed):
                return True
            return self._router is not None and self._router.send(message)
        if self._gateways is not None and self._gateways.send(peer, message):
            return True
        try:
            send(self._socket, [peer, *encode(message)])
        except zmq.ZMQError as error:
            if error.errno in (zmq.EHOSTUNREACH, zmq.EAGAIN):
                return False
            raise
        return True

    # Startup and shutdown

    def _warm_up(self) -> None:
        """Warm up with a dummy call and PINGs to this replica while the handler is loading."""
        endpoint = self._socket.getsockopt_string(zmq.LAST_ENDPOINT)
        dealer = self._context.socket(zmq.DEALER)
        dealer.connect(endpoint)
        self._poller.register(dealer, zmq.POLLIN)
        _run_dummy_call()
        for number in range(WARM_UP_ROUNDS):
            dealer.send_multipart(encode(Ping(number=number)))
            while not dealer.poll(0):
                self._step()
            decode(dealer.recv_multipart())
        self._poller.unregister(dealer)
        dealer.close(linger=0)

    def _exit(self, status: int) -> NoReturn:
        if paths := self._databases.search():
            self._log.message(f"funker: {loss_warning(paths)}")
        if self._router is not None:
            self._router.close(linger=LINGER_MS)
        self._log.flush(OUTPUT_TIMEOUT_S)
        self._workers.close()
        self._context.destroy(linger=LINGER_MS)  # closes the warm-up's socket, too
        os._exit(status)


def _run_dummy_call() -> None:
    """Run the state machine and the codec through a dummy call, to speed up the first real call."""
    id = "0" * 32
    dummy = Replica(Identity("f", ("f",), "f.1", id), Settings(max_body=16), now=0.0)
    call = Call(id=id, function="f", session=id, body=b"{}")
    for event in (
        RouterConnected(),
        Loaded(),
        Received(ROUTER, decode(encode(call))),
        Returned(call.content_type, b"{}"),
        Received(ROUTER, decode(encode(Ack(id=id)))),
    ):
        for action in dummy.on(event, 0.0):
            if isinstance(action, Send):
                encode(action.message)


def _listen(context: zmq.Context[zmq.Socket[bytes]], settings: Settings) -> zmq.Socket[bytes]:
    sock = context.socket(zmq.ROUTER)
    sock.setsockopt(zmq.ROUTER_MANDATORY, 1)  # fail if the peer is gone
    sock.setsockopt(zmq.SNDHWM, 0)  # never drop an outcome
    set_socket_limits(sock, settings.max_body)
    deadline = time.monotonic() + LOAD_FAILURE_DELAY_S
    while True:
        try:
            sock.bind(settings.listen)
            return sock
        except zmq.ZMQError as error:
            # The previous replica may still be closing its socket, or the address may come up soon.
            # If the error is permanent, the wait prevents a tight restart loop.
            if time.monotonic() > deadline:
                print(f"funker: can't listen on {settings.listen}: {error}", file=sys.stderr)
                os._exit(1)
            time.sleep(0.05)


def _signal_descriptor() -> int:
    """Return a descriptor that becomes readable on SIGTERM and SIGINT."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer)
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda *_: None)
    return reader
