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
from funker_runtime import events as served
from funker_runtime.replica import State
from tests.deployed import deployed
from tests.simulation.simulated import SimulatedMachine, Time, replica_settings

FUNCTIONS = ("add", "sub")
#: Seconds for which an ending router still speaks.
GOODBYE_S = 0.3
#: How likely a call in a quick world is slow, streams its result, or streams its body.
RARELY = 0.01
#: Calls in a quick world are made in bursts, at this interval.
BURST_INTERVAL_S = 0.3
#: Errors of a handler that may lead to a retry.
FAILURES = ("function_error", "function_crashed", "function_timeout")


class World(Time):
    def __init__(
        self,
        seed: int,
        *,
        trouble: float,
        deadline: float,
        hang: bool = True,
        router_wait: float = float("inf"),
        rules: Mapping[str, retry_policy.CallPolicy] | None = None,
        failures: float | None = None,
        quick: bool = False,
    ) -> None:
        super().__init__(seed, trouble=trouble)
        #: Whether the network and nearly all calls are so quick that the router prefetches.
        self.quick = quick
        self.rarely = RARELY
        #: The settings of all replicas. With None, each has random ones.
        self.settings = replica_settings("none", 1) if quick else None
        #: What the routers have logged.
        self.records: list[CallRecord] = []
        #: The calls that have waited in a replica for its slot.
        self.prefetched: set[str] = set()
        # The functions' policies, and how likely a handler fails.
        self.rules = rules or {}
        self.failures = 0.1 * trouble if failures is None else failures
        # How many replicas should run, and which of their slots are taken, or will be.
        self.wanted: Counter[str] = Counter()
        self.places: defaultdict[str, set[int]] = defaultdict(set)
        self.reconciler: SimulatedReconciler | None = None
        # How many routers there were; by function, how many routed calls run, and the most that
        # ever ran at once.
        self.lives = 0
        self.running: Counter[str] = Counter()
        self.most: Counter[str] = Counter()
        self.deadline = deadline
        self.hang = hang
        # Seconds that callers wait for a router.
        self.router_wait = router_wait
        self.epochs = itertools.count(1)
        self.births = itertools.count(1)
        self.routers: list[SimulatedRouter] = []
        self.replicas: list[SimulatedReplica] = []
        self.callers: list[SimulatedCaller] = []
        self.visitors: dict[bytes, Visitor] = {}
        self.visits: set[str] = set()
        self.started: Counter[str] = Counter()
        # By call, the received parts of the answer, and the whole answer of the last run.
        self.received: defaultdict[str, bytes] = defaultdict(bytes)
        self.made: dict[str, bytes] = {}
        # Bodies sent in parts.
        self.uploads: dict[str, bytes] = {}
        #: How likely the router and the replica of a new hand-out both die.
        self.ambushes = 0.0
        #: How likely a router is suspended before noting or sending a hand-out.
        self.pauses = 0.0
        self.handouts = SimulatedHandouts(self)

    def latency(self) -> float:
        if self.quick:
            return self.random.choice([0.0002, 0.001])
        return self.random.choice([0.0002, 0.001, 0.001, 0.02, 0.3 * self.trouble])

    def some(self, low: float, high: float) -> float:
        return self.random.uniform(low, high)

    def has_rules(self, call: Call) -> retry_policy.CallPolicy:
        rules = self.rules.get(call.function, retry_policy.CallPolicy())
        return rules._replace(idempotent=rules.idempotent or call.idempotent)

    def scale(self, function: str, replicas: int) -> None:
        """Have so many replicas run: the engine starts new ones, or ends the last ones."""
        self.wanted[function] = replicas
        places = self.places[function]
        while len(places) < replicas:
            place = next(n for n in itertools.count(1) if n not in places)
            places.add(place)
            self.after(self.some(0.02, 0.3), lambda p=place: self.bear(function, p))  # type: ignore[misc]
        for place in sorted(places, reverse=True)[: len(places) - replicas]:
            places.remove(place)
            for replica in self.replicas:
                if (replica.function, replica.place) == (function, place):
                    self.after(self.latency(), lambda r=replica: r.feed(served.Terminate()))  # type: ignore[misc]

    def bear(self, function: str, place: int) -> None:
        there = {r.place for r in self.replicas if r.function == function}
        if place in self.places[function] and place not in there:
            self.new_replica(function, place)

    def new_replica(self, function: str, place: int) -> SimulatedReplica:
        return SimulatedReplica(self, function, place)

    def new_access(self) -> Access:
        """Return the access control of a new router."""
        return Access()

    def peer_id(self, name: bytes) -> bytes:
        """Return the routing id of a router's client."""
        return name

    def catalogue(self) -> Catalogue:
        return Catalogue(dict.fromkeys((*FUNCTIONS, *self.rules), ()), policies=self.rules)

    def run(self, until: float) -> None:
        while self.schedule and self.schedule[0][0] <= until:
            self.now, _, then = heapq.heappop(self.schedule)
            then()
        self.now = until

    @property
    def settled(self) -> bool:
        return all(caller.settled for caller in self.callers)


