"""Choosing old images to remove."""

from __future__ import annotations

import pytest

from funker.images.unused_images import MAX_UNUSED_IMAGES, hashes, removable_images

DAY = 86_400.0
NOW = 100 * DAY


def image(number, *, days=30.0, tags=None, digests=()):
    digest = f"{number:064x}"[::-1]
    names = [f"funker/thumb:{digest[:12]}"] if tags is None else tags
    return {
        "Id": f"sha256:{digest}",
        "RepoTags": names,
        "RepoDigests": list(digests),
        "Created": NOW - days * DAY,
    }


def removed_ids(*images, needed=frozenset(), keep=7 * DAY):
    return [entry["Id"] for entry in removable_images(images, needed, keep=keep, now=NOW)]


def test_old_unused_images_are_removed():
    old, new = image(1), image(2, days=1)
    assert removed_ids(old, new) == [old["Id"]]
    assert removed_ids(old, new, keep=60 * DAY) == []


@pytest.mark.parametrize("field", ["Id", "RepoTags", "RepoDigests"])
def test_images_of_services_and_versions_stay(field):
    old = image(1, digests=[f"10.0.0.1:5000/shop/thumb@sha256:{'ab' * 32}"])
    name = old[field] if field == "Id" else old[field][0]
    assert removed_ids(old, needed=hashes(f'{{"Image": "{name}"}}')) == []


def test_unused_images_beyond_the_count_limit_are_removed_early():
    """Images of the last hour always stay, because a deploy may still use them."""
    images = [image(n, days=n / 24 / 6) for n in range(1, MAX_UNUSED_IMAGES + 8)]
    other = image(99, days=1, tags=["funker/other:0123456789ab"])
    assert removed_ids(*images, other) == [entry["Id"] for entry in images[MAX_UNUSED_IMAGES:]]
    assert removed_ids(*(image(n, days=0.01) for n in range(30))) == []


def test_images_tagged_by_a_person_stay():
    assert removed_ids(image(1, tags=["funker/thumb:0123456789ab", "shop/thumb:v1"])) == []
    assert removed_ids(image(2, tags=["funker-python:latest"])) == []


def test_an_untagged_image_is_removed_by_its_id():
    nameless = image(1, tags=["<none>:<none>"], digests=["<none>@<none>"])
    assert removed_ids(nameless) == [nameless["Id"]]
