"""Decides whether a deploy may replace an existing function. Pure.

A function's owner is the project and environment that deployed it, as recorded in its labels.
A deploy replaces another project's function only if the user names the function. It never replaces
the function of another environment, whose data it would get. A preview replaces only its own.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from funker.backends.errors import NameTaken
from funker.spec import FunctionConfig, FunctionSpec, environments
from funker.spec.export import export_settings


class Owner(NamedTuple):
    """The project and environment that deployed a function."""

    #: Empty if the project has no name.
    project: str
    #: Empty if the function was deployed without `--environment`.
    environment: str
    #: Empty if the environment has no suffix, or if its labels don't record one.
    suffix: str

    def __str__(self) -> str:
        project = f"the project {self.project}" if self.project else "a project without a name"
        if not self.environment:
            return project
        suffix = f" (suffix {self.suffix})" if self.suffix else ""
        return f"the environment {self.environment}{suffix} of {project}"

    def matches(self, other: Owner) -> bool:
        """Whether `other` is the same owner, allowing for a project name or suffix added since."""
        return (
            self.project in ("", other.project)
            and self.environment == other.environment
            and self.suffix in ("", other.suffix)
        )


NO_OWNER = Owner("", "", "")


def owner_of(labels: Mapping[str, str]) -> Owner:
    """Return the owner in a function's labels. All fields are empty if there is none."""
    project, _, environment = labels.get(environments.PROJECT_LABEL, "").partition("/")
    if names := environments.read(labels):
        return Owner(project or names.project, environment or names.environment, names.suffix)
    return Owner(project, environment, "")


def require_replaceable(
    current: FunctionSpec | None, new: FunctionSpec, *, is_named: bool
) -> tuple[str, ...]:
    """Raise `NameTaken` unless `new` may replace `current`. Return warnings about a takeover."""
    if current is None:
        return ()
    owner = owner_of(current.labels)
    claimant = owner_of(new.labels)
    is_same_owner = owner != NO_OWNER and owner.matches(claimant)
    if environments.is_preview(new.labels) and not (is_same_owner and owner.project):
        owner_label = current.labels.get(environments.PROJECT_LABEL, "no project")
        hint = "Name previews by the numbers of their requests, which never collide."
        raise NameTaken(f"{new.name} belongs to {owner_label}", hint=hint)
    if is_same_owner or (owner == NO_OWNER and _may_take_over(current, new, claimant)):
        return ()
    if not is_named or _is_other_environment(owner, claimant):
        raise _refusal(new, owner, claimant)
    if NO_OWNER in (owner, claimant):
        return ()
    return (f"{new.name} belonged to {owner}, and now belongs to {claimant}",)


def in_same_environment(
    config: FunctionConfig, named: Collection[str], current: FunctionSpec | None
) -> FunctionConfig:
    """Keep a copy's function in its environment, for a deploy that has no project file.

    Otherwise it would get production's calls and events. `named` are the deploy's settings.
    """
    if current is None or not environments.read(current.labels):
        return config
    if environments.temporary_owner(current.labels) or environments.PROJECT_LABEL in config.labels:
        return config
    kept = current.labels.keys() & {environments.LABEL, environments.PROJECT_LABEL}
    return config.changed(
        labels={name: current.labels[name] for name in kept} | config.labels,
        may_call=config.may_call if "may_call" in named else current.may_call,
    )


def command_by_name(spec: FunctionSpec) -> str:
    """Return the command that deploys the function by its name."""
    environment = owner_of(spec.labels).environment
    return f"funker deploy {spec.name}" + (f" --environment {environment}" if environment else "")


def _is_other_environment(owner: Owner, claimant: Owner) -> bool:
    """Whether the two may be different environments of one project."""
    may_be_same_project = claimant != NO_OWNER and owner.project in ("", claimant.project)
    return may_be_same_project and owner.environment != claimant.environment


def _may_take_over(current: FunctionSpec, new: FunctionSpec, claimant: Owner) -> bool:
    """Whether a project may take over a function without an owner.

    An environment without a suffix uses production's names, so the function may be production's.
    It counts as the environment's only if it already has the environment's settings.
    """
    if not claimant.environment or claimant.suffix:
        return True
    return _settings(current) == _settings(new)


def _settings(spec: FunctionSpec) -> dict[str, Any]:
    return {name: value for name, value in export_settings(spec).items() if name != "image"}


def _refusal(new: FunctionSpec, owner: Owner, claimant: Owner) -> NameTaken:
    if owner == NO_OWNER:
        problem = (
            f"{new.name} exists with other settings, and {claimant.environment} didn't deploy it"
        )
    else:
        problem = f"{new.name} belongs to {owner}"
    if owner.project not in ("", claimant.project):
        advice = "Choose another name"
    elif owner.environment and not claimant.environment:
        advice = f"Add `--environment {owner.environment}`"
    elif owner.suffix or claimant.suffix:
        advice = "Choose another name or another `suffix`"
    else:
        advice = f"Give the environment {claimant.environment} a `suffix` or a `context`"
    if _is_other_environment(owner, claimant):
        alternative = (
            f"If the function should move with all its data, run `funker rm {new.name}` first"
        )
        return NameTaken(problem, hint=f"{advice}. {alternative}.")
    return NameTaken(
        problem, hint=f"{advice}, or take the function over: `{command_by_name(new)}`."
    )