class SimulatedHandouts:
    """The notes of all routers, by epoch.

    Notes from another node must be fetched. The copy takes a moment, and lacks later notes.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.notes: dict[str, dict[str, Dispatch]] = {}
        self._elsewhere: set[str] = set()
        self._copies: dict[str, tuple[float, dict[str, Dispatch]]] = {}

    def lose(self) -> None:
        """Lose the node of all routers so far."""
        self.notes = {}

    def move(self) -> None:
        """Start the next router on another node."""
        self._elsewhere |= set(self.notes)

    def given(self, id: str) -> set[bytes]:
        """Return the replicas that got the call."""
        return {notes[id].peer for notes in self.notes.values() if id in notes}

    def find(self, routers: Mapping[str, int], id: str, after: float) -> Dispatch | None:
        found = [self._find(epoch, id, after) for epoch in routers]
        if ABANDONED in found:
            return ABANDONED
        known = [given for given in found if given is not None]
        if len(known) < len(found):
            return None
        latest = max(known, key=lambda given: given.at, default=NOT_DISPATCHED)
        return latest if latest.peer else NOT_DISPATCHED

    def is_completed(self, id: str) -> bool:
        here = [notes for epoch, notes in self.notes.items() if epoch not in self._elsewhere]
        return any(notes[id].completed for notes in here if id in notes)

    def _find(self, epoch: str, id: str, after: float) -> Dispatch | None:
        notes = self.notes.get(epoch)
        if epoch in self._elsewhere and notes is not None:
            copied_at, notes = self._copies.get(epoch, (float("-inf"), {}))
            if copied_at < after:
                self.world.after(self.world.some(0.01, 1), lambda: self._copy(epoch))
                return None
        return None if notes is None else notes.get(id, NOT_DISPATCHED)

    def _copy(self, epoch: str) -> None:
        if epoch in self.notes:
            self._copies[epoch] = (self.world.now, dict(self.notes[epoch]))


class Wire:
    """A connection between a client and a router: two ordered streams."""

    def __init__(self, world: World, dealer: Dealer, router: SimulatedRouter) -> None:
        self.world, self.dealer, self.router = world, dealer, router
        self.broken = False
        self._arrival = {"up": 0.0, "down": 0.0}

    def send(self, way: str, message: Message) -> None:
        world, message = self.world, decode(encode(message))  # an unreadable message doesn't arrive
        if self.broken:
            return
        if world.strikes(0.02):
            self.break_off()
            return
        if world.strikes(0.02):  # frozen for a while, both ways
            thaw = world.now + world.some(0.3, 6)
            self._arrival = {way: max(at, thaw) for way, at in self._arrival.items()}
        at = self._arrival[way] = max(self._arrival[way], world.now + world.latency())
        world.after(at - world.now, lambda: self._arrive(way, message))

    def _arrive(self, way: str, message: Message) -> None:
        if self.broken:
            return
        if way == "up":
            self.router.hear(self, message)
        elif self.dealer.wire is self:
            self.dealer.receive(message)

    def break_off(self) -> None:
        """Break the connection, and lose all messages on their way.

        Each end notices soon, or only by the silence.
        """
        if self.broken:
            return
        self.broken = True
        world = self.world
        if not world.strikes(0.3):
            world.after(world.latency(), lambda: self.dealer.lost(self))
        wait = world.some(0, 8) if world.strikes(0.3) else world.latency()
        world.after(wait, lambda: self.router.lost(self))


class Dealer:
    """A client's socket, which reconnects when it notices a broken connection.

    Messages wait while there is no connection. The client hears of changes a moment later, so its
    messages until then reach the next router. An `immediate` dealer sends nothing in that moment.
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
        self.wire: Wire | None = None
        self._immediate = immediate
        self._is_up = False
        self._connected = connected
        self._disconnected = disconnected
        self._kept: list[Message] = []
        self._dials = 0
        self._closed = False
        # How often the client has dropped its connection, and when it hears of the last change.
        self._redials = 0
        self._news_at = 0.0
        #: Until when the client reaches no router.
        self.cut_until = 0.0
        self._dial()

    def cut(self, seconds: float) -> None:
        """Cut the client's node off from the routers."""
        self.cut_until = self.world.now + seconds
        if self.wire is not None:
            self.wire.break_off()

    def send(self, message: Message) -> bool:
        if self._immediate and not self._is_up:
            return False
        if self.wire is not None:
            self.wire.send("up", message)
        else:
            self._kept.append(message)
        return True

    def redial(self) -> None:
        """Reconnect, and drop all unsent messages."""
        wire, self.wire, self._kept = self.wire, None, []
        self._redials += 1
        self._is_up = False
        if wire is not None:
            wire.break_off()
        self._dial()

    def close(self, *, flushed: bool) -> None:
        self._closed = True
        wire, self.wire = self.wire, None
        if wire is None:
            return
        if flushed:
            wait = max(wire._arrival["up"] - self.world.now, 0) + 1e-6
            self.world.after(wait, wire.break_off)
        else:
            wire.break_off()

    def lost(self, wire: Wire) -> None:
        if self.wire is wire:
            self.wire = None
            self._tell(self._disconnected, is_up=False)
            self._dial()

    def _tell(self, news: Callable[[], None], *, is_up: bool) -> None:
        world, redials = self.world, self._redials
        self._news_at = max(self._news_at, world.now + world.random.choice([0, 0, 0.001, 0.05]))

        def tell() -> None:
            if redials == self._redials and not self._closed:
                self._is_up = is_up
                news()

        world.after(self._news_at - world.now, tell)

    def _dial(self) -> None:
        self._dials += 1
        self.world.after(self.world.some(0.001, 0.02), lambda dial=self._dials: self._reach(dial))

    def _reach(self, dial: int) -> None:
        if self._closed or dial != self._dials:
            return
        if not self.world.routers or self.world.now < self.cut_until:
            self.world.after(self.world.some(0.05, 0.25), lambda: self._reach(dial))
            return
        router = self.world.random.choice(self.world.routers)
        wire = self.wire = Wire(self.world, self, router)
        router.attach(wire)
        kept, self._kept = self._kept, []
        for message in kept:
            wire.send("up", message)
        self._tell(self._connected, is_up=True)


