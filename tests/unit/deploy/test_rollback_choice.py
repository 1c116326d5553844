"""A rollback skips the version that differs from the running one only by its old runtime."""

from types import SimpleNamespace

import pytest

from funker.deploy.rollback import choose_target
from funker.spec import FunctionSpec
from funker.spec.versions import NoVersion, Version

BACKEND = SimpleNamespace(
    with_supported_runtime=lambda spec: spec.changed(image=spec.image.removesuffix("-old"))
)


def history(*images):
    """Return versions with these images, of which the first is the oldest."""
    specs = (FunctionSpec(name="app", image=f"sha256:{image}") for image in images)
    return [Version(number=n, at=n, spec=spec) for n, spec in enumerate(specs, 1)][::-1]


@pytest.mark.parametrize(
    ("images", "number", "chosen"),
    [
        (("a-old", "b-old", "b"), None, 1),
        (("a-old", "b-old", "b"), 2, 2),
        (("a-old", "b-old", "c"), None, 2),
        (("a", "b"), None, 1),
    ],
)
def test_the_default_target_would_change_the_function(images, number, chosen):
    assert choose_target(BACKEND, "app", history(*images), number).number == chosen


def test_a_function_that_was_only_rebuilt_has_no_version_to_roll_back_to():
    with pytest.raises(NoVersion, match="no version to roll back to"):
        choose_target(BACKEND, "app", history("a-old", "a"), None)
