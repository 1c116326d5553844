"""Decides whether a project may mount a volume, from who mounts it and who did so first. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from funker.backends.errors import NameTaken
from funker.deploy.ownership import Owner, owner_of
from funker.project.reader import DesiredFunction
from funker.project.scope import ProjectScope
from funker.spec import FunctionSpec
from funker.spec.environments import PROJECT_LABEL, temporary_owner
from funker.spec.function import FunctionSettings


def require_own_volumes(
    project: ProjectScope,
    functions: Collection[DesiredFunction],
    deployed: Mapping[str, FunctionSpec],
    claims: Mapping[str, str],
) -> None:
    """Raise `NameTaken` if a function would get another's volume, or lose its own.

    `claims` has the project that first used each volume, whose functions may be gone.
    """
    users: dict[str, dict[str, Owner]] = {}
    for name, spec in deployed.items():
        for volume in () if temporary_owner(spec.labels) else _volumes(spec):
            users.setdefault(volume, {})[name] = owner_of(spec.labels)
    names = project.owners.keys()
    for function in functions:
        claimant = owner_of({**function.config.labels, PROJECT_LABEL: function.project})
        volumes = _volumes(function.config)
        for volume in sorted(volumes):
            owners = users.get(volume, {})
            others = {name: owner for name, owner in owners.items() if name not in names}
            is_in_use = len(others) < len(owners) or volume in project.external_volumes
            if claims.get(volume) == project.name:  # other projects have it as an external volume
                others = {
                    name: each
                    for name, each in others.items()
                    if each.project in ("", project.name)
                }
            _require_free(volume, claimant, others, is_in_use=is_in_use)
            if not (owners or is_in_use) and claims.get(volume, project.name) != project.name:
                raise _of_other_project(volume, Owner(claims[volume], "", ""))
        for volume, owners in users.items():
            is_renamed = volume not in volumes and volume + project.suffix in volumes
            is_own = all(owner == claimant for owner in owners.values())
            if is_renamed and is_own and function.name in owners:
                raise NameTaken(
                    f"{function.name} would lose its volume {volume}, which {project.path} gives "
                    "to production",
                    hint=f"To keep it, move the mount into the entry of {claimant.environment}. "
                    f"For an empty volume, run `funker rm {function.name}` first.",
                )


def volumes_to_claim(project: ProjectScope, functions: Collection[DesiredFunction]) -> set[str]:
    """Return the volumes that become the project's, unless they have one. It needs a name."""
    mounted = {volume for function in functions for volume in _volumes(function.config)}
    return mounted.difference(project.external_volumes) if project.name else set()


def _require_free(
    volume: str, claimant: Owner, others: Mapping[str, Owner], *, is_in_use: bool
) -> None:
    """`is_in_use` says that the claimant mounts the volume already, or declares it external."""
    projects = {owner.project for owner in others.values()}
    for name, owner in others.items():
        is_same_project = owner.project in ("", claimant.project)
        if is_same_project and claimant.suffix and not owner.suffix:
            raise NameTaken(
                f"the volume {volume} belongs to {name}, which is production's",
                hint=f"Give {claimant.environment} a volume of another name.",
            )
        if is_in_use:
            continue
        if is_same_project and owner.suffix and not claimant.suffix:
            raise NameTaken(
                f"the volume {volume} belongs to {owner}",
                hint=f"Choose another name, or remove {name} first.",
            )
        if not is_same_project and claimant.project not in projects:
            raise _of_other_project(volume, owner)


def _of_other_project(volume: str, owner: Owner) -> NameTaken:
    return NameTaken(
        f"the volume {volume} belongs to {owner}",
        hint="Choose another name. To share its data, add "
        f"`volumes: {{{volume}: {{external: true}}}}` to funker.yaml.",
    )


def _volumes(function: FunctionSettings) -> set[str]:
    mounts = function.mounts
    return {each.source for each in mounts if each.is_named and ".Service.Name" not in each.source}