class SimulatedRouter:
    def __init__(self, world: World) -> None:
        self.world = world
        self.epoch = f"{next(world.epochs):032x}"
        self.machine = Router(
            epoch=self.epoch, now=world.now, access=world.new_access(), dispatch_log=world.handouts
        )
        self._noted = world.handouts.notes[self.epoch] = {}
        self.alive = True
        self.wires: dict[bytes, Wire] = {}
        # What to note and send, and the attempts that would come too early.
        self._notes: list[events.LogDispatch] = []
        self._outbox: list[events.Send] = []
        self._decided_at = world.now
        self._not_before: dict[str, float] = {}
        self._reports = ReconcilerReports(first_version=self.machine.stamp)
        self._demand_at = 0.0
        self._sleeps_until = 0.0
        self._wake_at = float("inf")
        world.routers.append(self)
        world.lives += 1
        if world.rules and world.reconciler is None:
            wait = 0.0 if world.lives == 1 else world.some(0, 1)
            world.after(wait, self.learn)
        self._feed(events.Tick())

    def learn(self) -> None:
        """Take in the functions and their policies."""
        self._feed(self.world.catalogue())

    def attach(self, wire: Wire) -> None:
        self.wires[wire.dealer.peer] = wire

    def lost(self, wire: Wire) -> None:
        if self.wires.get(wire.dealer.peer) is wire:
            del self.wires[wire.dealer.peer]

    def hear(self, wire: Wire, message: Message) -> None:
        if not self.alive:
            return
        if self.world.now < self._sleeps_until:
            wait = self._sleeps_until - self.world.now
            self.world.after(wait, lambda: self.hear(wire, message))
            return
        peer = wire.dealer.peer
        # The router reads a result's resource usage from the encoded header.
        header = encode(message)[1] if isinstance(message, Result) and message.process else b""
        self._feed(events.Received(peer, message, cast(Sequence[bytes], (message, header))))
        if isinstance(message, Error) and message.code in FAILURES and message.id is not None:
            self._note_backoff(message.id)

    def told(self, body: bytes) -> dict[str, Any] | None:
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
            for wire in list(self.wires.values()):
                wire.break_off()

    def stop(self) -> None:
        """End in order: callers hear it, and take their waiting calls along."""
        if self.alive:
            self._plan(self.machine.close(self.world.now))
            self.world.after(GOODBYE_S, self.die)

    def _feed(self, event: events.Event) -> None:
        if not self.alive:
            return
        self._plan(self.machine.on(event, self.world.now))
        if self.machine.has_demand:
            self.world.after(max(0.0, self._demand_at - self.world.now), self._tell_demand)
        if (due := self.machine.wakeup()) < self._wake_at:
            self._wake_at = due
            self.world.after(max(due - self.world.now, 0), self._tick)

    def _plan(self, actions: Sequence[events.Action]) -> None:
        """Send the messages a moment later, after everything else that arrives until then."""
        if not self._outbox:
            self._decided_at = self.world.now
            self.world.after(self.world.random.choice([0, 0, 0.0003, 0.002]), self._flush)
            self._pause()
        for action in actions:
            if isinstance(action, events.Send):
                self._outbox.append(action)
            elif isinstance(action, events.LogDispatch):
                self._notes.append(action)
            elif isinstance(action, events.LogCall):
                self.world.records.append(action.record)

    def _pause(self) -> None:
        if self.world.pauses and self.world.random.random() < self.world.pauses:
            self.sleep(self.world.some(0, 4))

    def _flush(self) -> None:
        """Like the real server: write the notes, read the clock, then send."""
        if self.world.now < self._sleeps_until:
            self.world.after(self._sleeps_until - self.world.now, self._flush)
            return
        outbox, self._outbox = self._outbox, []
        for note in self._notes:
            given = Dispatch(note.peer, self.world.now, note.completed)
            self._noted[note.id] = ABANDONED if note.peer == ABANDONED.peer else given
        self._notes = []
        late = self.world.now > self._decided_at + MAX_SEND_DELAY_S
        self._pause()
        wait = max(0.0, self._sleeps_until - self.world.now)
        self.world.after(wait, lambda: self._deliver(outbox, late))

    def _deliver(self, outbox: Sequence[events.Send], late: bool) -> None:
        """Report failed sends after all other messages."""
        if not self.alive:
            return
        for action in [a for a in outbox if (late and a.call) or not self._send(a)]:
            self._plan(
                self.machine.on(events.Unreachable(action.peer, action.call), self.world.now)
            )

    def _tell_demand(self) -> None:
        if self.alive and self.machine.has_demand and self.world.now >= self._demand_at:
            self._demand_at = self.world.now + 0.1
            demanding = self.machine.take_demand(self.world.now)
            about = {name: status.to_json() for name, status in demanding.items()}
            if (reconciler := self.world.reconciler) is not None and not self.world.strikes(0.3):
                self.world.after(self.world.latency(), lambda: reconciler.demanded(about))

    def _note_backoff(self, id: str) -> None:
        """Note that a failed call may not return before the end of its backoff."""
        call = self.machine._open.get(id)
        if call is not None and call.phase is Phase.RETRYING:
            rules = self.world.rules[call.function]
            wait = retry_policy.backoff_delay(id, call.attempt - 1, rules.backoff)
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
        wire = self.wires.get(action.peer)
        if wire is None:
            return False
        if action.call:
            assert isinstance(message, Call)
            due = self._not_before.get(f"{message.id}.{message.attempt}", 0.0)
            assert self.world.now >= due - 1e-6, "tried again too early"
        wire.send("down", cast(Message, message))
        if action.call and self.world.ambushes and self.world.random.random() < self.world.ambushes:
            self._ambush(action.peer)
        return True

    def _ambush(self, peer: bytes) -> None:
        """Kill this router within milliseconds, and its replica before it finds the next router."""
        world = self.world
        victim = next((one for one in world.replicas if one.dealer.peer == peer), None)
        if victim is not None and world.reconciler is None:
            world.after(world.some(0, 0.005), self.die)
            world.after(world.some(0, 0.05), lambda: victim._end(flushed=False))
            world.after(world.some(0.1, 3), lambda: world.routers or SimulatedRouter(world))


