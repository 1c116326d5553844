"""Deploys functions in parallel, each after those whose release command it needs."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from funker.deploy.deployer import TakenBack
from funker.deploy.parallel import parallel_map
from funker.project.deploy_order import prerequisites
from funker.project.reader import DesiredFunction
from funker.protocol.errors import FunkerError


class HeldBack(FunkerError):
    """Stands for the result of a function that isn't deployed, because a prerequisite failed."""


def in_deploy_order[P](
    functions: Sequence[DesiredFunction], deploy: Callable[[DesiredFunction], P]
) -> Sequence[tuple[DesiredFunction, P | FunkerError]]:
    """Like `parallel_map`, but deploy each function only after its `prerequisites`."""
    needs = {function.name: prerequisites(function, functions) for function in functions}
    results: dict[str, P | FunkerError] = {}

    def deploy_unless_held_back(function: DesiredFunction) -> P:
        for name in needs[function.name]:
            if isinstance(results[name], FunkerError) and not isinstance(results[name], TakenBack):
                raise HeldBack(
                    f"{function.name} wasn't changed, because {name} failed, which runs the "
                    "release command that it needs"
                )
        return deploy(function)

    while waiting := [function for function in functions if function.name not in results]:
        due = [function for function in waiting if {*needs[function.name]} <= results.keys()]
        for function, result in parallel_map(due, deploy_unless_held_back):
            results[function.name] = result
    return [(function, results[function.name]) for function in functions]
