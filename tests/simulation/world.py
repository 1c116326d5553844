"""A simulated cluster of callers, routers, replicas and a reconciler.

Their state machines are the real ones. The network, the handlers, the engine and the clock are
simulated, all from a single seed. The tests choose which events and faults occur.
"""

from __future__ import annotations

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

from funker.backends.models import DeployedFunction
from funker.client.transport import router_session
from funker.protocol import heartbeat, retry_policy
from funker.protocol.call_ledger import Identity
from funker.protocol.call_record import CallRecord
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import (
    Ack,
    Bye,
    Call,
    Error,
    Message,
    Ping,
    Pong,
    Result,
    decode,
    encode,
)
from funker.protocol.status import RouterStatus
from funker.reconciler.commands import Command, SetReplicas
from funker.reconciler.planner import Planner
from funker.router.core import events
from funker.router.core.functions.access import Access
from funker.router.core.functions.catalogue import Catalogue, ReconcilerReports
from funker.router.core.router import Router
from funker.router.core.state.dispatch_log import ABANDONED, NOT_DISPATCHED, Dispatch
from funker.router.core.state.liveness import MAX_SEND_DELAY_S
from funker.router.core.state.open_calls import Phase
from funker.spec import CallPolicy, ScalePolicy
from funker_runtime import events as runtime
from funker_runtime.replica import State
from tests.deployed import deployed
from tests.simulation.simulated import BaseSimulatedReplica, SimulatedClock, replica_settings

FUNCTIONS = ("add", "sub")
#: Seconds for which a closing router still forwards messages.
SHUTDOWN_GRACE_S = 0.3
#: How likely a call in a quick world is slow, streams its result, or streams its body.
RARE_CALL_RATE = 0.01
#: Calls in a quick world are made in bursts, at this interval.
BURST_INTERVAL_S = 0.3
#: Errors of a handler that may lead to a retry.
HANDLER_ERRORS = ("function_error", "function_crashed", "function_timeout")


class World(SimulatedClock):
    def __init__(
        self,
        seed: int,
        *,
        fault_rate: float,
        deadline: float,
        may_hang: bool = True,
        router_wait: float = float("inf"),
        call_policies: Mapping[str, retry_policy.CallPolicy] | None = None,
        handler_failure_rate: float | None = None,
        quick: bool = False,
    ) -> None:
        super().__init__(seed, fault_rate=fault_rate)
        #: Whether the network and nearly all calls are so quick that the router prefetches.
        self.quick = quick
        self.rare_call_rate = RARE_CALL_RATE
        #: The settings of all replicas. With None, each has random ones.
        self.settings = replica_settings("none", 1) if quick else None
        #: What the routers have logged.
        self.records: list[CallRecord] = []
        #: The calls that have waited in a replica for its slot.
        self.prefetched: set[str] = set()
        # The functions' policies, and how likely a handler fails.
        self.call_policies = call_policies or {}
        self.handler_failure_rate = (
            0.1 * fault_rate if handler_failure_rate is None else handler_failure_rate
        )
        # How many replicas should run, and which of their slots are taken, or will be.
        self.wanted: Counter[str] = Counter()
        self.task_slots: defaultdict[str, set[int]] = defaultdict(set)
        self.reconciler: SimulatedReconciler | None = None
        # How many routers there were; by function, how many routed calls run, and the most that
        # ever ran at once.
        self.routers_started = 0
        self.running: Counter[str] = Counter()
        self.max_running: Counter[str] = Counter()
        self.deadline = deadline
        self.may_hang = may_hang
        # Seconds that callers wait for a router.
        self.router_wait = router_wait
        self.epochs = itertools.count(1)
        self.replica_numbers = itertools.count(1)
        self.routers: list[SimulatedRouter] = []
        self.replicas: list[SimulatedReplica] = []
        self.callers: list[SimulatedCaller] = []
        self.direct_callers: dict[bytes, DirectCaller] = {}
        self.direct_call_ids: set[str] = set()
        self.started: Counter[str] = Counter()
        # By call, the received chunks of the result, and the complete result of the last run.
        self.received: defaultdict[str, bytes] = defaultdict(bytes)
        self.streamed: dict[str, bytes] = {}
        # Streamed request bodies.
        self.uploads: dict[str, bytes] = {}
        #: How likely both the router and the replica are killed just after a dispatch.
        self.double_kill_rate = 0.0
        #: How likely a router is suspended before logging or sending a dispatch.
        self.suspend_rate = 0.0
        self.dispatch_logs = SimulatedDispatchLogs(self)

    def latency(self) -> float:
        if self.quick:
            return self.random.choice([0.0002, 0.001])
        return self.random.choice([0.0002, 0.001, 0.001, 0.02, 0.3 * self.fault_rate])

    def uniform(self, low: float, high: float) -> float:
        return self.random.uniform(low, high)

    def policy_of(self, call: Call) -> retry_policy.CallPolicy:
        policy = self.call_policies.get(call.function, retry_policy.CallPolicy())
        return policy._replace(idempotent=policy.idempotent or call.idempotent)

    def scale(self, function: str, replicas: int) -> None:
        """Have so many replicas run: the engine starts new ones, or ends the last ones."""
        self.wanted[function] = replicas
        task_slots = self.task_slots[function]
        while len(task_slots) < replicas:
            task_slot = next(n for n in itertools.count(1) if n not in task_slots)
            task_slots.add(task_slot)
            self.after(self.uniform(0.02, 0.3), lambda p=task_slot: self.start_replica(function, p))  # type: ignore[misc]
        for task_slot in sorted(task_slots, reverse=True)[: len(task_slots) - replicas]:
            task_slots.remove(task_slot)
            for replica in self.replicas:
                if (replica.function, replica.task_slot) == (function, task_slot):
                    self.after(self.latency(), lambda r=replica: r.feed(runtime.Terminate()))  # type: ignore[misc]

    def start_replica(self, function: str, task_slot: int) -> None:
        existing = {r.task_slot for r in self.replicas if r.function == function}
        if task_slot in self.task_slots[function] and task_slot not in existing:
            self.new_replica(function, task_slot)

    def new_replica(self, function: str, task_slot: int) -> SimulatedReplica:
        return SimulatedReplica(self, function, task_slot)

    def new_access(self) -> Access:
        """Return the access control of a new router."""
        return Access()

    def peer_id(self, name: bytes) -> bytes:
        """Return the routing id of a router's client."""
        return name

    def catalogue(self) -> Catalogue:
        return Catalogue(
            dict.fromkeys((*FUNCTIONS, *self.call_policies), ()), policies=self.call_policies
        )

    def run(self, until: float) -> None:
        while self.schedule and self.schedule[0][0] <= until:
            self.now, _, then = heapq.heappop(self.schedule)
            then()
        self.now = until

    @property
    def settled(self) -> bool:
        return all(caller.settled for caller in self.callers)


