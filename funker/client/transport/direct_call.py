"""The state machine of a direct call to a replica: events in, actions out. Pure.

    SEEKING ─idle replica─► SENT ─ACCEPT─► RUNNING ─outcome─► DONE
       ▲                     │ │              │
       └────BUSY, BYE────────┘ └─disconnect─► RECONNECTING ─resend─► SENT, RUNNING

- At most one replica has the call at a time. Messages carry the replica's session ID, because
  addresses are reused.
- At-most-once: the call moves to another replica only if the first certainly didn't accept it, that
  is, it sent BUSY from the same session, or a BYE that doesn't list the call. If the replica is
  lost, only idempotent calls are retried.
- While no replica is idle, the caller keeps resolving the name and probing new addresses until the
  deadline, because a replacement replica has a new address.
- If the name resolves to no address within `NAME_TIMEOUT_S`, the function doesn't exist.
- A short name refers to a function in the caller's stack first. Its only replica may be restarting,
  so another stack's function with the same alias is only used after `OWN_STACK_WAIT_S`.

Times are in seconds on a monotonic clock.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

from funker.client.transport.deadlines import (
    GRACE_PERIOD_S,
    Tick,
    time_budget_s,
)
from funker.protocol.heartbeat import NEVER
from funker.protocol.messages import (
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Error,
    Message,
    Ping,
    Pong,
    Result,
)
from funker.util.frozen_record import Record

#: How long a name may have no address before the function counts as not found. Longer than it takes
#: to replace a function's only replica.
NAME_TIMEOUT_S = 10.0
#: How long to wait for the caller's own stack before a short name may match another stack.
OWN_STACK_WAIT_S = 3.0
#: Maximum number of candidate stacks derived from a service name.
MAX_STACKS = 3
#: Initial interval between DNS lookups. It grows with exponential backoff.
INITIAL_LOOKUP_INTERVAL_S = 0.03
#: Maximum interval between DNS lookups.
MAX_LOOKUP_INTERVAL_S = 0.25
#: Delay before retrying an address that refused the connection. The replica may still be starting.
RETRY_DELAY_S = 0.03
#: Delay before retrying an address that belongs to another function, or whose replica failed.
BAD_ADDRESS_RETRY_DELAY_S = 1.0
#: Timeout for connecting, and for the PONG to a probe.
PROBE_TIMEOUT_S = 1.0
#: Interval between probes of a replica that is starting.
BOOT_PROBE_INTERVAL_S = 0.03
#: Interval between probes of a replica that is busy or has failed.
BUSY_PROBE_INTERVAL_S = 0.25
#: How long to try to reconnect to the replica that has the call.
RECONNECT_TIMEOUT_S = 1.5
#: A replica that sends no message for this long counts as lost.
HEARTBEAT_TIMEOUT_S = 8.0


def stacks_of(service: str) -> tuple[str, ...]:
    """Return the possible stacks of a service, likeliest first: `a_b_` and `a_` for `a_b_c`."""
    stacks = [service[: index + 1] for index, char in enumerate(service) if char == "_" and index]
    return tuple(stacks[: -MAX_STACKS - 1 : -1])


def names_in_stack(name: str, service: str) -> tuple[str, ...]:
    """Return the full names that a short name may have in a service's stack, likeliest first."""
    return tuple(stack + name for stack in stacks_of(service) if not name.startswith(stack))


# Events


class Resolved(Record):
    """The name's current addresses. Empty if the name is unknown."""

    addresses: tuple[str, ...]


class ConnectedTo(Record):
    address: str


class DisconnectedFrom(Record):
    """The connection was closed, or couldn't be established."""

    address: str


class ReceivedFrom(Record):
    address: str
    message: Message


class CallerCancelled(Record):
    """The caller cancelled the call."""


Event = Resolved | ConnectedTo | DisconnectedFrom | ReceivedFrom | CallerCancelled | Tick

# Actions


class Resolve(Record):
    """Start a DNS lookup of the name. A `Resolved` event follows."""


class ConnectTo(Record):
    address: str


class DisconnectFrom(Record):
    address: str


class SendTo(Record):
    address: str
    message: Message


