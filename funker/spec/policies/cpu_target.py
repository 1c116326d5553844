"""The CPU use at which the autoscaler keeps each replica: `70%`, or a number of cores. Pure."""

from __future__ import annotations

import re

from funker.spec.parse.values import SpecError

#: The relative deviation from the target that changes no replica count, as in Kubernetes.
TOLERANCE = 0.1
#: YAML 1.1 reads `off` as false.
NO_TARGET = ("", "off", "false")
#: What an idle replica may use. A health check that starts an interpreter takes about half of it.
_IDLE_CORES = 0.03
#: A larger plain number is a percentage that lacks its sign, as other autoscalers write it.
_MAX_CORES = 10
_OPTION = "scale-cpu"
_match_target = re.compile(r"(\d{1,4}(?:\.\d{1,4})?|\.\d{1,4}) ?(%?)", re.ASCII).fullmatch


def parse_cpu_target(value: object) -> str:
    """Return the target in its usual form, or "" for `off`. Raises `SpecError`."""
    text = str(value).strip()
    if text.lower() in NO_TARGET:
        return ""
    if not (match := _match_target(text)) or not (number := float(match[1])):
        hint = "Write a share of the CPU limit like 70%, or a number of cores like 0.5."
        raise SpecError(_OPTION, f'"{text}" isn\'t a CPU target', hint=hint)
    if number >= _MAX_CORES and not match[2]:
        problem = f"{text} would mean {text} cores for each replica"
        raise SpecError(_OPTION, problem, hint=f"Write it as {text}%.")
    return f"{number:g}{match[2]}"


def target_cores(target: str, limit_cores: float | None) -> float:
    """Return the cores per replica. A percentage is of the limit, or else of one core.

    Raises `SpecError` if the limit keeps replicas from exceeding the target.
    """
    number = float(target.removesuffix("%"))
    cores = number / 100 * (limit_cores or 1) if target.endswith("%") else number
    if limit_cores and round(cores / limit_cores, 6) > 1 - TOLERANCE:
        raise SpecError(
            _OPTION,
            f"with a CPU limit of {limit_cores:g}, replicas can't exceed {target} by a tenth",
            hint=f"Give at most {1 - TOLERANCE:.0%}.",
        )
    return cores


def idle_cores(target: float) -> float:
    """Return the use below which a service with this target, in cores, may sleep."""
    return max(target / 10, min(_IDLE_CORES, target / 2))