class SimulatedDispatchLogs:
    """The dispatch logs of all routers, by epoch.

    A log on another node must be fetched. The copy takes a moment, and lacks later entries.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.by_epoch: dict[str, dict[str, Dispatch]] = {}
        self._remote_epochs: set[str] = set()
        self._copies: dict[str, tuple[float, dict[str, Dispatch]]] = {}

    def lose(self) -> None:
        """Lose the node of all routers so far."""
        self.by_epoch = {}

    def move(self) -> None:
        """Start the next router on another node."""
        self._remote_epochs |= set(self.by_epoch)

    def recipients(self, id: str) -> set[bytes]:
        """Return the replicas that got the call."""
        return {entries[id].peer for entries in self.by_epoch.values() if id in entries}

    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:
        dispatches = [self._find(epoch, id, after) for epoch in routers]
        if ABANDONED in dispatches:
            return ABANDONED
        known = [dispatch for dispatch in dispatches if dispatch is not None]
        if len(known) < len(dispatches):
            return None
        latest = max(known, key=lambda dispatch: dispatch.at, default=NOT_DISPATCHED)
        return latest if latest.peer else NOT_DISPATCHED

    def is_completed(self, id: str) -> bool:
        here = [
            entries for epoch, entries in self.by_epoch.items() if epoch not in self._remote_epochs
        ]
        return any(entries[id].completed for entries in here if id in entries)

    def _find(self, epoch: str, id: str, after: float) -> Dispatch | None:
        entries = self.by_epoch.get(epoch)
        if epoch in self._remote_epochs and entries is not None:
            copied_at, entries = self._copies.get(epoch, (float("-inf"), {}))
            if copied_at < after:
                self.world.after(self.world.uniform(0.01, 1), lambda: self._copy(epoch))
                return None
        return None if entries is None else entries.get(id, NOT_DISPATCHED)

    def _copy(self, epoch: str) -> None:
        if epoch in self.by_epoch:
            self._copies[epoch] = (self.world.now, dict(self.by_epoch[epoch]))


class RouterConnection:
    """A connection between a client and a router: two ordered streams."""

    def __init__(self, world: World, dealer: Dealer, router: SimulatedRouter) -> None:
        self.world, self.dealer, self.router = world, dealer, router
        self.broken = False
        self._arrival = {"up": 0.0, "down": 0.0}

    def send(self, direction: str, message: Message) -> None:
        world, message = self.world, decode(encode(message))  # an unreadable message doesn't arrive
        if self.broken:
            return
        if world.injects_fault(0.02):
            self.sever()
            return
        if world.injects_fault(0.02):  # frozen for a while, both ways
            thaw = world.now + world.uniform(0.3, 6)
            self._arrival = {direction: max(at, thaw) for direction, at in self._arrival.items()}
        at = self._arrival[direction] = max(self._arrival[direction], world.now + world.latency())
        world.after(at - world.now, lambda: self._arrive(direction, message))

    def _arrive(self, direction: str, message: Message) -> None:
        if self.broken:
            return
        if direction == "up":
            self.router.on_message(self, message)
        elif self.dealer.connection is self:
            self.dealer.receive(message)

    def sever(self) -> None:
        """Break the connection, and lose all messages on their way.

        Each end notices soon, or only by the silence.
        """
        if self.broken:
            return
        self.broken = True
        world = self.world
        if not world.injects_fault(0.3):
            world.after(world.latency(), lambda: self.dealer.lost(self))
        wait = world.uniform(0, 8) if world.injects_fault(0.3) else world.latency()
        world.after(wait, lambda: self.router.lost(self))


class Dealer:
    """A client's socket, which reconnects when it notices a broken connection.

    Messages wait while there is no connection. The client is notified of changes a moment later,
    so its messages until then reach the next router. An `immediate` dealer sends nothing meanwhile.
    """

    def __init__(
        self,
        world: World,
        peer: bytes,
        *,
        immediate: bool,
        connected: Callable[[], None],
        receive: Callable[[Message], None],
        disconnected: Callable[[], None] = lambda: None,
    ) -> None:
        self.world, self.peer = world, world.peer_id(peer)
        self.receive = receive
        self.connection: RouterConnection | None = None
        self._immediate = immediate
        self._is_up = False
        self._connected = connected
        self._disconnected = disconnected
        self._unsent: list[Message] = []
        self._dials = 0
        self._closed = False
        # How often the client has dropped its connection, and when it learns of the last change.
        self._redials = 0
        self._notified_at = 0.0
        #: Until when the client reaches no router.
        self.partitioned_until = 0.0
        self._dial()

    def partition(self, seconds: float) -> None:
        """Cut the client's node off from the routers."""
        self.partitioned_until = self.world.now + seconds
        if self.connection is not None:
            self.connection.sever()

    def send(self, message: Message) -> bool:
        if self._immediate and not self._is_up:
            return False
        if self.connection is not None:
            self.connection.send("up", message)
        else:
            self._unsent.append(message)
        return True

    def redial(self) -> None:
        """Reconnect, and drop all unsent messages."""
        connection, self.connection, self._unsent = self.connection, None, []
        self._redials += 1
        self._is_up = False
        if connection is not None:
            connection.sever()
        self._dial()

    def close(self, *, flushed: bool) -> None:
        self._closed = True
        connection, self.connection = self.connection, None
        if connection is None:
            return
        if flushed:
            wait = max(connection._arrival["up"] - self.world.now, 0) + 1e-6
            self.world.after(wait, connection.sever)
        else:
            connection.sever()

    def lost(self, connection: RouterConnection) -> None:
        if self.connection is connection:
            self.connection = None
            self._notify(self._disconnected, is_up=False)
            self._dial()

    def _notify(self, callback: Callable[[], None], *, is_up: bool) -> None:
        world, redials = self.world, self._redials
        self._notified_at = max(
            self._notified_at, world.now + world.random.choice([0, 0, 0.001, 0.05])
        )

        def notify() -> None:
            if redials == self._redials and not self._closed:
                self._is_up = is_up
                callback()

        world.after(self._notified_at - world.now, notify)

    def _dial(self) -> None:
        self._dials += 1
        self.world.after(
            self.world.uniform(0.001, 0.02), lambda dial=self._dials: self._connect(dial)
        )

    def _connect(self, dial: int) -> None:
        if self._closed or dial != self._dials:
            return
        if not self.world.routers or self.world.now < self.partitioned_until:
            self.world.after(self.world.uniform(0.05, 0.25), lambda: self._connect(dial))
            return
        router = self.world.random.choice(self.world.routers)
        connection = self.connection = RouterConnection(self.world, self, router)
        router.attach(connection)
        unsent, self._unsent = self._unsent, []
        for message in unsent:
            connection.send("up", message)
        self._notify(self._connected, is_up=True)


