"""Collapses each preview into one row of `funker ls`, so that previews don't hide production."""

from __future__ import annotations

from collections.abc import Sequence

from funker.cli.output import age
from funker.cli.views.function_status import Live
from funker.spec.environments import OwnNames, read

#: `funker ls` warns about environments that expire within this many seconds.
SOON_S = 2 * 86_400


def rows(found: Sequence[Live], now: float) -> list[dict[str, object]]:
    """Return a summary row for each preview, including its functions' conditions."""
    made = []
    for own, states in _environments(found):
        if own.branch:
            functions = [each.function for each in states]
            running = sum(f.running for f in functions)
            wanted = sum(f.wanted for f in functions)
            marks = [
                f"{state.function.name}: {each.says}"
                for state in states
                for each in state.troubles
                if each.level in ("bad", "slow")
            ]
            if any(each.kind == "incomplete" for state in states for each in state.troubles):
                marks.append("incomplete")
            marks = marks or ["ok" if wanted else "asleep"]
            marks += [f"goes in {age(max(own.expires - now, 0))}"] if own.expires else []
            row: dict[str, object] = dict.fromkeys(("median", "p95", "image", "age"), "-")
            row |= {"name": own.whole_name, "replicas": f"{running}/{wanted}"}
            calls = sum(each.recent.calls for each in states)
            made.append(row | {"calls": calls, "status": "; ".join(marks)})
    return made


def warnings(found: Sequence[Live], now: float) -> list[str]:
    return [
        f"{own.whole_name} goes in {age(own.expires - now)}, unless it is deployed again"
        for own, _ in _environments(found)
        if now < own.expires < now + SOON_S
    ]


def _environments(found: Sequence[Live]) -> list[tuple[OwnNames, list[Live]]]:
    """Group functions by environment. Each group comes with the label that expires last."""
    groups: dict[tuple[str, str], list[tuple[OwnNames, Live]]] = {}
    for state in found:
        if own := read(state.function.labels):
            groups.setdefault((own.whole_name, own.suffix), []).append((own, state))
    return [
        (max((own for own, _ in pairs), key=lambda own: own.end), [state for _, state in pairs])
        for _, pairs in sorted(groups.items())
    ]
