"""A deploy as one request: the functions, the options, and what the client has seen. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from funker.project.kept_options import Removals
from funker.project.merge import Fields
from funker.project.reader import DesiredFunction
from funker.project.scope import ProjectScope
from funker.spec import FunctionSpec
from funker.spec.versions import NO_DEPLOY_INFO, DeployInfo

if TYPE_CHECKING:
    from funker.images.source.reader import Source


class Seen(NamedTuple):
    """A function as a deploy has read it before its build. None if it didn't exist."""

    #: When the deploy began.
    first: FunctionSpec | None
    #: After the changes that it has waited for. It keeps options of this one.
    last: FunctionSpec | None


class NewSettings(NamedTuple):
    """What `funker update` changes about a running function and its workers."""

    name: str
    flags: Fields
    removals: Removals


@dataclass(frozen=True, kw_only=True)
class DeployRequest:
    functions: Sequence[DesiredFunction] = ()
    #: For an update. The side that has read the running functions derives `functions` from it.
    new_settings: NewSettings | None = None
    about: DeployInfo = NO_DEPLOY_INFO
    #: The Unix time at which the deploy began. 0 for now.
    started: float = 0.0
    #: By name. A function that isn't listed counts as seen when the request is applied.
    seen: Mapping[str, Seen] = field(default_factory=dict)
    #: None for functions without a project file.
    project: ProjectScope | None = None
    #: Whether the user has named the functions, which allows redeploying rolled-back versions.
    is_named: bool = False
    #: The other functions of the project.
    left_out: Collection[str] = ()
    #: The initial traffic weight of a new version's canary. 0 for no canary.
    canary_weight: float = 0.0
    dry_run: bool = False
    #: Whether to remove the functions that the project or the Procfile no longer has.
    prune: bool = False
    #: Whether to fetch the newest commits of git sources.
    update: bool = False
    #: The sources that are open already, by function.
    sources: Mapping[str, Source] = field(default_factory=dict)
    #: Called with a function's name once its operation record is held. Raises to cancel its deploy.
    precondition: Callable[[str], None] = lambda _: None
    #: Encodes the arguments of a smoke test. None allows only `NAME=VALUE`.
    encode_arguments: Callable[[Sequence[str]], bytes] | None = None