class SimulatedReplica(SimulatedMachine):
    def __init__(self, world: World, function: str, place: int) -> None:
        number = next(world.births)
        name = f"{function}.{place}.{number}"
        identity = Identity(function, (function,), name, f"5e55{number:028x}")
        super().__init__(world, identity, world.settings)
        self.world, self.function, self.place = world, function, place
        # Routed calls by slot.
        self._running = Counter[int]()
        self._streams: dict[int, SimulatedStream] = {}
        # By slot, the call with a body in parts, and the parts so far.
        self._bodies: dict[int, tuple[Call, bytes]] = {}
        self.dealer = Dealer(
            world,
            b"R%d" % number,
            immediate=True,
            connected=lambda: self.feed(served.RouterConnected()),
            receive=lambda message: self.feed(served.Received(served.ROUTER, message)),
        )
        if world.strikes(0.1):
            failed = served.LoadFailed("ImportError: no", "Traceback")
            world.after(world.some(0.02, 0.3), lambda: self.feed(failed))
        else:
            for slot in range(self._slots or 1):
                world.after(world.some(0.02, 0.3), lambda slot=slot: self.load(slot))  # type: ignore[misc]
        if self._slots and world.strikes(0.2):
            world.after(world.some(0, 5), lambda: self.feed(served.PoolDied("is dead", "")))
        if world.strikes(0.4):
            world.after(world.some(0, 5), lambda: self.feed(served.Terminate()))
        if world.strikes(0.15):
            world.after(world.some(0, 5), lambda: self._end(flushed=False))
        world.replicas.append(self)

    def feed(self, event: served.Event) -> None:
        super().feed(event)
        self.world.prefetched.update(self.machine._waiting)

    def _send(self, peer: bytes, message: Message) -> bool:
        if peer == served.ROUTER:
            return self.dealer.send(message)
        self.world.visitors[peer].hear(message)
        return True

    def _relink(self) -> None:
        self.dealer.redial()
        self.feed(served.PeerDisconnected(served.ROUTER))

    def _over(self, slot: int) -> None:
        self._count(slot, -1)

    def _count(self, slot: int, change: int) -> None:
        """Count a routed call that starts (1) or ends in this slot."""
        running = self._running[slot]
        self._running[slot] = max(0, running + change)
        self.world.running[self.function] += self._running[slot] - running

    def _handle(self, call: Call, slot: int) -> None:
        world = self.world
        world.started[call.id] += 1
        assert not world.received[call.id], "its caller has some of another run's answer"
        assert call.function == self.function
        if call.id not in world.visits:
            self._count(slot, 1)
        most = max(world.most[self.function], world.running[self.function])
        world.most[self.function] = most
        if call.upload:
            self._bodies[slot] = call, b""
            return
        self._answer(call, slot)

    def _feed(self, slot: int, data: bytes, *, last: bool) -> None:
        call, body = self._bodies[slot]
        self._bodies[slot] = call, body = call, body + data
        assert self.world.uploads[call.id].startswith(body)
        self.during(self.world.some(0, 0.1), served.BodyConsumed(len(body), slot))
        if last:
            assert body == self.world.uploads[call.id]
            self._answer(call.replace(body=call.id.encode()), slot)

    def _answer(self, call: Call, slot: int) -> None:
        world = self.world
        took = world.random.choice([0.01, 0.1] if world.quick else [0.001, 0.01, 0.3, 1.5])
        if world.quick and world.random.random() >= world.rarely:
            took = 0.001
        if call.stream and world.random.random() < (world.rarely if world.quick else 0.7):
            self._streams[slot] = SimulatedStream(self, call, slot)
            return
        event: served.Returned | served.Raised | served.Died
        event = served.Returned("text/plain", call.body or b"", slot)
        if world.random.random() < world.failures:
            event = served.Died("exited with status 3", "", slot)
        elif world.random.random() < world.failures:
            event = served.Raised("ValueError: no", "ValueError", "Traceback", slot)
        elif world.hang and world.strikes(0.05):
            return
        self.later(took, event)
        self.later(took + 0.003, served.Died("exited with status 0", "said", slot))

    def _admit(self, slot: int, room: int) -> None:
        self._streams[slot].admit(room)

    def _end(self, *, flushed: bool) -> None:
        if self.alive:
            self.alive = False
            self.dealer.close(flushed=flushed)
            world = self.world
            world.replicas.remove(self)
            world.running[self.function] -= self._running.total()
            world.after(world.some(0.02, 0.3), lambda: world.bear(self.function, self.place))