class EndWith(Record):
    """Return this outcome to the caller. Flush all messages before closing the connections."""

    outcome: Result | Error


Action = Resolve | ConnectTo | DisconnectFrom | SendTo | EndWith


class DirectCallState(Enum):
    SEEKING = "seeking"
    SENT = "sent"
    RUNNING = "running"
    RECONNECTING = "asking"
    DONE = "done"


#: The states in which the call has been sent to a replica and awaits its outcome.
_WITH_REPLICA = (DirectCallState.SENT, DirectCallState.RUNNING)


class _Peer:
    """The caller's view of a replica.

    `state` is `connecting`, `asked` (a PING is outstanding), or the replica's `reported_state`.
    """

    def __init__(self, now: float) -> None:
        self.state = "connecting"
        self.reported_state = ""
        self.since = now
        self.pong: Pong | None = None

    def record_state(self, state: str, now: float) -> None:
        self.state = self.reported_state = state
        self.since = now


class DirectCall:
    """One call, from the first DNS lookup to its outcome.

    `jitter` returns numbers in [0, 1) that spread out the lookups of many callers. `fixed` means
    that the caller pinned the address, so the call fails if another function replies there.
    """

    def __init__(
        self, call: Call, *, now: float, jitter: Callable[[], float], fixed: bool = False
    ) -> None:
        self.state = DirectCallState.SEEKING
        self._call = call
        self._jitter = jitter
        self._fixed = fixed
        #: The full name of the function that has the call.
        self.function = ""
        # The full names that the caller may mean, likeliest first. Any other function that replies
        # has the name only as an alias.
        stack_names = () if fixed else names_in_stack(call.function, call.service)
        self._names = (*stack_names, call.function)
        self._stacks = stacks_of(call.service)
        self._own_stack_until = (
            now + min(OWN_STACK_WAIT_S, time_budget_s(call) / 2) if stack_names else NEVER
        )
        self._actions: list[Action] = []
        self._started_at = now
        self._deadline = now + time_budget_s(call)
        # Without a deadline, only the replica's timeout limits a call that it has.
        self._outcome_by = NEVER if call.deadline_ms is None else self._deadline + GRACE_PERIOD_S
        self._cancel_by = NEVER
        self._has_resolved = False
        self._lookup_at = now  # NEVER while a lookup is in progress
        self._lookup_interval = INITIAL_LOOKUP_INTERVAL_S
        self._peers: dict[str, _Peer] = {}
        self._avoid: dict[str, float] = {}
        #: Addresses that timed out. Their replicas may just be slow.
        self._silent: set[str] = set()
        self._probes = 0
        # The replica with the call: its address, its session, and the time of its last message.
        self._address = ""
        self._session = ""
        self._accepted = False
        self._last_seen_at = 0.0
        self._reconnect_deadline = (
            NEVER  # NEVER unless a reconnect is waiting for the replica's reply
        )
        self._reconnect_at = NEVER

    def on(self, event: Event, now: float) -> list[Action]:
        self._actions = []
        if self.state is DirectCallState.DONE:
            return []
        match event:
            case Resolved(addresses):
                self._on_resolved(addresses, now)
            case ConnectedTo(address):
                self._on_connected(address, now)
            case DisconnectedFrom(address):
                self._on_disconnected(address, now)
            case ReceivedFrom(address, message):
                self._on_message(address, message, now)
            case CallerCancelled() if self._cancel_by == NEVER:
                self._on_cancel(now)
            case _:
                pass
        self._on_time(now)
        return self._actions

    def wakeup(self) -> float:
        """Return the latest time at which to call `on(Tick(), …)`."""
        if self.state is DirectCallState.SEEKING:
            name_deadline = NEVER if self._has_resolved else self._started_at + NAME_TIMEOUT_S
            probes = (peer.since + _PEER_TIMEOUTS_S[peer.state] for peer in self._peers.values())
            due = min(
                self._deadline, self._lookup_at, name_deadline, self._own_stack_until, *probes
            )
        elif self.state is DirectCallState.RECONNECTING:
            due = min(self._outcome_by, self._reconnect_deadline, self._reconnect_at)
        else:
            due = min(self._outcome_by, self._last_seen_at + HEARTBEAT_TIMEOUT_S)
        return min(due, self._cancel_by)

    # Finding a replica

    def _on_resolved(self, addresses: tuple[str, ...], now: float) -> None:
        self._has_resolved = self._has_resolved or bool(addresses)
        self._silent.intersection_update(addresses)
        self._lookup_at = now + self._lookup_interval * (0.75 + 0.5 * self._jitter())
        self._lookup_interval = min(self._lookup_interval * 1.5, MAX_LOOKUP_INTERVAL_S)
        if self.state is not DirectCallState.SEEKING:
            return
        for address in addresses:
            if address not in self._peers and now >= self._avoid.get(address, now):
                self._peers[address] = _Peer(now)
                self._actions.append(ConnectTo(address))

    def _on_connected(self, address: str, now: float) -> None:
        if self.state is DirectCallState.RECONNECTING and address == self._address:
            self._last_seen_at = now
            self.state = DirectCallState.RUNNING if self._accepted else DirectCallState.SENT
            self._send_call(now, resend=True)
        elif (peer := self._peers.get(address)) is not None:
            self._probe(address, peer, now)

    def _probe(self, address: str, peer: _Peer, now: float) -> None:
        peer.state = "asked"
        peer.since = now
        self._probes += 1
        self._actions.append(
            SendTo(address, Ping(number=self._probes, function=self._call.function))
        )

    def _on_pong(self, address: str, pong: Pong, now: float) -> None:
        peer = self._peers.get(address)
        if peer is None or address == self._address:
            return  # a PONG from the replica that has the call is only a heartbeat
        self._silent.discard(address)
        if self._call.function not in pong.names and self._fixed:
            message = f"{address} is a replica of {pong.function!r}, not of {self._call.function!r}"
            self._fail("function_not_found", message, safe=True)
            return
        if self._call.function not in pong.names:
            self._drop(address, now + BAD_ADDRESS_RETRY_DELAY_S)
        elif pong.state in _PEER_TIMEOUTS_S:
            peer.record_state(pong.state, now)
            peer.pong = pong
        if self.state is DirectCallState.SEEKING:
            self._choose(now)

    def _choose(self, now: float) -> None:
        if now >= self._deadline:
            return
        pongs = {
            peer_address: peer.pong
            for peer_address, peer in self._peers.items()
            if peer.pong is not None
        }
        responders = {pong.function for pong in pongs.values()}
        awaiting_pong = any(peer.pong is None for peer in self._peers.values())
        candidates = set(next(([name] for name in self._names if name in responders), []))
        if not candidates:
            in_own_stack = {
                function for function in responders if function.startswith(self._stacks)
            }
            if awaiting_pong or (self._own_stack_until < NEVER and not in_own_stack):
                return  # a function that hasn't replied yet may have the same alias
            candidates = in_own_stack or responders
        pongs = {
            peer_address: pong
            for peer_address, pong in pongs.items()
            if pong.function in candidates
        }
        functions = sorted({pong.function for pong in pongs.values()})
        if len(functions) > 1:
            message = f"{self._call.function!r} may be {' or '.join(functions)}"
            self._fail("ambiguous_function", message, hint="call it by its full name", safe=True)
            return
        if functions and any(pong.routed for pong in pongs.values()):
            message = f"{functions[0]} accepts calls only through its router"
            hint = "`funker up` creates the keys; give this process the funker-client-key"
            self._fail("unauthorized", message, hint=hint, safe=True)
            return
        for address, pong in pongs.items():
            if self._peers[address].state == "idle":
                size = len(self._call.body or b"")
                if pong.max_body and size > pong.max_body:  # the replica would close the connection
                    message = f"the body has {size} bytes, the limit is {pong.max_body}"
                    self._fail("payload_too_large", message, safe=True)
                    return
                self._address = address
                self._session = pong.session
                self.function = pong.function
                self._accepted = False
                self._reconnect_deadline = NEVER
                self._last_seen_at = now
                self.state = DirectCallState.SENT
                self._send_call(now, resend=False)
                return
        failed = [
            pong
            for peer_address, pong in pongs.items()
            if self._peers[peer_address].state == "failed"
        ]
        if failed and not (awaiting_pong or self._silent) and len(failed) == len(pongs):
            self._finish(
                Error(
                    id=self._call.id,
                    code="init_failed",
                    message=failed[0].message,
                    traceback=failed[0].traceback,
                    function=failed[0].function,
                    replica=failed[0].replica,
                    retry_safe=True,
                )
            )

    def _send_call(self, now: float, *, resend: bool) -> None:
        remaining_ms = max(1, round((self._deadline - now) * 1000))
        deadline_ms = None if self._call.deadline_ms is None else remaining_ms
        message = self._call.replace(session=self._session, deadline_ms=deadline_ms, resend=resend)
        self._actions.append(SendTo(self._address, message))

    # While a replica has the call

    def _on_message(self, address: str, message: Message, now: float) -> None:
        is_from_holder = address == self._address and self.state in _WITH_REPLICA
        if is_from_holder:
            self._last_seen_at = now
            self._reconnect_deadline = NEVER
        match message:
            case Pong():
                self._on_pong(address, message, now)
            case Bye(session=session, held=held) if self._call.id not in held:
                # Keep the connection: its closing signals that another replica may get the address.
                self._actions.append(SendTo(address, Ack(id=session)))
                self._mark_busy(address, now)
                if is_from_holder and session == self._session and not self._accepted:
                    self._seek(now)
                elif is_from_holder:
                    self._lost(f"{address} doesn't know the call", now)
                elif self.state is DirectCallState.SEEKING:
                    self._choose(now)
            case Accept(id=id) if is_from_holder and id == self._call.id:
                self.state = DirectCallState.RUNNING
                self._accepted = True
                for other in [
                    peer_address for peer_address in self._peers if peer_address != address
                ]:
                    self._drop(other, now)
            case Busy(id=id, session=session) if is_from_holder and id == self._call.id:
                if session == self._session and not self._accepted:
                    self._mark_busy(address, now)
                    self._seek(now)
                else:
                    self._lost(f"another replica has its address {address}", now)
            case Error(id=id, code="init_failed" | "function_not_found") if (
                is_from_holder and id == self._call.id and not self._accepted
            ):  # the replica compares sessions first, so the call didn't start
                self._drop(address, now + BAD_ADDRESS_RETRY_DELAY_S)
                self._seek(now)
            case Result(id=id) | Error(id=id) if is_from_holder and id in (self._call.id, None):
                self._actions.append(SendTo(address, Ack(id=self._call.id)))
                self._finish(message)
            case _:
                pass

    def _on_disconnected(self, address: str, now: float) -> None:
        if address == self._address and self.state in _WITH_REPLICA:
            self.state = DirectCallState.RECONNECTING
            self._peers.pop(address, None)
            if self._reconnect_deadline == NEVER:
                self._reconnect_deadline = now + RECONNECT_TIMEOUT_S
                self._reconnect_at = now
            else:  # still no reply: back off, and keep the original reconnect deadline
                self._reconnect_at = now + RETRY_DELAY_S
        elif address == self._address and self.state is DirectCallState.RECONNECTING:
            self._reconnect_at = now + RETRY_DELAY_S
        elif self._peers.pop(address, None) is not None:
            self._avoid[address] = now + RETRY_DELAY_S
            self._silent.discard(address)
            if self.state is DirectCallState.SEEKING:
                self._choose(now)

    def _mark_busy(self, address: str, now: float) -> None:
        if (peer := self._peers.get(address)) is not None:
            peer.record_state("busy", now)

    def _seek(self, now: float) -> None:
        if self._cancel_by < NEVER:
            self._fail("cancelled", "cancelled by the caller", safe=self._call.attempt == 1)
            return
        self.state = DirectCallState.SEEKING
        self._address = ""
        self._lookup_interval = INITIAL_LOOKUP_INTERVAL_S
        if self._lookup_at < NEVER:
            self._lookup_at = now
        self._choose(now)

    def _drop(self, address: str, avoid_until: float) -> None:
        if self._peers.pop(address, None) is not None:
            self._avoid[address] = avoid_until
            self._actions.append(DisconnectFrom(address))

    # Failures, timeouts and completion

    def _lost(self, reason: str, now: float) -> None:
        self._drop(self._address, now + BAD_ADDRESS_RETRY_DELAY_S)
        if self._call.idempotent:
            self._call = self._call.replace(attempt=self._call.attempt + 1)
            self._seek(now)
        else:
            self._fail("replica_lost", f"the replica is gone ({reason}); the call may have run")

    def _on_cancel(self, now: float) -> None:
        if self.state in (DirectCallState.SENT, DirectCallState.RUNNING):
            self._cancel_by = now + GRACE_PERIOD_S
            self._actions.append(SendTo(self._address, Cancel(id=self._call.id)))
        else:
            safe = self.state is DirectCallState.SEEKING
            self._fail("cancelled", "cancelled by the caller", safe=safe)

    def _on_time(self, now: float) -> None:
        if self.state is DirectCallState.DONE:
            return
        if now >= self._cancel_by:
            self._fail("cancelled", "cancelled by the caller")
        elif self.state is DirectCallState.SEEKING:
            self._continue_seeking(now)
        elif now >= self._outcome_by:
            if self.state is not DirectCallState.RECONNECTING:
                self._actions.append(SendTo(self._address, Cancel(id=self._call.id)))
            self._fail("deadline_exceeded", "the deadline passed while the call was running")
        elif self.state is DirectCallState.RECONNECTING:
            if now >= self._reconnect_deadline:
                self._lost(f"{self._address} stopped responding", now)
            elif now >= self._reconnect_at:
                self._reconnect_at = NEVER
                self._actions += [DisconnectFrom(self._address), ConnectTo(self._address)]
        elif now >= self._last_seen_at + HEARTBEAT_TIMEOUT_S:
            self._lost(f"no heartbeat for {HEARTBEAT_TIMEOUT_S:g} s", now)

    def _continue_seeking(self, now: float) -> None:
        name = self._call.function
        if not self._has_resolved and now >= min(self._started_at + NAME_TIMEOUT_S, self._deadline):
            self._fail(
                "function_not_found",
                f"no function {name!r} on this network",
                hint="check the name, and that the function and its caller share a network",
                safe=True,
            )
            return
        if now >= self._deadline:
            # Report the last known state of a replica with an outstanding probe.
            states = sorted(peer.reported_state or peer.state for peer in self._peers.values())
            details = f"; its replicas: {', '.join(states)}" if states else ""
            self._fail(
                "deadline_exceeded",
                f"no replica of {name!r} was free before the deadline{details}",
                hint="raise the deadline, or the number of replicas",
                safe=True,
            )
            return
        if now >= self._lookup_at:
            self._lookup_at = NEVER
            self._actions.append(Resolve())
        if now >= self._own_stack_until:
            self._own_stack_until = NEVER
            self._choose(now)
            if self.state is not DirectCallState.SEEKING:
                return
        for address, peer in list(self._peers.items()):
            if now < peer.since + _PEER_TIMEOUTS_S[peer.state]:
                continue
            if peer.state in ("connecting", "asked"):
                self._silent.add(address)
                self._drop(address, now + RETRY_DELAY_S)
                self._choose(now)
                if self.state is not DirectCallState.SEEKING:
                    return
            else:
                self._probe(address, peer, now)

    def _fail(self, code: str, message: str, *, hint: str = "", safe: bool = False) -> None:
        self._finish(
            Error(
                id=self._call.id,
                code=code,
                message=message,
                hint=hint,
                function=self._call.function,
                retry_safe=safe,
            )
        )

    def _finish(self, outcome: Result | Error) -> None:
        if isinstance(outcome, Error) and self._call.attempt > 1:
            outcome = outcome.replace(retry_safe=False)  # an earlier replica may have run the call
        self.state = DirectCallState.DONE
        self._actions.append(EndWith(outcome))


#: Seconds after which a replica in each state is probed again, or dropped if it hasn't replied.
_PEER_TIMEOUTS_S = {
    "connecting": PROBE_TIMEOUT_S,
    "asked": PROBE_TIMEOUT_S,
    "idle": PROBE_TIMEOUT_S,
    "boot": BOOT_PROBE_INTERVAL_S,
    "busy": BUSY_PROBE_INTERVAL_S,
    "failed": BUSY_PROBE_INTERVAL_S,
}