class SimulatedRouter:
    def __init__(self, world: World) -> None:
        self.world = world
        self.epoch = f"{next(world.epochs):032x}"
        self.machine = Router(
            epoch=self.epoch,
            now=world.now,
            access=world.new_access(),
            dispatch_log=world.dispatch_logs,
        )
        self._dispatch_log = world.dispatch_logs.by_epoch[self.epoch] = {}
        self.alive = True
        self.connections: dict[bytes, RouterConnection] = {}
        # What to log and send, and the earliest time of each retry.
        self._log_entries: list[events.LogDispatch] = []
        self._outbox: list[events.Send] = []
        self._decided_at = world.now
        self._not_before: dict[str, float] = {}
        self._reports = ReconcilerReports(first_version=self.machine.stamp)
        self._demand_at = 0.0
        self._sleeps_until = 0.0
        self._wake_at = float("inf")
        world.routers.append(self)
        world.routers_started += 1
        if world.call_policies and world.reconciler is None:
            wait = 0.0 if world.routers_started == 1 else world.uniform(0, 1)
            world.after(wait, self.load_catalogue)
        self._feed(events.Tick())

    def load_catalogue(self) -> None:
        """Take in the functions and their policies."""
        self._feed(self.world.catalogue())

    def attach(self, connection: RouterConnection) -> None:
        self.connections[connection.dealer.peer] = connection

    def lost(self, connection: RouterConnection) -> None:
        if self.connections.get(connection.dealer.peer) is connection:
            del self.connections[connection.dealer.peer]

    def on_message(self, connection: RouterConnection, message: Message) -> None:
        if not self.alive:
            return
        if self.world.now < self._sleeps_until:
            wait = self._sleeps_until - self.world.now
            self.world.after(wait, lambda: self.on_message(connection, message))
            return
        peer = connection.dealer.peer
        # The router reads a result's resource usage from the encoded header.
        header = encode(message)[1] if isinstance(message, Result) and message.process else b""
        self._feed(events.Received(peer, message, cast(Sequence[bytes], (message, header))))
        if isinstance(message, Error) and message.code in HANDLER_ERRORS and message.id is not None:
            self._record_backoff(message.id)

    def on_snapshot(self, body: bytes) -> dict[str, Any] | None:
        """Take in a snapshot, and return the status. Raises `ProtocolError` for stale changes."""
        if not self.alive or self.world.now < self._sleeps_until:
            return None
        catalogue = self._reports.update(body, self.world.now)
        self._feed(catalogue)
        listed = None if isinstance(catalogue, Catalogue) else catalogue.desired_replicas
        functions = self.machine.status(self.world.now, changed=listed)
        self._reports.add_to(functions)
        status = RouterStatus(epoch=self.epoch, functions=functions).to_json()
        return status | {"catalogue_version": self._reports.version}

    def sleep(self, seconds: float) -> None:
        self._sleeps_until = self.world.now + seconds

    def die(self) -> None:
        if self.alive:
            self.alive = False
            self.world.routers.remove(self)
            for connection in list(self.connections.values()):
                connection.sever()

    def stop(self) -> None:
        """Shut down gracefully: callers get a BYE, and their queued calls back."""
        if self.alive:
            self._queue_actions(self.machine.close(self.world.now))
            self.world.after(SHUTDOWN_GRACE_S, self.die)

    def _feed(self, event: events.Event) -> None:
        if not self.alive:
            return
        self._queue_actions(self.machine.on(event, self.world.now))
        if self.machine.has_demand:
            self.world.after(max(0.0, self._demand_at - self.world.now), self._report_demand)
        if (due := self.machine.wakeup()) < self._wake_at:
            self._wake_at = due
            self.world.after(max(due - self.world.now, 0), self._tick)

    def _queue_actions(self, actions: Sequence[events.Action]) -> None:
        """Send the messages a moment later, after everything else that arrives until then."""
        if not self._outbox:
            self._decided_at = self.world.now
            self.world.after(self.world.random.choice([0, 0, 0.0003, 0.002]), self._flush)
            self._maybe_suspend()
        for action in actions:
            if isinstance(action, events.Send):
                self._outbox.append(action)
            elif isinstance(action, events.LogDispatch):
                self._log_entries.append(action)
            elif isinstance(action, events.LogCall):
                self.world.records.append(action.record)

    def _maybe_suspend(self) -> None:
        if self.world.suspend_rate and self.world.random.random() < self.world.suspend_rate:
            self.sleep(self.world.uniform(0, 4))

    def _flush(self) -> None:
        """Like the real server: write the dispatch log, read the clock, then send."""
        if self.world.now < self._sleeps_until:
            self.world.after(self._sleeps_until - self.world.now, self._flush)
            return
        outbox, self._outbox = self._outbox, []
        for entry in self._log_entries:
            dispatch = Dispatch(entry.peer, self.world.now, entry.completed)
            self._dispatch_log[entry.id] = ABANDONED if entry.peer == ABANDONED.peer else dispatch
        self._log_entries = []
        late = self.world.now > self._decided_at + MAX_SEND_DELAY_S
        self._maybe_suspend()
        wait = max(0.0, self._sleeps_until - self.world.now)
        self.world.after(wait, lambda: self._deliver(outbox, late))

    def _deliver(self, outbox: Sequence[events.Send], late: bool) -> None:
        """Report failed sends after all other messages."""
        if not self.alive:
            return
        for action in [a for a in outbox if (late and a.call) or not self._send(a)]:
            self._queue_actions(
                self.machine.on(events.Unreachable(action.peer, action.call), self.world.now)
            )

    def _report_demand(self) -> None:
        if self.alive and self.machine.has_demand and self.world.now >= self._demand_at:
            self._demand_at = self.world.now + 0.1
            demanding = self.machine.take_demand(self.world.now)
            statuses = {name: status.to_json() for name, status in demanding.items()}
            if (reconciler := self.world.reconciler) is not None and not self.world.injects_fault(
                0.3
            ):
                self.world.after(self.world.latency(), lambda: reconciler.on_demand(statuses))

    def _record_backoff(self, id: str) -> None:
        """Record that a failed call may not be retried before the end of its backoff."""
        call = self.machine._open.get(id)
        if call is not None and call.phase is Phase.RETRYING:
            policy = self.world.call_policies[call.function]
            wait = retry_policy.backoff_delay(id, call.attempt - 1, policy.backoff)
            self._not_before.setdefault(f"{id}.{call.attempt}", self.world.now + wait)

    def _tick(self) -> None:
        self._wake_at = float("inf")
        if not self.alive:
            return
        if self.world.now < self._sleeps_until:
            self._wake_at = self._sleeps_until
            self.world.after(self._sleeps_until - self.world.now, self._tick)
        else:
            self._feed(events.Tick())

    def _send(self, action: events.Send) -> bool:
        message = action.message
        if not isinstance(message, Message):
            # Forwarded messages are objects here; messages for replicas are encoded.
            message = decode(message) if isinstance(message[0], bytes) else message[0]
        connection = self.connections.get(action.peer)
        if connection is None:
            return False
        if action.call:
            assert isinstance(message, Call)
            due = self._not_before.get(f"{message.id}.{message.attempt}", 0.0)
            assert self.world.now >= due - 1e-6, "retried too early"
        connection.send("down", cast(Message, message))
        if (
            action.call
            and self.world.double_kill_rate
            and self.world.random.random() < self.world.double_kill_rate
        ):
            self._kill_with_replica(action.peer)
        return True

    def _kill_with_replica(self, peer: bytes) -> None:
        """Kill this router within milliseconds, and its replica before it finds the next router."""
        world = self.world
        victim = next((one for one in world.replicas if one.dealer.peer == peer), None)
        if victim is not None and world.reconciler is None:
            world.after(world.uniform(0, 0.005), self.die)
            world.after(world.uniform(0, 0.05), lambda: victim._exit(flushed=False))
            world.after(world.uniform(0.1, 3), lambda: world.routers or SimulatedRouter(world))