class SimulatedStream:
    """A worker that streams its answer, and may fail or hang on the way."""

    def __init__(self, replica: SimulatedReplica, call: Call, slot: int) -> None:
        world = replica.world
        self.replica, self.slot = replica, slot
        self.data = world.made[call.id] = (call.body or b"") * world.random.randint(1, 6)
        self.at = self.room = 0
        self.is_waiting = True
        self.worker = replica._workers[slot]
        replica.during(world.some(0, 0.1), served.ResultStreamStarted("text/plain", slot))

    def admit(self, room: int) -> None:
        self.room = room
        if self.is_waiting and self.at < room:
            self.is_waiting = False
            self.replica.world.after(0, self.go_on)

    def go_on(self) -> None:
        world, replica = self.replica.world, self.replica
        if replica._workers[self.slot] != self.worker or not replica.alive:
            return
        if self.at == len(self.data):
            replica.later(0, served.Returned("text/plain", b"", self.slot))
            replica.later(0.003, served.Died("exited with status 0", "said", self.slot))
        elif world.random.random() < world.failures / 3:
            replica.later(0, served.Raised("ValueError: no", "ValueError", "", self.slot))
            replica.later(0.003, served.Died("exited with status 0", "", self.slot))
        elif world.hang and world.strikes(0.02):
            return
        elif not (size := min(self.room - self.at, world.random.randint(1, 50))) > 0:
            self.is_waiting = True
        else:
            data = self.data[self.at : self.at + size]
            self.at += len(data)
            replica.feed(served.ResultChunk(data, self.slot))
            world.after(world.random.choice([0.0005, 0.003, 0.3]), self.go_on)


