"""The entry point of the router's core: turns events into actions. Pure.

`Router.on` passes call-related messages to `call_state`, and tracks callers and replicas as they
join, fall silent and leave. Peers are identified by ZeroMQ routing ids, which they choose
themselves and keep across reconnects.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b
from itertools import chain, filterfalse

from funker.protocol.call_record import CallRecord
from funker.protocol.heartbeat import next_multiple
from funker.protocol.key_permissions import is_reserved
from funker.protocol.messages import (
    PROTOCOL,
    Accept,
    Ack,
    Busy,
    Bye,
    Call,
    Cancel,
    Crashed,
    Databases,
    Error,
    Failed,
    Faulted,
    Health,
    Judged,
    Message,
    More,
    Output,
    Part,
    Ping,
    Probed,
    Provided,
    Query,
    Ready,
    Result,
    Served,
    Withdraw,
    decode,
    encode,
    is_runtime_too_old,
)
from funker.protocol.status import FunctionStatus
from funker.protocol.upstreams import (
    PROBES_QUERY,
    UNCONFIRMED_ROUTES_TIMEOUT_S,
    UPSTREAMS_QUERY,
    ProbeResult,
    ProbeTarget,
    ReportedTraefik,
    Upstream,
    UpstreamReport,
)
from funker.router.core.adopted.providers import Providers
from funker.router.core.adopted.stand_ins import StandIns
from funker.router.core.adopted.verdicts import Verdicts
from funker.router.core.call_leases import CallLeases
from funker.router.core.call_state import CallStates
from funker.router.core.events import (
    Action,
    Event,
    LogOutput,
    Passthrough,
    Received,
    Send,
    Unreachable,
)
from funker.router.core.fast_codec import encode_pong, json_text
from funker.router.core.functions.access import STAND_IN_KEY, Access
from funker.router.core.functions.bypasses import Bypasses
from funker.router.core.functions.catalogue import Catalogue, CatalogueChanges, NameResolver
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.health import HealthPolicy
from funker.router.core.long_polls import LongPolls
from funker.router.core.recovery import Recovery
from funker.router.core.reservations import Reservations, recall_reservations
from funker.router.core.scheduling.job_capacity import JobCapacities
from funker.router.core.scheduling.scheduler import Scheduler
from funker.router.core.state.deadlines import Deadlines
from funker.router.core.state.demand import Histogram
from funker.router.core.state.dispatch_log import DispatchLog, NullDispatchLog
from funker.router.core.state.liveness import (
    LOST_AFTER_S,
    REPLICA_RECONNECT_GRACE_S,
    SUSPECT_AFTER_S,
    SWEEP_INTERVAL_S,
    Peer,
)
from funker.router.core.state.open_calls import Caller, Callers, OpenCall, Phase
from funker.router.core.state.queue import Limits
from funker.router.core.state.replicas import Due, Orphan, Replica, Replicas
from funker.telemetry.job_backlog import Backlog, JobCapacity
from funker.telemetry.leased_calls import LEASE_QUERY, LeaseReport
from funker.telemetry.proxy_stats import ProxyStats

#: Maximum length of a function name, which is repeated in the header of every call.
MAX_FUNCTION_NAME_CHARS = 1024
#: Crash descriptions are truncated to this length.
_MAX_CRASH_DESCRIPTION_CHARS = 200


class Router:
    """The complete state of a router. `epoch` identifies this run. Times are monotonic."""

    def __init__(
        self,
        *,
        epoch: str,
        now: float,
        access: Access | None = None,
        limits: Limits = Limits(),  # noqa: B008
        dispatch_log: DispatchLog = NullDispatchLog(),  # noqa: B008
    ) -> None:
        self._epoch = epoch
        self._epoch_text = json_text(epoch)
        self._max_body = limits.body
        self.access = access or Access()
        self._callers = Callers()
        self._deadlines: Deadlines[Due] = Deadlines()
        self._replicas = Replicas(limits, self._deadlines, now)
        self._names = NameResolver()
        self._open: dict[str, OpenCall] = {}
        self._lookup = FunctionLookup(
            replicas=self._replicas, names=self._names, access=self.access
        )
        self._scheduler = Scheduler(
            replicas=self._replicas, names=self._names, lookup=self._lookup, limits=limits
        )
        self._job_capacities = JobCapacities(
            replicas=self._replicas, lookup=self._lookup, scheduler=self._scheduler
        )
        recovery = Recovery(
            calls=self._open,
            lookup=self._lookup,
            replicas=self._replicas,
            dispatch_log=dispatch_log,
            epoch=epoch,
            now=now,
        )
        self.bypasses = Bypasses(now)
        self._reservations = Reservations(calls=self._open, replicas=self._replicas)
        self._call_leases = CallLeases(
            replicas=self._replicas,
            lookup=self._lookup,
            access=self.access,
            bypasses=self.bypasses,
            max_body=limits.body,
        )
        self._health = HealthPolicy(self._replicas)
        self._stand_ins = StandIns(self._replicas)
        #: When the routes of adopted services stop counting as current.
        self._routes_expire_at = now + UNCONFIRMED_ROUTES_TIMEOUT_S
        self._are_routes_confirmed = True
        self.providers = Providers()
        self.verdicts = Verdicts()
        self.traefiks: Sequence[ReportedTraefik] = ()
        self._nodes_without_data: frozenset[tuple[str, str]] = frozenset()
        self._is_catalogue_cached = False
        self._calls = CallStates(
            calls=self._open,
            reservations=self._reservations,
            deadlines=self._deadlines,
            lookup=self._lookup,
            scheduler=self._scheduler,
            recovery=recovery,
            callers=self._callers,
            replicas=self._replicas,
            access=self.access,
            bypasses=self.bypasses,
            limits=limits,
            epoch=epoch,
        )
        self._forward_handlers = {
            b"ACCEPT": self._calls.on_accept,
            b"PART": self._calls.on_stream,
            b"MORE": self._calls.on_stream,
            b"RESULT": self._calls.on_outcome,
            b"ACK": self._calls.on_ack,
        }
        self._sweep_at = now + SWEEP_INTERVAL_S
        # By this time, the previous router's replicas have had time to rejoin.
        self._settled_at = now + REPLICA_RECONNECT_GRACE_S
        #: The stamp of the last PONG. Stamps count up from a value derived from the epoch, so that
        #: an echo meant for another router matches none of them.
        self.stamp = int.from_bytes(blake2b(epoch.encode(), digest_size=5).digest())
        self.long_polls = LongPolls(self.stamp)

    def on(self, event: Event, now: float) -> list[Action]:
        if type(event) is Passthrough:
            peer, kind, id, frames = event
            self._record_activity(peer, now)
            self._forward_handlers[kind](peer, id, frames, now)
        elif type(event) is Received:
            self._record_activity(event.peer, now)
            self._on_received(event.peer, event.message, event.frames, now)
        elif type(event) is Unreachable:
            self._on_unreachable(event.peer, event.call, now)
        elif type(event) is Catalogue or type(event) is CatalogueChanges:
            self._on_catalogue(event, now)
        if now >= self._sweep_at:
            self._sweep(now)
        if now >= self._deadlines.next_at:
            self._on_due(now)
        return self._finish_event(now)

    def _on_due(self, now: float) -> None:
        for due in self._deadlines.pop_due(now):
            if isinstance(due, str):
                self._calls.on_due(due, now)
            elif isinstance(due, Orphan):
                self._calls.expire_orphan(due, now)
            else:
                self._replicas.end_backoff(due, now)
                self._calls.dispatch(due.pool, now)

    def close(self, now: float) -> list[Action]:
        """Begin a graceful shutdown. Callers receive BYE, and wait for the next router."""
        for caller in list(self._callers.values()):
            self._send(caller.peer, Bye(replica="", session=self._epoch))
        self._calls.close(now)
        return self._finish_event(now)

    def _finish_event(self, now: float) -> list[Action]:
        actions = self._take_actions(now)
        if self._stand_ins.reports or self._stand_ins.outbox:
            return self._exchange_with_stand_ins(actions, now)
        return actions

    def _take_actions(self, now: float) -> list[Action]:
        while self._replicas.unblocked:
            self._calls.dispatch(self._replicas.unblocked.pop(), now)
        actions = self._calls.actions
        self._calls.actions = []
        return actions

    def _exchange_with_stand_ins(self, actions: list[Action], now: float) -> list[Action]:
        """Deliver the messages to and from stand-ins, and return the actions that remain."""
        stand_ins = self._stand_ins
        remaining = []
        while actions or stand_ins.outbox:
            for action in actions:
                if type(action) is Send and action.peer.startswith(STAND_IN_KEY):
                    sent = action.message
                    message = sent if isinstance(sent, Message) else decode(sent)
                    stand_ins.on_message(action.peer, message, is_overdue=self._is_overdue(now))
                else:
                    remaining.append(action)
            if stand_ins.outbox:
                peer, message = stand_ins.outbox.popleft()
                # READY and BYE aren't forwarded, and may list more calls than a header can hold.
                frames = () if isinstance(message, Ready | Bye) else encode(message)
                self._on_received(peer, message, frames, now)
            actions = self._take_actions(now)
        return remaining

    def wakeup(self) -> float:
        """Return the latest time at which `on` must be called again."""
        return min(self._sweep_at, self._deadlines.next_at)

    # Queries

    def status(
        self,
        now: float,
        *,
        include_replicas: bool = True,
        changed: Iterable[str] | None = None,
        only: Iterable[str] | None = None,
    ) -> dict[str, FunctionStatus]:
        """Return the status of all functions that have replicas, calls or a desired count.

        With `changed`, omit the sleeping functions that it doesn't name. With `only`, omit all
        others. The reconciler asks without `include_replicas`, and then gets no built-in functions,
        and only the replicas with databases, which it must not stop.
        """
        pools = self._replicas.pools
        desired = self._replicas.desired_replicas
        names: Iterable[str] = chain(desired, pools)
        if changed is not None:
            names = chain(changed, self._replicas.active)
        if not include_replicas:
            names = filterfalse(is_reserved, names)
        functions = {}
        for name in dict.fromkeys(names if only is None else only):
            if (pool := pools.get(name)) is not None:
                status = functions[name] = pool.status(now)
                status.replicas = [
                    replica.status(now)
                    for replica in pool.replicas.values()
                    if include_replicas or replica.databases.paths
                ]
            elif name in desired:
                functions[name] = FunctionStatus(starting=desired[name])
        for name in self._stand_ins.reports.keys() & functions.keys():
            functions[name].unready = self._stand_ins.problem(name)
        return functions

    def upstreams(self) -> dict[str, Upstream]:
        return self._stand_ins.upstreams(are_routes_confirmed=self._are_routes_confirmed)

    def probe_targets(self, now: float) -> list[ProbeTarget]:
        return [*self._stand_ins.probe_targets(is_overdue=self._is_overdue(now))]

    def probe_results(self, unix_offset_s: float) -> dict[str, ProbeResult]:
        return self._stand_ins.probe_results(unix_offset_s)

    def unreachable_tasks(self) -> list[str]:
        return self._stand_ins.unreachable_tasks()

    def _is_overdue(self, now: float) -> bool:
        """Whether the reconciler hasn't confirmed the catalogue recently."""
        return self._is_catalogue_cached or self._names.is_overdue(now)

    def resolve(
        self, name: str, peer: bytes, credential: str, now: float, *, service: str = ""
    ) -> str | Error:
        """Resolve a name to a function that the peer may call, or return the error."""
        return self._lookup.resolve(name, peer, credential, "", now, service=service)

    def preview_project(self, key: str) -> dict[str, str | None] | None:
        """Return the `project` if only a preview's function has a key with this name.

        The `project` is None for any other key. The result is None for an unknown key.
        """
        if not (keys := self.access.keys_named(key)):
            return None
        is_user_key = any(each.token for each in keys)
        return {"project": None if is_user_key else self._names.environments.preview_project(key)}

    def record_reader(self, caller: str) -> str:
        """Return the key that may read the records of this caller's calls, or "" if none may.

        A preview may not, because another function or key may have had its name before.
        """
        return caller if self._names.environments.preview_project(caller) is None else ""

    def job_capacities(
        self, peer: bytes, backlogs: Mapping[str, Backlog], now: float
    ) -> dict[str, JobCapacity]:
        """Record a job service process's backlogs, and return how many jobs it may send."""
        caller = self._callers.get(peer)
        calls = () if caller is None else caller.calls.values()
        return self._job_capacities.on_report(peer, calls, backlogs, now)

    def recycles(self) -> dict[str, Histogram]:
        """Return each function's histogram of the time taken to replace a one-shot replica."""
        return {name: pool.demand.recycles for name, pool in self._replicas.pools.items()}

    def take_demand(self, now: float) -> dict[str, FunctionStatus]:
        """Return and clear the set of functions that need more replicas than are starting."""
        functions = self._scheduler.needs_replicas
        self._scheduler.needs_replicas = set()
        pools = self._replicas.pools
        return {name: pools[name].status(now) for name in functions if name in pools}

    @property
    def has_demand(self) -> bool:
        return bool(self._scheduler.needs_replicas)

    def record(self, id: str) -> CallRecord | None:
        """Return the record of an open call, or None if no open call has this id."""
        call = self._open.get(id)
        if call is None:
            return None
        phase = Phase.SENT if call.phase is Phase.QUERIED else call.phase
        caller = self.access.caller(call.caller.peer, call.message.credential, call.message.caller)
        return CallRecord(id, call.function, phase.value, caller=caller or None)

    # Messages

    def _record_activity(self, peer: bytes, now: float) -> None:
        sender = self._replicas.get(peer) or self._callers.get(peer)
        if sender is not None:
            sender.last_seen = now
            sender.disconnected_at = None

    def _on_received(
        self, peer: bytes, message: Message, frames: Sequence[bytes], now: float
    ) -> None:
        if type(message) is Ping:  # the bulk of idle replicas' traffic, so checked first
            self._on_ping(peer, message, now)
            return
        match message:
            case Call(session=session):
                if session in ("", self._epoch):  # otherwise it was meant for a previous router
                    self._calls.on_call(peer, message, frames, now)
            case Error(id=str(id)):
                self._calls.on_outcome(peer, id, frames, now, message)
            case Ack(id=id, ids=ids) if ids:
                self._calls.on_acks(peer, (id, *ids), now)
            case Accept(id=id, delay_ms=delay_ms):
                self._calls.on_accept(peer, id, frames, now, delay_s=delay_ms / 1000)
            case Part(id=id) | More(id=id) | Result(id=id) | Ack(id=id):
                self._forward_handlers[message.kind.encode()](peer, id, frames, now)
            case Ready():
                self._on_ready(peer, message, now)
            case Busy(id=id):
                self._calls.on_busy(peer, id, now)
            case Bye():
                self._on_bye(peer, message, now)
            case Failed():
                self._on_failed(peer, message, now)
            case Crashed():
                self._on_crashed(peer, message, now)
            case Databases() if (replica := self._replicas.get(peer)) is not None:
                replica.databases = message
            case Health() if (replica := self._replicas.get(peer)) is not None:
                self._calls.actions += self._health.on_report(replica, message, now)
                self.long_polls.changed("status", replica.function)
            case Cancel(id=id):
                self._calls.on_cancel(peer, id, now)
            case Withdraw(id=id):
                self._calls.on_withdraw(peer, id, now)
            case Faulted(id=id):
                self._calls.on_faulted(peer, id)
            case Query(what=what) if what == LEASE_QUERY:
                self._calls.actions += self._call_leases.on_request(peer, message, now)
            case Served(for_calls=True, body=body) if self.access.acts_as_gateway(peer):
                report = LeaseReport.from_json(body or b"")
                self._calls.actions += self._call_leases.on_served(report, now)
            case Served(id=id, for_calls=False, body=body):
                served = ProxyStats.from_json(body or b"")
                self._calls.actions += self._reservations.on_served(peer, id, served, now)
            case Probed() if self.access.acts_as_gateway(peer):
                self._stand_ins.on_probed(message, now)
                self.long_polls.changed(PROBES_QUERY, "")
            case Provided() if self.access.acts_as_gateway(peer):
                self.providers.on_report(message, now)
            case Judged() if self.access.acts_as_gateway(peer):
                self.verdicts.on_report(message, now)
            case Output(id=id, text=text):
                self._calls.actions.append(LogOutput(peer, id, text))
            case _:
                pass

    def _send(self, peer: bytes, message: Message) -> None:
        self._calls.actions.append(Send(peer, message))

    def _on_ping(self, peer: bytes, ping: Ping, now: float) -> None:
        if self._calls.is_closed:
            return  # without a PONG, callers wait for the next router
        self.stamp += 1
        is_known = peer in self._replicas
        if not is_known:
            # Replicas send READY before their first PING, so any other peer is a caller.
            caller = self._callers.get_or_create(peer, now)
            is_known, caller.is_known = caller.is_known, True
            if caller.refused_function and self._may_join(
                peer, caller.refused_function, caller.refused_node
            ):
                caller.refused_function = ""
                is_known = False  # makes the replica repeat its READY
            if caller.record_echo(ping.echo):
                self._calls.on_attached(caller, now)
            caller.record_pong(self.stamp, now)
        self._calls.actions.append(
            Send(
                peer,
                encode_pong(
                    ping.number,
                    self._epoch_text,
                    stamp=self.stamp,
                    known=is_known,
                    max_body=self._max_body,
                ),
            )
        )

    def _on_ready(self, peer: bytes, ready: Ready, now: float) -> None:
        if self._is_refused(peer, ready.function, now, ready.node):
            return
        self.access.add_token(peer, ready.credential)
        old = self._replicas.get(peer)
        if old is not None and (old.ready.session, old.function) != (ready.session, ready.function):
            self._on_lost(peer, now, still_held=set(ready.held))
            old = None
        caller = self._callers.get(peer)
        if caller is not None and not caller.calls:
            del self._callers[caller.peer]  # the replica sent a PING before READY
        replica = self._replicas.join(peer, ready, now)
        if old is not None:
            replica.silent_at = old.silent_at
        elif ready.held:
            # It has worked while this router didn't know it, as during a long partition.
            replica.silent_at = now
        self.long_polls.changed("status", ready.function)
        if (problem := _incompatibility(ready)) is None:
            replica.pool.load_failures.loaded()
        else:
            self._send(peer, Error(code="protocol_error", message=problem))
            self._replicas.refuse(replica, problem)
        self._calls.on_joined(replica, old, now)
        if problem is not None:
            self._calls.fail_unloadable(replica.pool, now)
        if self._replicas.make_available(replica):
            self._calls.dispatch(replica.pool, now)

    def _on_bye(self, peer: bytes, bye: Bye, now: float) -> None:
        self._send(peer, Ack(id=bye.session))
        replica = self._replicas.get(peer)
        if replica is None:
            return
        self._calls.send_deferred_acks(replica)
        self._replicas.drain(replica, bye.held)
        self.long_polls.changed("status", replica.function)
        for id, call in list(replica.calls.items()):
            if id not in bye.held and call.replica == peer:
                del replica.calls[id]
                self._replicas.remove_running(replica, id)
                self._calls.on_not_taken(call, now)
        self._calls.actions += recall_reservations(replica)
        if not bye.held:
            self._replicas.forget(peer)

    def _may_join(self, peer: bytes, function: str, node: str) -> bool:
        # A replica may run there for a while after a partition, or after a stack deploy.
        return (
            self.access.may_serve(peer, function)
            and (function, node) not in self._nodes_without_data
        )

    def _is_refused(self, peer: bytes, function: str, now: float, node: str = "") -> bool:
        """Reject a peer that may not serve the function. That may still change later."""
        if self._may_join(peer, function, node):
            return False
        caller = self._callers.get_or_create(peer, now)
        caller.is_known = True
        caller.refused_function, caller.refused_node = function, node
        message = f"the data of {function} isn't on {node}"
        if not self.access.may_serve(peer, function):
            self.access.refused += 1
            message = f"this key may not serve {function}"
        self._send(peer, Error(code="unauthorized", message=message))
        return True

    def _on_failed(self, peer: bytes, failed: Failed, now: float) -> None:
        if self._is_refused(peer, failed.function, now):
            return
        replica = self._replicas.get(peer)
        self._replicas.forget(peer)
        for call in list(replica.calls.values()) if replica is not None else ():
            if call.replica == peer:
                self._calls.on_not_taken(call, now)
        self._callers.get_or_create(peer, now).is_known = True  # or it would repeat its FAILED
        pool = self._replicas.pool(failed.function)
        pool.joined_at = now
        wait_s = pool.load_failures.add(failed, now)
        self.long_polls.changed("status", failed.function)
        self._send(peer, Ack(id=failed.session, wait_ms=round(wait_s * 1000)))
        self._calls.fail_unloadable(pool, now)

    def _on_crashed(self, peer: bytes, crashed: Crashed, now: float) -> None:
        replica = self._replicas.get(peer)
        if replica is None or replica.draining:
            return
        how = crashed.how[:_MAX_CRASH_DESCRIPTION_CHARS]
        uptime_s = crashed.uptime_ms / 1000
        replica.pool.crashes.add(how, at=now, uptime_s=uptime_s, count=crashed.count)
        self.long_polls.changed("status", replica.function)

    # Callers and replicas joining and leaving

    def _on_unreachable(self, peer: bytes, id: str, now: float) -> None:
        if (replica := self._replicas.get(peer)) is not None:
            replica.mark_unreachable(now)
            self._replicas.make_unavailable(replica)
            self._calls.on_unreachable(peer, id, now)
        elif (caller := self._callers.get(peer)) is not None:
            caller.mark_unreachable(now)

    def _on_catalogue(self, catalogue: Catalogue | CatalogueChanges, now: float) -> None:
        if self._is_overdue(now):
            self.long_polls.changed(PROBES_QUERY, "")
        for function in catalogue.changed:
            self.long_polls.changed("status", function)
        for function in catalogue.redeployed:
            if (pool := self._replicas.pools.get(function)) is not None:
                pool.crashes.reset()
                pool.load_failures.on_redeployed()
            if function in catalogue.stop_first:
                self._replicas.pool(function).load_failures.expect_rollback(now)
        if isinstance(catalogue, Catalogue):
            self._replace_catalogue(catalogue, now)
        else:
            self._names.confirm(now)
            self._replicas.update_some(catalogue.desired_replicas, catalogue.policies, now)
        self._update_upstreams(catalogue.upstreams)
        if catalogue.traefiks != self.traefiks:
            self.traefiks = catalogue.traefiks
            self.long_polls.changed(UPSTREAMS_QUERY, "")
        if not self._is_catalogue_cached:
            self._routes_expire_at = now + UNCONFIRMED_ROUTES_TIMEOUT_S
        self._lookup.jobs_problem = catalogue.jobs_problem
        self._lookup.without_volume = catalogue.without_volume
        self._nodes_without_data = catalogue.nodes_without_data
        self._resolve_unknown(now)
        self._calls.fail_unserved(now)
        self._calls.actions += self._call_leases.recall_invalid(now)

    def _update_upstreams(self, changes: Mapping[str, UpstreamReport | None]) -> None:
        for name, report in changes.items():
            previous = self._stand_ins.reports.get(name)
            if (report and report.settings) != (previous and previous.settings):
                self.long_polls.changed(UPSTREAMS_QUERY, "")
            self.long_polls.changed(PROBES_QUERY, "")
        self._stand_ins.update(changes)

    def _replace_catalogue(self, catalogue: Catalogue, now: float) -> None:
        self.access.adopted = catalogue.adopted
        self._is_catalogue_cached = catalogue.is_cached
        self.long_polls.changed(UPSTREAMS_QUERY, "")  # the first catalogue may have none
        self._names.update(catalogue.functions, now, catalogue.environments)
        removed_keys = self.access.update(
            catalogue.keys, catalogue.public, catalogue.partly_public, is_cached=catalogue.is_cached
        )
        self.bypasses.on_keys_removed(removed_keys, now)
        if removed_keys:  # their queued calls would otherwise run as those of the shared key
            self._lookup.recheck_queued_calls()
        for replica in self._replicas:
            if not replica.draining and not self.access.may_serve(replica.peer, replica.function):
                self._replicas.drain(replica, replica.calls)  # the replica's key is no longer valid
        self._replicas.update(catalogue.desired_replicas, catalogue.policies, now)
        self._lookup.unrouted = catalogue.unrouted
        self._lookup.admitted_tags = catalogue.admitted_tags
        self._lookup.update_access_tags(catalogue.access_tags)
        self._calls.actions += self._reservations.recall_stale(catalogue.access_tags)

    def _resolve_unknown(self, now: float) -> None:
        """Resolve calls again if their function has no replicas and isn't in the catalogue."""
        for function in [name for name in self._replicas.active if name not in self._names]:
            pool = self._replicas.pools[function]
            # With replicas, the function is being removed, and its remaining calls finish first.
            if not pool.replicas:
                self.long_polls.changed("status", function)
                self._replicas.drop(function)
                self._calls.reresolve(pool, now)

    def _sweep(self, now: float) -> None:
        if now > self._sweep_at + SUSPECT_AFTER_S:
            # The router itself was stalled and hasn't read its peers' messages, so reset their
            # timers.
            peers: list[Peer] = [*self._replicas, *self._callers.values()]
            for peer in peers:
                peer.last_seen = now
                peer.disconnected_at = peer.disconnected_at and now
        self._sweep_at = next_multiple(now, SWEEP_INTERVAL_S)
        self._stand_ins.on_sweep(now)
        if self._are_routes_confirmed != (now < self._routes_expire_at):
            self._are_routes_confirmed = not self._are_routes_confirmed
            self.long_polls.changed(UPSTREAMS_QUERY, "")
        if now >= self._settled_at:
            self.access.has_all_tokens = True
        for replica in self._replicas:
            self._calls.send_deferred_acks(replica)
            if replica.calls and replica.is_suspect(now):
                replica.silent_at = now
            if replica.is_lost(now) and not self._may_be_partitioned(replica, now):
                if replica.has_crashed:
                    at = replica.last_seen
                    how = "was killed with its replica"
                    replica.pool.crashes.add(how, at=at, uptime_s=at - replica.joined_at)
                self._on_lost(replica.peer, now, still_held=set())
                self._calls.fail_unloadable(replica.pool, now)
                continue
            if replica.is_ping_due(now):
                self._send(replica.peer, Ping(number=0))
            if not replica.is_suspect(now) and self._replicas.make_available(replica):
                self._calls.dispatch(replica.pool, now)
        for caller in list(self._callers.values()):
            if caller.calls and caller.is_suspect(now):
                caller.silent_at = now
            if caller.is_lost(now):
                if self._may_come_back(caller, now):
                    continue
                del self._callers[caller.peer]
                for call in list(caller.calls.values()):
                    self._calls.abandon(call, now)
            elif caller.is_away(now):
                # Forget calls whose replica is silent too, so that they don't keep that replica
                # from being declared lost.
                for call in list(caller.calls.values()):
                    holder = self._replicas.get(call.replica) if call.replica else None
                    if holder is not None and holder.is_suspect(now):
                        self._calls.abandon(call, now)
            elif caller.calls and caller.is_ping_due(now):
                self._send(caller.peer, Ping(number=0))
        self._calls.actions += self._health.on_sweep(now)
        self._calls.fail_blocked_calls(now)
        self._calls.actions += self._call_leases.recall_invalid(now)
        if self._names.is_overdue(now):
            self._resolve_unknown(now)  # don't keep waiting for a catalogue
        self._calls.ended.prune(now)
        for pool in self._replicas.active.values():
            pool.jobs.expire_backlog(now)
        dropped = self._replicas.drop_empty(self._names)
        for function in [*dropped, *self._replicas.deactivate_sleeping(now)]:
            self.long_polls.changed("status", function)

    @staticmethod
    def _may_be_partitioned(replica: Replica, now: float) -> bool:
        """Return whether this router may be partitioned: the replica's callers are silent too.

        In that case the callers decide what happens to the calls, or the replica gets another
        `LOST_AFTER_S` seconds.
        """
        return any(now < call.caller.silent_at + LOST_AFTER_S for call in replica.calls.values())

    def _may_come_back(self, caller: Caller, now: float) -> bool:
        """Return whether a replica that holds one of the caller's calls has just come back.

        That suggests that this router was partitioned, so the caller gets time to come back too.
        """
        holders = (
            self._replicas.get(call.replica) for call in caller.calls.values() if call.replica
        )
        return any(
            holder is not None
            and not holder.is_suspect(now)
            and now < holder.silent_at + LOST_AFTER_S
            for holder in holders
        )

    def _on_lost(self, peer: bytes, now: float, still_held: set[str]) -> None:
        """Handle a lost replica. Its calls are lost too, unless its new session holds them."""
        replica = self._replicas.require(peer)
        self._replicas.forget(peer)
        self.long_polls.changed("status", replica.function)
        for call in list(replica.calls.values()):
            if call.replica == peer and call.id not in still_held:
                self._calls.on_replica_lost(call, now)


def _incompatibility(ready: Ready) -> str | None:
    """Return why the replica can't be given calls, or None if it can."""
    if len(ready.function) > MAX_FUNCTION_NAME_CHARS:
        return f"a function's name has at most {MAX_FUNCTION_NAME_CHARS} characters"
    if ready.protocol > PROTOCOL:
        return (
            f"its runtime speaks protocol {ready.protocol}, and the router {PROTOCOL}. Upgrade the "
            f"controller with `funker up`, or run its release's `funker rebuild {ready.function}`"
        )
    if ready.protocol < PROTOCOL or is_runtime_too_old(
        ready.version, sets_secret_variables=ready.secret_env
    ):
        # The remedy comes first, because `funker ls` cuts off a long status.
        return f"run `funker rebuild {ready.function}`, because its runtime is too old"
    return None
