"""The author, message and git commit of a deploy, as shown by `funker versions`."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING

from funker.cli import output
from funker.names.users import user_at_host

if TYPE_CHECKING:
    from funker.spec.versions import DeployInfo


def deploy_metadata(
    message: str | None, source_path: Path | None = None, *, app: str = ""
) -> DeployInfo:
    """Return the metadata of a command's versions, with the git commit of its source or project."""
    from funker.images.source.git_command import commit_of, subject_of
    from funker.spec.versions import DeployInfo, deploy_id_at

    commit = commit_of(source_path, warn=output.warn) if source_path else ""
    return DeployInfo(
        by=user_at_host(),
        message=message or "",
        commit=commit,
        subject=subject_of(source_path) if source_path and commit else "",
        deploy_id=deploy_id_at(time.time()),
        app=app,
    )
