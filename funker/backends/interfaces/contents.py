"""The backend interface for deploys and removals of projects."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from funker.spec.content import Kind, StoredContent


class ContentStore(Protocol):
    """Stores the contents of projects' secrets and configs."""

    def store_content(
        self, kind: Kind, base_name: str, content: bytes, *, create: bool = True
    ) -> tuple[str, bool]:
        """Store the content of a project's secret or config. Return its name and whether it is new.

        `base_name` is the name in the project file. Each distinct content is stored under a unique
        name, so functions that use an earlier content are unaffected. Nothing is stored if `create`
        is false.
        """

    def stored_contents(self, kind: Kind) -> list[StoredContent]:
        """Return the secrets or configs of all projects."""

    def prune_contents(self, gone: Collection[str] = ()) -> None:
        """Garbage-collect the contents that no function and no stored version references.

        Recent contents get a grace period, because their deploy may still be in progress. Those
        named in `gone` get none.
        """
