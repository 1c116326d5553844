"""A canary: a function's next version, which runs next to the present one and gets some calls.
Pure.

Canaries are functions with names of their own (`function_names.canary_of`). A label has the share
of the calls, and the function's next spec. Schedules, events and host names stay with the function,
so that nothing happens twice.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict
from typing import NamedTuple

from funker.names.canaries import canary_of
from funker.spec.function import FunctionSpec
from funker.spec.parse.values import MAX_NAME, SpecError
from funker.spec.policies.triggers import Triggers
from funker.spec.versions import NOTHING_SAID, About

#: A canary is released after so many calls, and withdrawn if it hasn't had them in so many seconds.
CALLS, PATIENCE_S = 50, 600.0

#: Looks like a user's label: earlier releases keep such labels.
LABEL = "io.funker.canary"


class Canary(NamedTuple):
    """The content of a canary's label."""

    #: From 0 to 1. With 0, only calls to the canary's own name arrive.
    share: float
    #: The function's spec if the canary succeeds.
    spec: FunctionSpec
    about: About


def parse_share(text: str) -> float:
    """Parse `10%` or `0.1`. Raises `SpecError`."""
    number = text.strip().removesuffix("%")
    try:
        share = float(number) / (100 if number != text.strip() else 1)
    except ValueError:
        share = -1.0
    if not 0 < share < 1:
        raise SpecError(
            "canary", f'"{text}" isn\'t a share of the calls', hint="Write it like `10%`."
        )
    return share


def as_canary(spec: FunctionSpec, share: float, about: About = NOTHING_SAID) -> FunctionSpec:
    """Return the canary for a function's next spec. Raises `SpecError`."""
    name = canary_of(spec.name)
    if len(name) > MAX_NAME:
        hint = (
            f"The name of a function with a canary may have {MAX_NAME - len(canary_of(''))} "
            "characters."
        )
        raise SpecError("canary", f"the name {spec.name} is too long", hint=hint)
    # Only checks call a canary without a share.
    alone = {} if share else {"replicas": 1, "scale": None}
    content = {"share": share, "spec": spec.model_dump(mode="json"), "about": asdict(about)}
    text = json.dumps(content, separators=(",", ":"))
    return spec.changed(
        name=name,
        triggers=Triggers(),
        http_host="",
        http_path="",
        networks=[network.model_copy(update={"aliases": ()}) for network in spec.networks],
        labels=spec.labels | {LABEL: text},
        **alone,
    )


def is_canary(labels: Mapping[str, str]) -> bool:
    """Whether a function is a canary. Its name doesn't tell: `shop--next` is a valid name."""
    return LABEL in labels


def share_of(labels: Mapping[str, str]) -> float:
    """Return the share of the calls, or 0 for any other function."""
    try:
        return float(json.loads(labels[LABEL])["share"]) if LABEL in labels else 0.0
    except (ValueError, KeyError, TypeError):  # edited by hand
        return 0.0


def read_canary(labels: Mapping[str, str]) -> Canary | None:
    """Return the canary, or None if this release doesn't understand the label."""
    try:
        content = json.loads(labels.get(LABEL, "null"))
        return content and Canary(
            float(content["share"]), FunctionSpec(**content["spec"]), About(**content["about"])
        )
    except (ValueError, KeyError, TypeError, SpecError):
        return None