class SimulatedReplica(BaseSimulatedReplica):
    def __init__(self, world: World, function: str, task_slot: int) -> None:
        number = next(world.replica_numbers)
        name = f"{function}.{task_slot}.{number}"
        identity = Identity(function, (function,), name, f"5e55{number:028x}")
        super().__init__(world, identity, world.settings)
        self.world, self.function, self.task_slot = world, function, task_slot
        # Routed calls by slot.
        self._running = Counter[int]()
        self._streams: dict[int, SimulatedStream] = {}
        # By slot, the call with a streamed body, and the bytes so far.
        self._bodies: dict[int, tuple[Call, bytes]] = {}
        self.dealer = Dealer(
            world,
            b"R%d" % number,
            immediate=True,
            connected=lambda: self.feed(runtime.RouterConnected()),
            receive=lambda message: self.feed(runtime.Received(runtime.ROUTER, message)),
        )
        if world.injects_fault(0.1):
            failed = runtime.LoadFailed("ImportError: no", "Traceback")
            world.after(world.uniform(0.02, 0.3), lambda: self.feed(failed))
        else:
            for slot in range(self._slots or 1):
                world.after(world.uniform(0.02, 0.3), lambda slot=slot: self.load(slot))  # type: ignore[misc]
        if self._slots and world.injects_fault(0.2):
            world.after(world.uniform(0, 5), lambda: self.feed(runtime.PoolDied("is dead", "")))
        if world.injects_fault(0.4):
            world.after(world.uniform(0, 5), lambda: self.feed(runtime.Terminate()))
        if world.injects_fault(0.15):
            world.after(world.uniform(0, 5), lambda: self._exit(flushed=False))
        world.replicas.append(self)

    def feed(self, event: runtime.Event) -> None:
        super().feed(event)
        self.world.prefetched.update(self.machine._waiting)

    def _send(self, peer: bytes, message: Message) -> bool:
        if peer == runtime.ROUTER:
            return self.dealer.send(message)
        self.world.direct_callers[peer].on_message(message)
        return True

    def _reconnect(self) -> None:
        self.dealer.redial()
        self.feed(runtime.PeerDisconnected(runtime.ROUTER))

    def _on_slot_freed(self, slot: int) -> None:
        self._count(slot, -1)

    def _count(self, slot: int, change: int) -> None:
        """Count a routed call that starts (1) or ends in this slot."""
        running = self._running[slot]
        self._running[slot] = max(0, running + change)
        self.world.running[self.function] += self._running[slot] - running

    def _handle(self, call: Call, slot: int) -> None:
        world = self.world
        world.started[call.id] += 1
        assert not world.received[call.id], "its caller has chunks of another run's result"
        assert call.function == self.function
        if call.id not in world.direct_call_ids:
            self._count(slot, 1)
        max_running = max(world.max_running[self.function], world.running[self.function])
        world.max_running[self.function] = max_running
        if call.upload:
            self._bodies[slot] = call, b""
            return
        self._run_handler(call, slot)

    def _feed_body(self, slot: int, data: bytes, *, last: bool) -> None:
        call, body = self._bodies[slot]
        self._bodies[slot] = call, body = call, body + data
        assert self.world.uploads[call.id].startswith(body)
        self.emit_after(self.world.uniform(0, 0.1), runtime.BodyConsumed(len(body), slot))
        if last:
            assert body == self.world.uploads[call.id]
            self._run_handler(call.replace(body=call.id.encode()), slot)

    def _run_handler(self, call: Call, slot: int) -> None:
        world = self.world
        took = world.random.choice([0.01, 0.1] if world.quick else [0.001, 0.01, 0.3, 1.5])
        if world.quick and world.random.random() >= world.rare_call_rate:
            took = 0.001
        if call.stream and world.random.random() < (world.rare_call_rate if world.quick else 0.7):
            self._streams[slot] = SimulatedStream(self, call, slot)
            return
        event: runtime.Returned | runtime.Raised | runtime.Died
        event = runtime.Returned("text/plain", call.body or b"", slot)
        if world.random.random() < world.handler_failure_rate:
            event = runtime.Died("exited with status 3", "", slot)
        elif world.random.random() < world.handler_failure_rate:
            event = runtime.Raised("ValueError: no", "ValueError", "Traceback", slot)
        elif world.may_hang and world.injects_fault(0.05):
            return
        self.finish_after(took, event)
        self.finish_after(took + 0.003, runtime.Died("exited with status 0", "said", slot))

    def _extend_window(self, slot: int, window_end: int) -> None:
        self._streams[slot].extend_window(window_end)

    def _exit(self, *, flushed: bool) -> None:
        if self.alive:
            self.alive = False
            self.dealer.close(flushed=flushed)
            world = self.world
            world.replicas.remove(self)
            world.running[self.function] -= self._running.total()
            world.after(
                world.uniform(0.02, 0.3), lambda: world.start_replica(self.function, self.task_slot)
            )