class SimulatedReconciler:
    """Looks at the replicas, reports them to a router, and carries out its planner's commands."""

    def __init__(self, world: World, policies: Mapping[str, ScalePolicy]) -> None:
        self.world, self.policies = world, policies
        self.plan = Planner()
        world.reconciler = self
        self.look()

    def look(self) -> None:
        world = self.world
        self._ask(self.plan.observe([self._observed(name) for name in FUNCTIONS], world.now))
        world.after(0.5 if self.plan.is_urgent or not world.routers else 2.0, self.look)

    def demanded(self, about: Mapping[str, Mapping[str, Any]]) -> None:
        if self._obey(self.plan.on_demand(about, self.world.now)):
            self._report()

    def _observed(self, function: str) -> DeployedFunction:
        world = self.world
        rules = world.rules.get(function, retry_policy.CallPolicy())
        return deployed(
            name=function,
            wanted=world.wanted[function],
            running=sum(replica.function == function for replica in world.replicas),
            scale=self.policies.get(function),
            calls=CallPolicy(**{k: getattr(rules, k) for k in CallPolicy.model_fields}),
        )

    def _ask(self, commands: Sequence[Command]) -> None:
        if self._obey([*commands, *self.plan.on_status(self._report(), self.world.now)]):
            self._report()

    def _report(self) -> dict[str, Any] | None:
        world = self.world
        if not world.routers or world.strikes(0.1):
            return None
        router = world.random.choice(world.routers)
        try:
            status = router.told(self.plan.snapshot(world.now, world.now))
        except ProtocolError:
            status = router.told(self.plan.snapshot(world.now, world.now))
        if status is not None:
            self.plan.on_snapshot_confirmed(status)
        return status

    def _obey(self, commands: Sequence[Command]) -> bool:
        scaled = False
        for command in commands:
            if isinstance(command, SetReplicas) and self.world.strikes(0.1):
                self.plan.on_scale_failed(command.name, "the engine is away", self.world.now)
            elif isinstance(command, SetReplicas):
                self.world.scale(command.name, command.replicas)
                self.plan.on_scaled(command.name, command.replicas, self.world.now)
                scaled = True
        return scaled


