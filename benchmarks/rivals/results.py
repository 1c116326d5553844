"""Saves the published turns of each group, so that one group can be published again alone."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from benchmarks.rivals.comparison import Comparison, Contender

FILE = Path(__file__).parents[2] / "docs/rivals.json"


@dataclass(frozen=True)
class GroupResult:
    comparisons: Sequence[Comparison]
    #: Sentences about the machine and the rivals' versions.
    conditions: Sequence[str]

    def beside_rivals(self) -> GroupResult:
        """Return the group without the rows that compare Funker with itself."""
        rows = [row for row in self.comparisons if not row.reference.is_funker]
        return GroupResult(rows, self.conditions)


def load(file: Path) -> dict[str, GroupResult]:
    saved = json.loads(file.read_text()) if file.exists() else {}
    return {
        name: GroupResult([*map(_from_json, group["comparisons"])], group["conditions"])
        for name, group in saved.items()
    }


def save(results: Mapping[str, GroupResult], file: Path) -> None:
    saved = {
        name: {"conditions": group.conditions, "comparisons": [*map(_to_json, group.comparisons)]}
        for name, group in results.items()
    }
    file.write_text(json.dumps(saved, indent=1, ensure_ascii=False) + "\n")


def footnotes(results: Mapping[str, GroupResult]) -> list[str]:
    """Return each condition once, with the names of its groups unless it applies to all."""
    groups_by_condition: dict[str, list[str]] = {}
    for name, group in results.items():
        for condition in group.conditions:
            groups_by_condition.setdefault(condition, []).append(name)
    return [
        condition if len(names) == len(results) else f"{', '.join(names)}: {condition}"
        for condition, names in sorted(groups_by_condition.items())
    ]


def _to_json(comparison: Comparison) -> dict[str, Any]:
    return {
        "work": comparison.work,
        "unit": comparison.unit,
        "reference": comparison.reference.name,
        "target_ratio": comparison.target_ratio,
        "higher_is_better": comparison.higher_is_better,
        "contenders": [
            {
                "contender": asdict(contender),
                "samples": samples,
                "p99_ms": comparison.p99_samples.get(contender),
            }
            for contender, samples in comparison.samples.items()
        ],
    }


def _from_json(saved: Mapping[str, Any]) -> Comparison:
    rows = {Contender(**row["contender"]): row for row in saved["contenders"]}
    return Comparison(
        work=saved["work"],
        unit=saved["unit"],
        samples={contender: row["samples"] for contender, row in rows.items()},
        reference=next(contender for contender in rows if contender.name == saved["reference"]),
        target_ratio=saved["target_ratio"],
        higher_is_better=saved["higher_is_better"],
        p99_samples={contender: row["p99_ms"] for contender, row in rows.items() if row["p99_ms"]},
    )