class SimulatedStream:
    """A worker that streams its result, and may fail or hang on the way."""

    def __init__(self, replica: SimulatedReplica, call: Call, slot: int) -> None:
        world = replica.world
        self.replica, self.slot = replica, slot
        self.data = world.streamed[call.id] = (call.body or b"") * world.random.randint(1, 6)
        self.at = self.window_end = 0
        self.is_waiting = True
        self.worker = replica._workers[slot]
        replica.emit_after(world.uniform(0, 0.1), runtime.ResultStreamStarted("text/plain", slot))

    def extend_window(self, window_end: int) -> None:
        self.window_end = window_end
        if self.is_waiting and self.at < window_end:
            self.is_waiting = False
            self.replica.world.after(0, self.send_next)

    def send_next(self) -> None:
        world, replica = self.replica.world, self.replica
        if replica._workers[self.slot] != self.worker or not replica.alive:
            return
        if self.at == len(self.data):
            replica.finish_after(0, runtime.Returned("text/plain", b"", self.slot))
            replica.finish_after(0.003, runtime.Died("exited with status 0", "said", self.slot))
        elif world.random.random() < world.handler_failure_rate / 3:
            replica.finish_after(0, runtime.Raised("ValueError: no", "ValueError", "", self.slot))
            replica.finish_after(0.003, runtime.Died("exited with status 0", "", self.slot))
        elif world.may_hang and world.injects_fault(0.02):
            return
        elif not (size := min(self.window_end - self.at, world.random.randint(1, 50))) > 0:
            self.is_waiting = True
        else:
            data = self.data[self.at : self.at + size]
            self.at += len(data)
            replica.feed(runtime.ResultChunk(data, self.slot))
            world.after(world.random.choice([0.0005, 0.003, 0.3]), self.send_next)


