"""The backend interface for `funker build`, and the build step of a deploy."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

from funker.backends.models import (
    PreparedImage,
)
from funker.spec import FunctionSpec

if TYPE_CHECKING:
    from funker.images.source.reader import Source


class ImageBuilder(Protocol):
    """Builds and publishes the images that replicas run."""

    @property
    def registry(self) -> str:
        """The default registry for function images. Empty if images aren't pushed."""

    @property
    def has_containers(self) -> bool:
        """Whether it builds images. Otherwise it only copies the source."""

    @property
    def requires_push(self) -> bool:
        """Whether a failed push to the default registry fails the deploy."""

    def prepare(
        self,
        source: Source,
        *,
        base: str | None = None,
        registry: str | None = None,
        tag: str | None = None,
    ) -> PreparedImage:
        """Build the image for this source, unless it already exists.

        `tag` is an additional name for the image. A backend without images ignores `base` and
        `registry`. Raises `FunkerError` if the source can't be built.
        """

    def prepare_existing(
        self,
        reference: str,
        name: str,
        *,
        port: int | None = None,
        is_background_worker: bool = False,
        base: str | None = None,
        registry: str | None = None,
    ) -> PreparedImage:
        """Prepare an existing image for the function `name`.

        The runtime, with the Python of `base`, is added to the image of a web server on `port`, of
        a worker, and of OpenFaaS. Raises `ImageMissing`, `Unsupported`, or another `FunkerError`.
        """

    def with_writable_volumes(self, spec: FunctionSpec, *, registry: str) -> FunctionSpec:
        """Return the spec with an image whose user can write to the function's new volumes.

        A changed image is pushed to `registry`, unless that is empty. Warns if there is none.
        """

    def run_python(
        self,
        image: PreparedImage,
        arguments: Sequence[str],
        *,
        env: Mapping[str, str],
        timeout_s: float,
    ) -> str:
        """Run the image's Python in the function's directory, and return its standard output.

        The process has no secrets and no volumes. Raises `BackendError` if it can't be started,
        or doesn't finish in time.
        """

    def image_volumes(self, image: str) -> list[str]:
        """Return the paths of an image's `VOLUME`s, if the image is on this machine."""

    def require_secret_variables(self, image: PreparedImage) -> None:
        """Raise `SpecError` unless the image's runtime sets secret variables. May pull it."""

    def push(self, reference: str, registry: str) -> str:
        """Push a function's image, given by name or ID, and return its digest reference.

        Raises `ImageMissing`, `Unsupported`, or another `FunkerError`.
        """

    def runtime_versions(self, names: Collection[str]) -> dict[str, str]:
        """Return the runtime version that new replicas would get, by function name.

        The value is empty if the runtime is unversioned. A function is omitted if its image isn't
        available locally.
        """