class Visitor:
    """Makes a single direct call to any replica, and may leave before the end."""

    def __init__(self, world: World, number: int) -> None:
        self.world = world
        self.id = f"d1{number:030x}"
        world.visits.add(self.id)
        self._peer = b"V%d" % number
        self._replica = world.random.choice(world.replicas) if world.replicas else None
        self._present = True
        world.visitors[self._peer] = self
        if self._replica is not None:
            self._say(Ping(number=1))
            if world.strikes(0.3):
                world.after(world.some(0, 1), self._leave)

    def hear(self, message: Message) -> None:
        if not self._present:
            return
        match message:
            case Pong(number=1, state="idle", function=function, session=life):
                self._say(Call(id=self.id, function=function, session=life, body=b"visit"))
            case Bye(session=life):
                self._say(Ack(id=life))
            case Result(id=id) | Error(id=str(id)):
                assert id == self.id
                self._say(Ack(id=id))

    def _say(self, message: Message) -> None:
        self._feed(served.Received(self._peer, message))

    def _leave(self) -> None:
        self._present = False
        self._feed(served.PeerDisconnected(self._peer))

    def _feed(self, event: served.Event) -> None:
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
        self._given: dict[str, int] = {}
        self._wake_at = float("inf")
        # Calls handed to a connection, and calls returned from it.
        self.told: set[str] = set()
        self.given_back: set[str] = set()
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
        is_large = self.world.random.random() < (self.world.rarely if self.world.quick else 0.2)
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
        if self.world.strikes(0.1):
            wait = self.world.some(0, 2)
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
                    self.told.add(message.id)
                self.dealer.send(message)
            case router_session.Deliver(part):
                id, world = part.id, self.world
                assert part.at == len(world.received[id])
                world.received[id] += part.body or b""
                wanted = router_session.ResultRead(id, part.at + self.calls[id].stream + 20)
                world.after(world.some(0, 0.1), lambda: self.feed(wanted))
            case router_session.AdmitBody(id, _):
                if id not in self._given:
                    self._given[id] = 0
                    self._give(id)
            case router_session.EndCall(id, outcome):
                self._end_call(id, outcome)
            case router_session.Reconnect():
                self.dealer.redial()

    def _end_call(self, id: str, outcome: Result | Error) -> None:
        self.outcomes[id].append(outcome)
        self.ended_at[id] = self.world.now
        if id not in self.told and isinstance(outcome, Error):
            assert outcome.retry_safe
            if outcome.code == "router_unavailable":
                self.given_back.add(id)
        is_late = self.world.now > self._deadlines[id] + router_session.GRACE_PERIOD_S + 0.01
        if is_late and not self.world.received[id] and id not in self._given:
            self.late.append(id)

    def _give(self, id: str) -> None:
        """Send some of a large body; the rest follows."""
        body, at = self.world.uploads[id], self._given[id]
        if id in self.outcomes or at > len(body):
            return
        data = body[at : at + self.world.random.randint(1, 50)]
        self._given[id] += len(data) or 1
        self.feed(router_session.BodyRead(id, data, last=not data))
        self.world.after(self.world.random.choice([0.0005, 0.003, 0.3]), lambda: self._give(id))


