"""Decides when a problem begins and ends, and what each channel is told. Pure.

An alert is pending, firing or resolved, as in Prometheus. Only this module changes alerts.

- A channel gets at most one message per `MESSAGE_INTERVAL_S`, with all changes since the last one.
- Each alert that has fired is reported to each channel once: as begun and later as ended, or, if it
  is over by then, as both at once. The latter resolves it without `RESOLVE_DELAY_S`, so that a
  problem that returns is a new alert.
- The alerts that begin or end around the same time as the loss of a node change their phase
  together, so that one cause gives one message.
- An alert resolves only on an observation that would have shown its problem.
- A change stays due for a channel until it is delivered there. Channels are independent, so a
  failing one causes no repeats on the others.

Times are Unix times in seconds, because the state outlives the process.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple

from funker.notifications.problems import Observation, is_about_nodes, is_event, is_outage
from funker.protocol.conditions import Condition, ConditionKey

#: An alert fires once its problem has lasted this long.
FIRING_DELAY_S = 60.0
#: A pending alert is dropped once its problem has been absent for this long.
PENDING_GAP_S = 30.0
#: A firing alert resolves once its problem has been absent for this long.
RESOLVE_DELAY_S = 300.0
#: What the loss of a node has caused may end this much later than it, and still resolves with it.
NODE_RECOVERY_S = 120.0
#: Minimum time between two messages to a channel.
MESSAGE_INTERVAL_S = 300.0
#: Minimum time until further failed jobs of the same function are reported.
UPDATE_INTERVAL_S = 3600.0
#: Firing alerts are repeated at this interval.
REMINDER_INTERVAL_S = 86_400.0
#: Delay after a failed delivery. Doubles with each failure, up to `MESSAGE_INTERVAL_S`.
RETRY_DELAY_S = 30.0
#: A resolved alert that can't be delivered is dropped after this long, which bounds the state.
UNDELIVERED_TTL_S = 7 * 86_400.0


class Phase(StrEnum):
    PENDING = "pending"
    FIRING = "firing"
    RESOLVED = "resolved"


class ChangeKind(StrEnum):
    """In the order of a message's lines."""

    BEGAN = "began"
    #: The problem began and ended before the channel could be told.
    MISSED = "missed"
    ENDED = "ended"
    REMINDER = "reminder"


class Change(NamedTuple):
    kind: ChangeKind
    problem: Condition
    #: None for a line without times.
    began_at: float | None = None
    #: None while the problem lasts.
    ended_at: float | None = None
    #: How often the problem has occurred between these times.
    occurrences: int = 1


class Receipt(NamedTuple):
    """What a channel was last told about an alert."""

    at: float
    last_failure_at: float = 0.0
    is_resolved: bool = False


@dataclass(frozen=True)
class Alert:
    problem: Condition
    phase: Phase
    began_at: float
    #: When the problem was first seen to be over. None while it lasts.
    absent_since: float | None = None
    #: By channel ID.
    receipts: Mapping[str, Receipt] = field(default_factory=dict)
    #: More than 1 if resolved alerts were merged, because a channel was unreachable for long.
    occurrences: int = 1


class Channel(NamedTuple):
    #: The time of the last attempt to deliver a message. None if there was none.
    attempted_at: float | None = None
    #: The number of consecutive failed attempts.
    failures: int = 0


@dataclass(frozen=True)
class State:
    alerts: Sequence[Alert] = ()
    #: By channel ID.
    channels: Mapping[str, Channel] = field(default_factory=dict)


def with_channels(state: State, channel_ids: Collection[str]) -> State:
    """Return the state for these channels. New ones will be told about all firing alerts."""
    alerts = [
        replace(
            alert, receipts={id: alert.receipts[id] for id in channel_ids if id in alert.receipts}
        )
        for alert in state.alerts
        if alert.phase != Phase.RESOLVED or state.channels.keys() & channel_ids
    ]
    return State(alerts, {id: state.channels.get(id, Channel()) for id in channel_ids})


