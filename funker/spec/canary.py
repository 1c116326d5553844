"""Canaries: a function's next version, run next to the current one with part of its traffic. Pure.

A canary is deployed as a separate function (see `funker.names.canaries`). A label stores its
traffic weight and the spec to promote. Schedules, subscriptions and host names stay with the main
function, so that nothing is triggered twice.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict
from typing import NamedTuple

from funker.names.canaries import canary_of, function_of_canary
from funker.spec.access import Access
from funker.spec.content import without_staged_secrets
from funker.spec.function import FunctionSettings, FunctionSpec
from funker.spec.parse.values import MAX_NAME_CHARS, SpecError
from funker.spec.policies.triggers import Triggers
from funker.spec.versions import NO_DEPLOY_INFO, DeployInfo

#: Number of calls after which a healthy canary is promoted.
PROMOTION_CALLS = 50
#: A canary that hasn't received enough calls within this time is aborted.
CANARY_TIMEOUT_S = 600.0

#: Holds a `Canary` as JSON.
LABEL = "io.funker.canary"
#: The fields of `DeployInfo` that the label has beside `about`.
_OUTER_FIELDS = ("subject", "deploy_id", "app")


class Canary(NamedTuple):
    """The content of a canary's label."""

    #: Traffic weight, from 0 to 1. With 0, the canary only gets calls to its own name.
    weight: float
    #: The spec that the function gets when the canary is promoted.
    spec: FunctionSpec
    about: DeployInfo
    #: Whether the replay check precedes its promotion.
    replay_check: bool = False


def parse_weight(text: str) -> float:
    """Parse a traffic weight, such as `10%` or `0.1`. Raises `SpecError`."""
    number = text.strip().removesuffix("%")
    try:
        weight = float(number) / (100 if number != text.strip() else 1)
    except ValueError:
        weight = -1.0
    if not 0 < weight < 1:
        raise SpecError(
            "canary", f'"{text}" isn\'t a percentage between 0 and 100', hint="Write it like `10%`."
        )
    return weight


def as_canary(
    spec: FunctionSpec,
    weight: float,
    about: DeployInfo = NO_DEPLOY_INFO,
    *,
    at: float = 0.0,
    replay_check: bool = False,
) -> FunctionSpec:
    """Return the spec of the canary that runs a function's next spec. Raises `SpecError`.

    `at`, the Unix time, distinguishes the canary from earlier ones with the same spec.
    """
    name = canary_of(spec.name)
    if spec.worker:
        problem = f"{spec.name} is a worker, which gets no calls to share with a canary"
        raise SpecError("canary", problem, hint="Deploy it by itself, without `--canary`.")
    if spec.stops_first:
        raise SpecError(
            "canary",
            "a canary runs beside the old version, which `--update-order stop-first` rules out",
            hint="Leave out one of the two.",
        )
    if len(name) > MAX_NAME_CHARS:
        hint = (
            f"The name of a function with a canary may have {MAX_NAME_CHARS - len(canary_of(''))} "
            "characters."
        )
        raise SpecError("canary", f"the name {spec.name} is too long", hint=hint)
    # A canary with weight 0 only gets the deploy's check calls, so one replica is enough.
    scaling = {} if weight else {"replicas": 1, "scale": None}
    fields = asdict(about)
    outer = {name: fields.pop(name) for name in _OUTER_FIELDS}
    promoted = without_staged_secrets(spec)
    content = {"share": weight, "spec": promoted.model_dump(mode="json"), "about": fields}
    content |= {**outer, "replay_check": replay_check, "at": at}
    text = json.dumps(content, separators=(",", ":"))
    return spec.changed(
        name=name,
        triggers=Triggers(),
        http_host="",
        http_path="",
        networks=[network.model_copy(update={"aliases": ()}) for network in spec.networks],
        labels=spec.labels | {LABEL: text},
        **scaling,
    )


def is_canary(labels: Mapping[str, str]) -> bool:
    """Whether a function is a canary. The name isn't enough: any function may be `shop--next`."""
    return LABEL in labels


def main_function(name: str, labels: Mapping[str, str]) -> str:
    """Return the name of a canary's function, or any other function's own name."""
    return (is_canary(labels) and function_of_canary(name)) or name


def weight_of(labels: Mapping[str, str]) -> float:
    """Return a canary's traffic weight, or 0 if the function isn't a canary."""
    try:
        return float(json.loads(labels[LABEL])["share"]) if LABEL in labels else 0.0
    except ValueError, KeyError, TypeError:  # edited by hand
        return 0.0


def limited_by_canary(access: Access, canary: FunctionSettings | None) -> Access:
    """Return what applies of a function's access. `canary` is what has its canary's name."""
    return access.limited_to(Access.of(canary)) if canary and weight_of(canary.labels) else access


def read_canary(labels: Mapping[str, str]) -> Canary | None:
    """Parse the canary label. None if it is missing, or this release can't read it."""
    try:
        content = json.loads(labels.get(LABEL, "null"))
        return content and Canary(
            float(content["share"]),
            FunctionSpec.from_stored(content["spec"]),
            DeployInfo(
                **content["about"], **{name: content.get(name, "") for name in _OUTER_FIELDS}
            ),
            bool(content.get("replay_check")),
        )
    except ValueError, KeyError, TypeError, SpecError:
        return None
