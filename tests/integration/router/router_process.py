"""A router process, and peers with bare sockets."""

from __future__ import annotations

import contextlib
import itertools
import json
import secrets
import signal
import subprocess
import time

import zmq

from funker.protocol.key_files import Keys, enable_curve
from funker.protocol.messages import (
    Accept,
    Call,
    Ping,
    Pong,
    Query,
    Ready,
    Reply,
    Result,
    Snapshot,
    decode,
    encode,
)
from tests.limits import without_limits
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S
from tests.warm_python import Popen

#: Seconds by which rounding may raise an age in the router's status.
ROUNDING_S = 0.1
WORK = """
    import os, time
    from reporting import report

    def handle(n, wait_for="", size=0):
        with open("../ledger", "a") as ledger:
            ledger.write(f"{n}\\n")
        print("working on", n)
        report(f"started {n}")
        while wait_for and not os.path.exists("../" + wait_for):
            time.sleep(0.005)
        report(f"ended {n}")
        return n if not size else "x" * size
"""


class RouterProcess:
    """A router's process with its keys, and everything that a client needs."""

    def __init__(self, directory, environment, **variables):
        self.address = f"127.0.0.1:{free_port()}"
        self.context = zmq.Context()
        self.context.set(zmq.MAX_SOCKETS, 4096)
        router, client = zmq.curve_keypair(), zmq.curve_keypair()
        self.keys = Keys(router[0], *client)
        self.own_keys = Keys(router[0], *router)
        self.control = f"ipc://{directory}/control"
        self.client_file = key_file(
            directory / "client-key",
            ROUTER_PUBLIC=router[0],
            CLIENT_PUBLIC=client[0],
            CLIENT_SECRET=client[1],
        )
        router_file = key_file(
            directory / "router-key",
            ROUTER_PUBLIC=router[0],
            ROUTER_SECRET=router[1],
            CLIENT_PUBLIC=client[0],
        )
        self.variables = {"FUNKER_ROUTER": self.address, "FUNKER_KEY_FILE": str(self.client_file)}
        self._environment = {
            **environment,
            "FUNKER_LISTEN": f"tcp://{self.address}",
            "FUNKER_CONTROL": self.control,
            "FUNKER_ROUTER_KEY_FILE": str(router_file),
            "FUNKER_HANDOUTS": str(directory / "handouts"),
            **variables,
        }
        self._peers = []
        self.start()
        self._query_peer = self.connect()

    def start(self, *, without=()):
        """`without` names time limits, as for `without_limits`."""
        self.process = Popen(
            without_limits("funker.router", *without),
            env=self._environment,
            stderr=subprocess.PIPE,
        )
        first = self.process.stderr.readline().decode()
        assert "serving" in first, first + self.process.stderr.read().decode()

    def stop(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        rest = self.process.communicate(timeout=SHORT_TIMEOUT_S)[1].decode()
        assert not rest, rest
        return self.process.returncode

    def connect(self, keys=None, name=None):
        return self.connect_with_keys(keys or self.keys, name)

    def connect_with_keys(self, keys, name=None, endpoint=None):
        where = endpoint or f"tcp://{self.address}"
        self._peers.append(RawPeer(self.context, where, keys, name))
        return self._peers[-1]

    def connect_as_reconciler(self):
        return self.connect_with_keys(self.own_keys, endpoint=self.control)

    def send_catalogue(self, *keys, **functions):
        """Send a snapshot like the reconciler, and return the status."""
        catalogue = {"functions": functions, "keys": [key.to_json() for key in keys]}
        peer = self.connect_as_reconciler()
        peer.send(Snapshot(number=1, body=json.dumps(catalogue).encode()))
        return json.loads(peer.receive(Reply).body)

    def query(self, what, **fields):
        return self._query_peer.query(what, **fields)

    def wait_for_status(self, function, **expected):
        """Wait until the status of a function has these values, and return it."""
        deadline = time.monotonic() + SHORT_TIMEOUT_S
        status = None
        while time.monotonic() < deadline:
            status = self.query("status")["functions"].get(function)
            if status and {key: status[key] for key in expected} == expected:
                return status
            self._query_peer.socket.poll(10)
        raise TimeoutError(f"{function}: {status}, not {expected}")

    def close(self):
        if self.process.poll() is None:
            self.stop()
        for peer in self._peers:
            peer.close()
        self.context.term()


class RawPeer:
    """A bare DEALER: a caller, a replica, or an unauthorized peer."""

    def __init__(self, context, endpoint, keys, name):
        self.socket = context.socket(zmq.DEALER)
        self.socket.setsockopt(zmq.ROUTING_ID, name or b"G" + secrets.token_bytes(8))
        self.socket.setsockopt(zmq.RECONNECT_IVL, 10)
        enable_curve(self.socket, keys)
        self.monitor = self.socket.get_monitor_socket()
        self.monitor.rcvhwm = 0  # a full monitor blocks libzmq's thread, and with it `close`
        self.socket.connect(endpoint)
        self._numbers = itertools.count(1)

    def send(self, message):
        self.socket.send_multipart(encode(message))

    def try_to_send(self, *messages):
        """Send messages that the router may refuse. A refused peer has no connection any more."""
        self.socket.sndtimeo = 0
        with contextlib.suppress(zmq.Again):
            for message in messages:
                self.send(message)

    def receive(self, *kinds):
        deadline = time.monotonic() + SHORT_TIMEOUT_S
        while self.socket.poll(max(0, int((deadline - time.monotonic()) * 1000))):
            message = decode(self.socket.recv_multipart())
            if not kinds or isinstance(message, kinds):
                return message
        raise TimeoutError(f"no {' or '.join(kind.kind for kind in kinds)}")

    def gets_no_call(self, milliseconds):
        """Whether no call comes for so long. On a busy machine, heartbeats may come first."""
        return not any(isinstance(message, Call) for message in self._receive_all(milliseconds))

    def gets_nothing(self, milliseconds=0):
        """Whether only heartbeats come for so long."""
        return all(isinstance(message, Ping) for message in self._receive_all(milliseconds))

    def _receive_all(self, milliseconds):
        while self.socket.poll(milliseconds):
            yield decode(self.socket.recv_multipart())

    def query(self, what, **fields):
        """Repeat a query until there is a reply. A dying router loses queries."""
        for number in itertools.islice(self._numbers, 100):
            self.send(Query(number=number, what=what, **fields))
            while self.socket.poll(300):
                reply = decode(self.socket.recv_multipart())
                if isinstance(reply, Reply) and reply.number == number:
                    return json.loads(reply.body)
        raise TimeoutError("the router doesn't reply")

    def attach(self):
        self.send(Ping(number=0))
        self.send(Ping(number=0, echo=self.receive(Pong).stamp))
        self.receive(Pong)

    def wait_for_event(self, *events):
        """Wait for one of these events of the connection."""
        from zmq.utils.monitor import recv_monitor_message

        while self.monitor.poll(int(SHORT_TIMEOUT_S * 1000)):
            event = recv_monitor_message(self.monitor)["event"]
            if event in events:
                return event
        raise TimeoutError(f"none of {events}")

    def send_ready(self, function, session=None, **fields):
        session = session or secrets.token_hex(16)
        replica = f"{function}.guest"
        self.send(Ready(function=function, replica=replica, session=session, **fields))
        return session

    def handle_call(self, body=b"1"):
        """Like a replica, receive a call and send its result."""
        call = self.receive(Call)
        self.send(Accept(id=call.id))
        self.send(Result(id=call.id, body=body))
        return call

    def send_call(self, function, body=b"{}", **fields):
        """Like a caller, make a call."""
        fields = {"id": secrets.token_hex(16), "deadline_ms": 20_000} | fields
        self.send(Call(function=function, body=body, **fields))
        return fields["id"]

    def close(self):
        if not self.socket.closed:
            self.socket.disable_monitor()
            self.monitor.close()
            self.socket.close(linger=0)


def key_file(path, **keys):
    path.write_text("".join(f"{name}={key.decode()}\n" for name, key in keys.items()))
    return path
