"""Collects the live status of functions for `funker ls` and `funker inspect`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from funker.admin import dashboard_api
from funker.cli import output
from funker.names.canaries import function_of_canary
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import JOBS
from funker.protocol.status import FunctionStatus, RecentCalls, RouterStatus
from funker.telemetry.controller_conditions import Problem, problems, silent_router
from funker.telemetry.function_conditions import Trouble, broken, troubles

if TYPE_CHECKING:
    from funker.backends.base import Backend, Controller
    from funker.backends.models import DeployedFunction

#: Timeout for the query to the job service, in seconds.
_PAGE_S = 5.0


class Live(NamedTuple):
    """The live state of one function."""

    function: DeployedFunction
    #: None if the function isn't registered with the router, or the router is unreachable.
    status: FunctionStatus | None = None
    #: The function's conditions, most severe first.
    troubles: Sequence[Trouble] = ()
    #: Whether a rebuild would use a different runtime version.
    outdated: bool = False
    #: Whether the function accepts calls only through a router, and none is reachable.
    cut_off: bool = False

    @property
    def recent(self) -> RecentCalls:
        return self.status.recent if self.status else RecentCalls()

    @property
    def remedy(self) -> str:
        """Options that the image may need in order to start. Empty if unknown or not failing."""
        from funker.spec import startup_hints

        is_broken = self.status is not None and broken(self.status)
        return startup_hints.hint(self.function.labels) if is_broken else ""

    @property
    def failed(self) -> str:
        """The message about failed calls, or "" if there are none."""
        return next((each.says for each in self.troubles if each.kind == "errors"), "")

    @property
    def direct(self) -> bool:
        """Whether callers reach the replicas directly although a router is up."""
        status = self.status
        return status is not None and status.routed is False and not status.replicas

    @property
    def saturated(self) -> str:
        """Why needed replicas can't start, with a hint. Empty if they can, or in a deadlock."""
        return self.status.saturated if self.status and not self.status.circle else ""

    def words(self) -> str:
        """Return the STATUS column, most severe first, since the end may be truncated."""
        from funker.spec.canary import share_of

        function = self.function
        marks = [each.says_here for each in self.troubles]
        if self.cut_off:
            marks = ["unreachable: no router"]
        if share := share_of(function.labels):
            marks.insert(0, f"gets {share:.0%} of the calls of {function_of_canary(function.name)}")
        if function.pinned:
            marks.append(f"pinned at {function.wanted}")
        if self.outdated:
            marks.append("outdated")
        if self.direct:
            marks.append("called directly")
        return "; ".join(marks) or "ok"


class Seen(NamedTuple):
    """The status of a backend's controller and functions."""

    #: None if the router is unreachable.
    status: RouterStatus | None
    #: The controller's conditions.
    problems: Sequence[Problem]
    functions: list[Live]


def look(backend: Backend, functions: Sequence[DeployedFunction]) -> Seen:
    """Query the status of the controller and the functions. Prints warnings about problems."""
    from funker.backends.errors import NoController

    status = None
    said = None
    found = []
    try:
        with backend.controller() as controller:
            status = RouterStatus.from_json(controller.query("status"))
            said = _said(controller, status)
        found = problems(status)
    except NoController:
        pass
    except FunkerError as error:  # the command can still list functions
        found = [silent_router(error.message)]
    if reason := backend.jobs_problem():  # the engine's diagnosis is more precise than the router's
        found = [each for each in found if each.kind != "jobs"]
        found.append(Problem("jobs", reason.message, reason.hint))
    for each in found:
        since = f" (for {output.age(each.age_s)})" if each.age_s else ""
        output.warn(f"{each.says}{since}: {each.remedy}")
    states = of(functions, status, said, _runtimes_without_replicas(backend, functions, status))
    return Seen(status, found, _with_incomplete_deploys(backend, states))


def _runtimes_without_replicas(
    backend: Backend, functions: Sequence[DeployedFunction], status: RouterStatus | None
) -> dict[str, str]:
    """Query the backend for the runtime versions of functions with no replica to report one."""
    known = status.functions if status else {}
    silent = {each.name for each in functions} - {name for name in known if known[name].replicas}
    return backend.runtime_versions(silent) if silent else {}


def _with_incomplete_deploys(backend: Backend, states: list[Live]) -> list[Live]:
    """Add a condition to each function whose environment is only partly deployed, and warn."""
    from funker.deploy import pending_deploys

    functions = [(state.function.name, state.function.labels) for state in states]
    affected = pending_deploys.incomplete(pending_deploys.read(backend), functions)
    for owner, pending in dict(affected.values()).items():
        output.warn(
            f"{owner} is incomplete: its last deploy has not finished for {', '.join(pending)}. "
            "Unless that deploy is still running, deploy again"
        )
    marked = []
    for state in states:
        if (name := state.function.name) in affected:
            _, pending = affected[name]
            says = "incomplete: not updated" if name in pending else "incomplete environment"
            trouble = Trouble("note", "incomplete", says)
            marked.append(state._replace(troubles=[*state.troubles, trouble]))
        else:
            marked.append(state)
    return marked


def of(
    functions: Sequence[DeployedFunction],
    status: RouterStatus | None,
    said: Mapping[str, Sequence[Trouble]] | None = None,
    runtimes: Mapping[str, str] = {},
) -> list[Live]:
    """Return the live state of each function.

    `conditions` comes from the job service; if None, they are computed here. `runtimes` maps
    function names to the runtime versions of their images.
    """
    from funker.images.runtime import is_outdated

    known = status.functions if status else {}
    if said is None:
        states = {each.name: _state(each, known.get(each.name)) for each in functions}
        said = troubles(states, facts=status.facts if status else ())
    return [
        Live(
            function,
            state := known.get(function.name),
            said.get(function.name, ()),
            is_outdated(state.replicas if state else (), runtimes.get(function.name, "")),
            cut_off=status is None and function.needs_router,
        )
        for function in functions
    ]


def _state(function: DeployedFunction, status: FunctionStatus | None) -> FunctionStatus:
    """Return the router's status, filled in from the backend if it has no replica counts."""
    if status is not None and status.wanted is not None:
        return status
    return replace(
        status or FunctionStatus(),
        wanted=function.wanted,
        running=function.running,
        scaling=None if function.spec.scale is None else {"pinned": function.pinned},
    )


def _said(controller: Controller, status: RouterStatus) -> dict[str, list[Trouble]] | None:
    """Fetch conditions from the job service, which has the baselines. None if it is unavailable."""
    if JOBS not in status.functions:
        return None
    request = dashboard_api.functions()
    try:
        told = request.result(controller.run(request.call(deadline=_PAGE_S)))
    except FunkerError as error:
        output.warn(f"functions aren't compared with their baselines: {error.message}")
        return None
    for each in told["functions"]:
        state = status.functions.get(each["name"])
        if state is not None and each["calls"] > state.recent.calls:  # the router has just started
            state.recent = state.recent.with_figures(each)
    return {each["name"]: [*map(Trouble.from_json, each["troubles"])] for each in told["functions"]}
