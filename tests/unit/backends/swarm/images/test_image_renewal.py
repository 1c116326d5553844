"""A stored version whose runtime is too old gets a new image, and remains the same code."""

from types import SimpleNamespace

import pytest

from funker.backends.swarm.images import image_renewal
from funker.spec import FunctionSpec
from funker.spec.versions import CODE_LABEL, code_of

RENEWED = SimpleNamespace(image="sha256:" + "b" * 64, image_name="app:renewed")


@pytest.mark.parametrize("labels", [{}, {CODE_LABEL: "source:1"}], ids=["image", "source"])
def test_a_rollback_that_renews_the_runtime_keeps_the_identity_of_the_code(labels, monkeypatch):
    monkeypatch.setattr(image_renewal, "has_old_runtime", lambda *_: True)
    monkeypatch.setattr(image_renewal, "renew_image", lambda *_: RENEWED)
    stored = FunctionSpec(name="app", image="sha256:" + "a" * 64, labels=labels)
    renewed = image_renewal.with_supported_runtime(None, stored)
    assert (renewed.image, code_of(renewed)) == (RENEWED.image, code_of(stored))
