"""Keeps a copy from being open to clients that production refuses. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from funker.project.kept_options import previous_of
from funker.project.reader import DesiredFunction
from funker.project.scope import ProjectScope
from funker.spec import FunctionSpec, SpecError
from funker.spec.environments import PROJECT_LABEL


def require_allow_lists(
    project: ProjectScope, copies: Iterable[DesiredFunction], deployed: Mapping[str, FunctionSpec]
) -> None:
    """Raise `SpecError` if a copy lacks an allow list because production's isn't in the file."""
    for copy in copies if project.suffix else ():
        production = deployed.get(copy.name.removesuffix(project.suffix))
        if (
            production
            and production.labels.get(PROJECT_LABEL, "").partition("/")[0] == project.name
            and "allow_ips" in previous_of(production).options
            and not copy.config.allow_ips
        ):
            raise SpecError(
                "allow-ip",
                f"the allow list of {production.name} isn't in the file, so {copy.name} has none",
                hint="Write it into the file as `allow_ips`, and deploy production. An environment "
                "that is for everybody can then set `allow_ips: []`.",
            )