def on_restored(state: State, now: float) -> State:
    """Return the state for a controller that was restored from a backup.

    Alerts about the old nodes and the controller on them are dropped, and so are all that no
    channel knows of. A problem that still exists is reported again. Reminders start over, because
    they would quote the old swarm.
    """
    alerts = [
        replace(alert, receipts={id: r._replace(at=now) for id, r in alert.receipts.items()})
        for alert in state.alerts
        if is_event(alert.problem) or (alert.receipts and not is_about_nodes(alert.problem))
    ]
    return State(alerts, dict.fromkeys(state.channels, Channel()))


def on_observation(state: State, observation: Observation, now: float) -> State:
    present = {problem.key: problem for problem in observation.problems}
    resolved = [alert for alert in state.alerts if alert.phase == Phase.RESOLVED]
    active = {
        observation.current_keys.get(alert.problem.key, alert.problem.key): alert
        for alert in state.alerts
        if alert.phase != Phase.RESOLVED
    }
    vanished = [alert for key, alert in active.items() if key not in present]
    for key, problem in present.items():
        active.setdefault(key, Alert(problem, Phase.PENDING, _began_at(problem, vanished, now)))

    updated = [
        _on_present(previous, present[key], now)
        if key in present
        else _on_absent(previous, observation, now)
        for key, previous in active.items()
    ]
    remaining: list[Alert] = []
    for alert in _grouped_with_nodes([*filter(None, updated)], active, observation, now):
        (resolved if alert.phase == Phase.RESOLVED else remaining).append(alert)
    undelivered = (alert for alert in resolved if _is_undelivered(alert, state, now))
    return replace(state, alerts=[*_merged(undelivered, state, now), *remaining])


def _grouped_with_nodes(
    alerts: Sequence[Alert],
    before: Mapping[ConditionKey, Alert],
    observation: Observation,
    now: float,
) -> Iterator[Alert]:
    """Fire and resolve alerts together with that of a lost node. `before` has their last phases.

    The node and what ran on it are noticed at different times. Otherwise the first of them would be
    sent alone, and the others only after `MESSAGE_INTERVAL_S`.
    """
    present = {problem.key for problem in observation.problems if not is_event(problem)}
    new = {key for key in present if before[key].phase == Phase.PENDING}
    fires = any(key.kind == "node" for key in new) and any(
        alert.problem.key in new and alert.phase == Phase.FIRING for alert in alerts
    )
    resolves = any(
        alert.problem.kind == "node" and alert.phase == Phase.RESOLVED for alert in alerts
    )
    for alert in alerts:
        absent_s = 0.0 if alert.absent_since is None else now - alert.absent_since
        is_over = absent_s >= RESOLVE_DELAY_S - NODE_RECOVERY_S and observation.covers(
            alert.problem
        )
        if fires and alert.problem.key in new:
            yield replace(alert, phase=Phase.FIRING)
        elif resolves and alert.phase == Phase.FIRING and is_over:
            yield replace(alert, phase=Phase.RESOLVED)
        else:
            yield alert


def _began_at(problem: Condition, vanished: Iterable[Alert], now: float) -> float:
    """Return when a new problem began. An outage whose symptom changes doesn't start over."""
    earlier = (
        alert.began_at
        for alert in vanished
        if alert.phase == Phase.PENDING
        and alert.problem.subject == problem.subject
        and is_outage(alert.problem)
        and is_outage(problem)
    )
    return min(earlier, default=now)


def _merged(resolved: Iterable[Alert], state: State, now: float) -> Iterable[Alert]:
    """Merge the alerts of a problem that the same channels have missed, which bounds the state."""
    merged: dict[tuple[ConditionKey, tuple[ChangeKind | None, ...]], Alert] = {}
    for alert in resolved:
        group = (alert.problem.key, tuple(_change(alert, id, now) for id in state.channels))
        first = merged.setdefault(group, alert)
        if first is not alert:
            occurrences = first.occurrences + alert.occurrences
            merged[group] = replace(alert, began_at=first.began_at, occurrences=occurrences)
    return merged.values()


def _on_present(alert: Alert, problem: Condition, now: float) -> Alert:
    is_firing = is_event(problem) or _elapsed(alert.began_at, now) >= FIRING_DELAY_S
    phase = Phase.FIRING if is_firing else alert.phase
    return replace(alert, problem=problem, phase=phase, absent_since=None)