class SimulatedReconciler:
    """Observes the replicas, reports them to a router, and executes its planner's commands."""

    def __init__(self, world: World, policies: Mapping[str, ScalePolicy]) -> None:
        self.world, self.policies = world, policies
        self.planner = Planner()
        world.reconciler = self
        self.reconcile()

    def reconcile(self) -> None:
        world = self.world
        self._execute_with_status(
            self.planner.observe([self._observed(name) for name in FUNCTIONS], world.now)
        )
        world.after(0.5 if self.planner.is_urgent or not world.routers else 2.0, self.reconcile)

    def on_demand(self, statuses: Mapping[str, Mapping[str, Any]]) -> None:
        if self._execute(self.planner.on_demand(statuses, self.world.now)):
            self._report()

    def _observed(self, function: str) -> DeployedFunction:
        world = self.world
        policy = world.call_policies.get(function, retry_policy.CallPolicy())
        return deployed(
            name=function,
            wanted=world.wanted[function],
            running=sum(replica.function == function for replica in world.replicas),
            scale=self.policies.get(function),
            calls=CallPolicy(**{k: getattr(policy, k) for k in CallPolicy.model_fields}),
        )

    def _execute_with_status(self, commands: Sequence[Command]) -> None:
        if self._execute([*commands, *self.planner.on_status(self._report(), self.world.now)]):
            self._report()

    def _report(self) -> dict[str, Any] | None:
        world = self.world
        if not world.routers or world.injects_fault(0.1):
            return None
        router = world.random.choice(world.routers)
        try:
            status = router.on_snapshot(self.planner.snapshot(world.now, world.now))
        except ProtocolError:
            status = router.on_snapshot(self.planner.snapshot(world.now, world.now))
        if status is not None:
            self.planner.on_snapshot_confirmed(status)
        return status

    def _execute(self, commands: Sequence[Command]) -> bool:
        scaled = False
        for command in commands:
            if isinstance(command, SetReplicas) and self.world.injects_fault(0.1):
                self.planner.on_scale_failed(command.name, "the engine is away", self.world.now)
            elif isinstance(command, SetReplicas):
                self.world.scale(command.name, command.replicas)
                self.planner.on_scaled(command.name, command.replicas, self.world.now)
                scaled = True
        return scaled