def play(
    seed: int,
    *,
    replicas: int,
    callers: int,
    number: int,
    trouble: float,
    deadline: float,
    routers: Callable[[World], None],
    until: float,
    hang: bool = True,
    router_wait: float = float("inf"),
    rules: Mapping[str, retry_policy.CallPolicy] | None = None,
    failures: float | None = None,
    policies: Mapping[str, ScalePolicy] | None = None,
    over: float = 3.0,
    quick: bool = False,
) -> World:
    """Run a world with its calls, made in the first `over` seconds, until all calls have ended.

    With `policies` the reconciler chooses the number of replicas, starting with `replicas`.
    """
    world = World(
        seed,
        trouble=trouble,
        deadline=deadline,
        hang=hang,
        router_wait=router_wait,
        rules=rules,
        failures=failures,
        quick=quick,
    )
    routers(world)
    for n, function in enumerate(FUNCTIONS):
        world.scale(function, len(range(n, replicas, len(FUNCTIONS))))
    if policies is not None:
        SimulatedReconciler(world, policies)
    for n in range(callers):
        SimulatedCaller(world, n)
        if world.strikes(0.1):
            world.after(world.some(0, 4), world.callers[-1].die)
    for n in range(number):
        caller = world.random.choice(world.callers)
        served_ones = len(FUNCTIONS) if policies else min(replicas, len(FUNCTIONS))
        function = FUNCTIONS[world.random.randrange(served_ones)]
        idempotent = world.random.random() < 0.3
        at = world.some(0, over)
        world.after(
            at - at % BURST_INTERVAL_S if quick else at,
            lambda c=caller, n=n, f=function, i=idempotent: c.call(f"{n:032x}", f, idempotent=i),  # type: ignore[misc]
        )
    for n in range(world.random.choice([0, 3])):
        world.after(world.some(0, 4), lambda n=n: Visitor(world, n))  # type: ignore[misc]
    world.run(until=over)
    while not world.settled and world.now < until:
        world.run(until=world.now + 1)
    return world


def check(world: World) -> None:
    """Check the promises that hold after any fault."""
    assert all(world.started[visitor.id] <= 1 for visitor in world.visitors.values())
    for caller in world.callers:
        assert not caller.late
        for id, call in caller.calls.items():
            outcomes, starts = caller.outcomes[id], world.started[id]
            rules = world.has_rules(call)
            assert rules.idempotent or starts <= 1, (id, starts)
            tries = max(1 + rules.retries, retry_policy.REPLICA_LOST_MAX_ATTEMPTS)
            assert starts <= tries * world.lives, "tried again and again"
            assert len(outcomes) == (1 if caller.alive else len(outcomes)) <= 1, (id, outcomes)
            for outcome in outcomes:
                assert outcome.id == id
                received = world.received[id]
                assert world.made.get(id, b"").startswith(received)
                if isinstance(outcome, Result):
                    assert outcome.end == len(received)
                    wanted = world.made[id] if received else id.encode()
                    assert (received or outcome.body) == wanted
                    assert starts >= 1
                elif outcome.retry_safe:
                    assert starts == 0, outcome


def check_nothing_is_left(world: World) -> None:
    """Check that only the memory of ended calls remains, and that no slot is forgotten."""
    world.trouble = world.pauses = world.ambushes = 0.0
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
    rows = router.machine._replicas
    left: list[object] = [*router.machine._open, *rows._orphans]
    left += [row.status(world.now) for row in rows if row.calls or row.orphans]
    if rows.budget.used or any(pool.inflight for pool in rows.pools.values()):
        left.append("calls that wait or run, by the router's count")
    free = {peer for pool in rows.pools.values() for peer in pool.free}
    for replica in world.replicas:
        peer, state = replica.dealer.peer, replica.machine.state
        if state not in (State.IDLE, State.BOOT, State.FAILED):
            left.append((peer, state))
        elif state is State.IDLE and peer not in free:
            left.append((peer, "is idle, and gets no calls"))
        elif state is State.IDLE:
            places = sum(slot.is_free for slot in replica.machine._slots)
            if rows.require(peer).free != places:
                left.append((peer, "has other places than the router knows"))
    return left