def _on_absent(alert: Alert, observation: Observation, now: float) -> Alert | None:
    """Return the alert after an observation without its problem, or None to drop it."""
    if not observation.covers(alert.problem):
        return alert
    if alert.absent_since is None:
        is_over = alert.phase == Phase.PENDING or observation.shows_recovery(alert.problem)
        return replace(alert, absent_since=now) if is_over else alert
    absent_s = now - alert.absent_since
    if alert.phase == Phase.PENDING:
        return None if absent_s >= PENDING_GAP_S else alert
    return replace(alert, phase=Phase.RESOLVED) if absent_s >= RESOLVE_DELAY_S else alert


def _is_undelivered(alert: Alert, state: State, now: float) -> bool:
    is_expired = now - (alert.absent_since or 0.0) > UNDELIVERED_TTL_S
    return not is_expired and any(_change(alert, id, now) for id in state.channels)


def due_changes(state: State, channel_id: str, now: float) -> list[Change]:
    """Return the changes to send to a channel now. Empty if no message is due."""
    channel = state.channels[channel_id]
    interval_s = MESSAGE_INTERVAL_S
    if channel.failures:
        interval_s = min(RETRY_DELAY_S * 2 ** min(channel.failures - 1, 10), interval_s)
    if channel.attempted_at is not None and _elapsed(channel.attempted_at, now) < interval_s:
        return []
    return _changes(state, channel_id, now)


def is_delivery_failing(state: State, now: float) -> bool:
    """Whether a channel has changes that couldn't be delivered."""
    return any(
        channel.failures and _changes(state, id, now) for id, channel in state.channels.items()
    )


def _changes(state: State, channel_id: str, now: float) -> list[Change]:
    kinds = [(alert, _change(alert, channel_id, now)) for alert in state.alerts]
    # One reminder lists all open problems, so that there is only one reminder per day.
    has_reminder = any(kind == ChangeKind.REMINDER for _, kind in kinds)
    return [
        Change(
            kind or ChangeKind.REMINDER,
            alert.problem,
            alert.began_at,
            None if is_event(alert.problem) else alert.absent_since,
            alert.occurrences,
        )
        for alert, kind in kinds
        if kind or (has_reminder and _is_open(alert))
    ]


def _change(alert: Alert, channel_id: str, now: float) -> ChangeKind | None:
    """Return what a channel has yet to be told about an alert."""
    receipt = alert.receipts.get(channel_id)
    if alert.phase == Phase.PENDING:
        return None
    if is_event(alert.problem):
        return None if receipt else ChangeKind.BEGAN
    if alert.phase == Phase.RESOLVED:
        if receipt is None:
            return ChangeKind.MISSED
        return None if receipt.is_resolved else ChangeKind.ENDED
    if receipt is None:
        return ChangeKind.BEGAN if _is_open(alert) else ChangeKind.MISSED
    if not _is_open(alert):
        return None
    age_s = _elapsed(receipt.at, now)
    if alert.problem.at > receipt.last_failure_at and age_s >= UPDATE_INTERVAL_S:
        return ChangeKind.BEGAN
    return ChangeKind.REMINDER if age_s >= REMINDER_INTERVAL_S else None


def _is_open(alert: Alert) -> bool:
    return (
        alert.phase == Phase.FIRING and alert.absent_since is None and not is_event(alert.problem)
    )


def on_delivered(state: State, channel_id: str, changes: Sequence[Change], now: float) -> State:
    """Record that the channel has received the result of `due_changes`."""
    kinds = {(change.problem.key, change.began_at): change.kind for change in changes}
    alerts = []
    for alert in state.alerts:
        if kind := kinds.get((alert.problem.key, alert.began_at)):
            phase = Phase.RESOLVED if kind == ChangeKind.MISSED else alert.phase
            receipt = Receipt(now, alert.problem.at, phase == Phase.RESOLVED)
            receipts = {**alert.receipts, channel_id: receipt}
            alerts.append(replace(alert, phase=phase, receipts=receipts))
        else:
            alerts.append(alert)
    return State(alerts, {**state.channels, channel_id: Channel(now)})


def on_delivery_failed(state: State, channel_id: str, now: float) -> State:
    channel = Channel(now, state.channels[channel_id].failures + 1)
    return replace(state, channels={**state.channels, channel_id: channel})


def _elapsed(since: float, now: float) -> float:
    """Return the absolute difference, so that setting the clock back can't suppress messages."""
    return abs(now - since)