class DirectCaller:
    """Makes a single direct call to any replica, and may disconnect before the end."""

    def __init__(self, world: World, number: int) -> None:
        self.world = world
        self.id = f"d1{number:030x}"
        world.direct_call_ids.add(self.id)
        self._peer = b"V%d" % number
        self._replica = world.random.choice(world.replicas) if world.replicas else None
        self._is_connected = True
        world.direct_callers[self._peer] = self
        if self._replica is not None:
            self._send(Ping(number=1))
            if world.injects_fault(0.3):
                world.after(world.uniform(0, 1), self._disconnect)

    def on_message(self, message: Message) -> None:
        if not self._is_connected:
            return
        match message:
            case Pong(number=1, state="idle", function=function, session=session):
                self._send(Call(id=self.id, function=function, session=session, body=b"visit"))
            case Bye(session=session):
                self._send(Ack(id=session))
            case Result(id=id) | Error(id=str(id)):
                assert id == self.id
                self._send(Ack(id=id))

    def _send(self, message: Message) -> None:
        self._feed(runtime.Received(self._peer, message))

    def _disconnect(self) -> None:
        self._is_connected = False
        self._feed(runtime.PeerDisconnected(self._peer))

    def _feed(self, event: runtime.Event) -> None:
        replica = self._replica
        assert replica is not None
        self.world.after(self.world.latency(), lambda: replica.feed(event))


class SimulatedCaller:
    def __init__(self, world: World, number: int) -> None:
        self.world = world
        self.alive = True
        self.calls: dict[str, Call] = {}
        self.outcomes: defaultdict[str, list[Result | Error]] = defaultdict(list)
        self.ended_at: dict[str, float] = {}
        self.late: list[str] = []
        self._deadlines: dict[str, float] = {}
        # How much of each large body was sent.
        self._uploaded_bytes: dict[str, int] = {}
        self._wake_at = float("inf")
        # Calls handed to a connection, and calls returned from it.
        self.sent_ids: set[str] = set()
        self.returned_unsent: set[str] = set()
        self.machine = router_session.RouterSession(world.now, wait_s=world.router_wait)
        self.dealer = Dealer(
            world,
            b"C%d" % number,
            immediate=False,
            connected=lambda: self.feed(heartbeat.Connected()),
            receive=self._receive,
            disconnected=lambda: self.feed(heartbeat.Disconnected()),
        )
        world.callers.append(self)

    @property
    def settled(self) -> bool:
        return not self.alive or all(id in self.outcomes for id in self.calls)

    def call(self, id: str, function: str, *, idempotent: bool) -> None:
        if not self.alive:
            return
        is_large = self.world.random.random() < (
            self.world.rare_call_rate if self.world.quick else 0.2
        )
        if is_large:
            self.world.uploads[id] = id.encode() * self.world.random.randint(1, 6)
        call = Call(
            id=id,
            function=function,
            deadline_ms=round(self.world.deadline * 1000),
            idempotent=idempotent,
            stream=self.world.random.choice([0, 0, 20, 500]),
            upload=is_large,
            body=b"" if is_large else id.encode(),
        )
        if self.world.injects_fault(0.1):
            wait = self.world.uniform(0, 2)
            self.world.after(wait, lambda: self.feed(router_session.CancelRequested(id)))
        self.submit(call)

    def submit(self, call: Call) -> None:
        self.calls[call.id] = call
        self._deadlines[call.id] = self.world.now + self.world.deadline
        self.feed(router_session.Submitted(call))

    def die(self) -> None:
        self.alive = False
        self.dealer.close(flushed=False)

    def feed(self, event: router_session.Event) -> None:
        if not self.alive:
            return
        for action in self.machine.on(event, self.world.now):
            self._do(action)
        if (due := self.machine.wakeup()) < self._wake_at:
            self._wake_at = due
            self.world.after(max(due - self.world.now, 0), self._tick)

    def _tick(self) -> None:
        self._wake_at = float("inf")
        self.feed(router_session.Tick())

    def _receive(self, message: Message) -> None:
        self.feed(router_session.MessageReceived(message))

    def _do(self, action: router_session.Action) -> None:
        match action:
            case router_session.SendToRouter(message):
                if isinstance(message, Call):
                    assert message.id not in self.outcomes
                    self.sent_ids.add(message.id)
                self.dealer.send(message)
            case router_session.Deliver(chunk):
                id, world = chunk.id, self.world
                assert chunk.at == len(world.received[id])
                world.received[id] += chunk.body or b""
                wanted = router_session.ResultRead(id, chunk.at + self.calls[id].stream + 20)
                world.after(world.uniform(0, 0.1), lambda: self.feed(wanted))
            case router_session.AdmitBody(id, _):
                if id not in self._uploaded_bytes:
                    self._uploaded_bytes[id] = 0
                    self._upload_chunk(id)
            case router_session.EndCall(id, outcome):
                self._end_call(id, outcome)
            case router_session.Reconnect():
                self.dealer.redial()

    def _end_call(self, id: str, outcome: Result | Error) -> None:
        self.outcomes[id].append(outcome)
        self.ended_at[id] = self.world.now
        if id not in self.sent_ids and isinstance(outcome, Error):
            assert outcome.retry_safe
            if outcome.code == "router_unavailable":
                self.returned_unsent.add(id)
        is_late = self.world.now > self._deadlines[id] + router_session.GRACE_PERIOD_S + 0.01
        if is_late and not self.world.received[id] and id not in self._uploaded_bytes:
            self.late.append(id)

    def _upload_chunk(self, id: str) -> None:
        """Send some of a large body; the rest follows."""
        body, at = self.world.uploads[id], self._uploaded_bytes[id]
        if id in self.outcomes or at > len(body):
            return
        data = body[at : at + self.world.random.randint(1, 50)]
        self._uploaded_bytes[id] += len(data) or 1
        self.feed(router_session.BodyRead(id, data, last=not data))
        self.world.after(
            self.world.random.choice([0.0005, 0.003, 0.3]), lambda: self._upload_chunk(id)
        )


