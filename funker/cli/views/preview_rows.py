"""Collapses each preview into one row of `funker ls`, so that previews don't hide production."""

from __future__ import annotations

from collections.abc import Sequence

from funker.cli.output import age
from funker.cli.views.function_status import LiveStatus
from funker.protocol.conditions import message_of
from funker.spec.environments import EnvironmentLabel, read

#: `funker ls` warns about environments that expire within this many seconds.
EXPIRY_WARNING_S = 2 * 86_400
#: The kinds of conditions that a preview's row doesn't repeat for each of its functions.
_SUMMARIZED_KINDS = ("asleep", "quiet", "incomplete")


def rows(all_states: Sequence[LiveStatus], now: float) -> list[dict[str, object]]:
    """Return a summary row for each preview, including its functions' conditions."""
    table_rows = []
    for environment, states in _environments(all_states):
        if environment.branch:
            functions = [state.function for state in states]
            running = sum(function.running for function in functions)
            desired = sum(function.wanted for function in functions)
            notes = [
                f"{state.function.name}: {condition.message}"
                for state in states
                for condition in state.conditions
                if condition.kind not in _SUMMARIZED_KINDS
            ]
            if any(state.has("incomplete") for state in states):
                notes.append("incomplete")
            conditions = (condition for state in states for condition in state.conditions)
            if unreachable := message_of(conditions, "unreachable"):
                notes = [unreachable]
            notes = notes or ["ok" if desired else "asleep"]
            if environment.expires:
                notes.append(f"expires in {age(max(environment.expires - now, 0))}")
            row: dict[str, object] = dict.fromkeys(("median", "p95", "image", "age"), "-")
            row |= {"name": environment.qualified_name, "replicas": f"{running}/{desired}"}
            calls = sum(state.recent.calls for state in states)
            table_rows.append(row | {"calls": calls, "status": "; ".join(notes)})
    return table_rows


def warnings(states: Sequence[LiveStatus], now: float) -> list[str]:
    return [
        f"{environment.qualified_name} expires in {age(environment.expires - now)} "
        "unless it is redeployed"
        for environment, _ in _environments(states)
        if now < environment.expires < now + EXPIRY_WARNING_S
    ]


def _environments(states: Sequence[LiveStatus]) -> list[tuple[EnvironmentLabel, list[LiveStatus]]]:
    """Group functions by environment. Each group comes with the label that expires last."""
    groups: dict[tuple[str, str], list[tuple[EnvironmentLabel, LiveStatus]]] = {}
    for state in states:
        if label := read(state.function.labels):
            groups.setdefault((label.qualified_name, label.suffix), []).append((label, state))
    return [
        (
            max((label for label, _ in pairs), key=lambda label: label.expiry),
            [state for _, state in pairs],
        )
        for _, pairs in sorted(groups.items())
    ]
