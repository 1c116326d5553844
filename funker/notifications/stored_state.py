"""The JSON form of the state of alerts. It identifies channels by a hash, not by URL. Pure."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any, cast

from funker.notifications.alerts import Alert, Channel, Phase, Receipt, State, on_restored
from funker.protocol.conditions import Condition, ConditionKey, Kind

#: Increment it for changes that older releases would misread.
FORMAT = 1


def encode(state: State) -> bytes:
    fields = {
        "format": FORMAT,
        "channels": {id: channel._asdict() for id, channel in state.channels.items()},
        "alerts": [
            {
                "key": alert.problem.key,
                "text": alert.problem.message,
                "cause": alert.problem.cause,
                "version": alert.problem.since,
                "last_failure_at": alert.problem.at,
                "phase": alert.phase,
                "began_at": alert.began_at,
                "absent_since": alert.absent_since,
                "receipts": alert.receipts,
                "occurrences": alert.occurrences,
            }
            for alert in state.alerts
        ],
    }
    return json.dumps(fields, separators=(",", ":")).encode()


def decode(content: bytes) -> State:
    """Raises `ValueError` for content that is damaged or has another format."""
    try:
        fields = json.loads(content)
        if fields["format"] != FORMAT:
            raise ValueError(f"its format is {fields['format']}, not {FORMAT}")
        channels = {
            id: Channel(_optional_time(channel["attempted_at"]), int(channel["failures"]))
            for id, channel in fields["channels"].items()
        }
        return State([*map(_decode_alert, fields["alerts"])], channels)
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"it is damaged: {error!r}") from None


def restored(content: bytes, now: float) -> bytes:
    """Return the saved state of a backup as a restored controller should start with it."""
    try:
        return encode(on_restored(decode(content), now))
    except ValueError:  # the notifier reports that, and starts without a state
        return content


def needs_saving(state: State, saved: State) -> bool:
    """Whether the states differ in more than the details of problems, which change constantly."""
    return _without_details(state) != _without_details(saved)


def _without_details(state: State) -> State:
    alerts = [
        replace(alert, problem=alert.problem._replace(message="", cause="", at=0.0))
        for alert in state.alerts
    ]
    return replace(state, alerts=alerts)


def _decode_alert(fields: Any) -> Alert:
    subject, kind, instance = ConditionKey(*map(str, fields["key"]))
    problem = Condition(
        "bad",
        cast(Kind, kind),
        str(fields["text"]),
        subject=subject,
        cause=str(fields["cause"]),
        since=int(fields["version"]),
        at=float(fields["last_failure_at"]),
        instance=instance,
    )
    receipts = {
        id: Receipt(float(at), float(last_failure_at), bool(is_resolved))
        for id, (at, last_failure_at, is_resolved) in fields["receipts"].items()
    }
    return Alert(
        problem,
        Phase(fields["phase"]),
        float(fields["began_at"]),
        _optional_time(fields["absent_since"]),
        receipts,
        int(fields.get("occurrences", 1)),  # optional in this format
    )


def _optional_time(value: Any) -> float | None:
    return None if value is None else float(value)