def simulate(
    seed: int,
    *,
    replicas: int,
    callers: int,
    call_count: int,
    fault_rate: float,
    deadline: float,
    routers: Callable[[World], None],
    until: float,
    may_hang: bool = True,
    router_wait: float = float("inf"),
    call_policies: Mapping[str, retry_policy.CallPolicy] | None = None,
    handler_failure_rate: float | None = None,
    scale_policies: Mapping[str, ScalePolicy] | None = None,
    calls_over_s: float = 3.0,
    quick: bool = False,
) -> World:
    """Make calls during the first `calls_over_s` seconds, and run until all of them have ended.

    With `scale_policies` the reconciler chooses the number of replicas, starting with `replicas`.
    """
    world = World(
        seed,
        fault_rate=fault_rate,
        deadline=deadline,
        may_hang=may_hang,
        router_wait=router_wait,
        call_policies=call_policies,
        handler_failure_rate=handler_failure_rate,
        quick=quick,
    )
    routers(world)
    for n, function in enumerate(FUNCTIONS):
        world.scale(function, len(range(n, replicas, len(FUNCTIONS))))
    if scale_policies is not None:
        SimulatedReconciler(world, scale_policies)
    for n in range(callers):
        SimulatedCaller(world, n)
        if world.injects_fault(0.1):
            world.after(world.uniform(0, 4), world.callers[-1].die)
    for n in range(call_count):
        caller = world.random.choice(world.callers)
        function_count = len(FUNCTIONS) if scale_policies else min(replicas, len(FUNCTIONS))
        function = FUNCTIONS[world.random.randrange(function_count)]
        idempotent = world.random.random() < 0.3
        at = world.uniform(0, calls_over_s)
        world.after(
            at - at % BURST_INTERVAL_S if quick else at,
            lambda c=caller, n=n, f=function, i=idempotent: c.call(f"{n:032x}", f, idempotent=i),  # type: ignore[misc]
        )
    for n in range(world.random.choice([0, 3])):
        world.after(world.uniform(0, 4), lambda n=n: DirectCaller(world, n))  # type: ignore[misc]
    world.run(until=calls_over_s)
    while not world.settled and world.now < until:
        world.run(until=world.now + 1)
    return world


def check_invariants(world: World) -> None:
    """Check the invariants that hold after any fault."""
    assert all(
        world.started[direct_caller.id] <= 1 for direct_caller in world.direct_callers.values()
    )
    for caller in world.callers:
        assert not caller.late
        for id, call in caller.calls.items():
            outcomes, starts = caller.outcomes[id], world.started[id]
            policy = world.policy_of(call)
            assert policy.idempotent or starts <= 1, (id, starts)
            max_attempts = max(1 + policy.retries, retry_policy.REPLICA_LOST_MAX_ATTEMPTS)
            assert starts <= max_attempts * world.routers_started, "retried too often"
            assert len(outcomes) == (1 if caller.alive else len(outcomes)) <= 1, (id, outcomes)
            for outcome in outcomes:
                assert outcome.id == id
                received = world.received[id]
                assert world.streamed.get(id, b"").startswith(received)
                if isinstance(outcome, Result):
                    assert outcome.end == len(received)
                    wanted = world.streamed[id] if received else id.encode()
                    assert (received or outcome.body) == wanted
                    assert starts >= 1
                elif outcome.retry_safe:
                    assert starts == 0, outcome


def check_nothing_is_left(world: World) -> None:
    """Check that only the memory of ended calls remains, and that no slot is forgotten."""
    world.fault_rate = world.suspend_rate = world.double_kill_rate = 0.0
    quiet_by = world.now + 90  # a router may come after 30 s, and keeps unclaimed orphans for 35 s
    while (left := leftovers(world)) and world.now < quiet_by:
        if len(world.routers) > 1:
            world.routers[0].die()
        world.run(until=world.now + 1)
    assert not left


def leftovers(world: World) -> list[object]:
    """Return what the last router and the replicas still have of calls, and forgotten slots."""
    if len(world.routers) != 1:
        return [f"{len(world.routers)} routers"]
    (router,) = world.routers
    registry = router.machine._replicas
    left: list[object] = [*router.machine._open, *registry._orphans]
    left += [entry.status(world.now) for entry in registry if entry.calls or entry.orphans]
    if registry.budget.used or any(pool.inflight for pool in registry.pools.values()):
        left.append("calls that wait or run, by the router's count")
    free = {peer for pool in registry.pools.values() for peer in pool.free}
    for replica in world.replicas:
        peer, state = replica.dealer.peer, replica.machine.state
        if state not in (State.IDLE, State.BOOT, State.FAILED):
            left.append((peer, state))
        elif state is State.IDLE and peer not in free:
            left.append((peer, "is idle, and gets no calls"))
        elif state is State.IDLE:
            free_slots = sum(slot.is_free for slot in replica.machine._slots)
            if registry.require(peer).free != free_slots:
                left.append((peer, "has other places than the router knows"))
    return left
