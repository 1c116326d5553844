"""Where an image is from, by what each image store reports."""

import pytest

from funker.images.origin import Origin, origin_of

ID = "sha256:aa"
BUILT = {"Build": [{"Ref": "k3v0"}]}
FROM_HUB = {"Pull": [{"Repository": "docker.io/acme/app"}]}
OURS = {"RepoTags": ["funker/app:0123456789ab"]}


@pytest.mark.parametrize(
    ("name", "api_version", "fields", "expected"),
    [
        # The classic store
        ("acme/app", "1.45", {"RepoDigests": None}, Origin.LOCAL),
        ("acme/app", "1.55", {"RepoDigests": ["nginx@sha256:bb"]}, Origin.LOCAL),
        ("acme/app", "1.55", {"RepoDigests": ["acme/app@sha256:bb"]}, Origin.REGISTRY),
        # containerd's store, with `Identity`
        ("acme/app", "1.55", {"Identity": BUILT}, Origin.LOCAL),
        ("acme/app", "1.53", {}, Origin.LOCAL),  # imported, or from the classic builder
        ("acme/copy", "1.55", {"Identity": FROM_HUB}, Origin.LOCAL),
        ("acme/app", "1.55", {"Identity": FROM_HUB}, Origin.REGISTRY),
        ("acme/app", "1.55", {"Identity": BUILT | FROM_HUB, **OURS}, Origin.REGISTRY),  # pushed
        # containerd's store, without it
        ("acme/app", "1.52", {}, Origin.UNKNOWN),
        ("funker/app", "1.52", {}, Origin.LOCAL),
        ("funker-controller", "1.52", {}, Origin.LOCAL),
        ("acme/app", "1.52", OURS, Origin.LOCAL),
        ("ghcr.io/acme/app", "1.52", OURS, Origin.UNKNOWN),
    ],
)
def test_the_engine_s_answer_counts_wherever_it_has_one(name, api_version, fields, expected):
    image = {"Id": ID, "RepoDigests": [f"{name}@{ID}"], **fields}
    assert origin_of(f"{name}:1", image, api_version=api_version) is expected


@pytest.mark.parametrize(
    ("names", "reported", "expected"),
    [
        (["10.77.1.254:5000/app"], "10.77.1.254/app", Origin.REGISTRY),
        (["localhost:5000/team/app"], "localhost/team/app", Origin.REGISTRY),
        (["registry:5000/app"], "docker.io/registry/app", Origin.REGISTRY),
        (["hub.example:5000/app"], "hub.example:5000/app", Origin.REGISTRY),
        (["hub.example:5000/copy"], "hub.example/app", Origin.LOCAL),
        (["other.example:5000/app"], "hub.example/app", Origin.LOCAL),
        (["hub.example:5001/app", "hub.example:5000/app"], "hub.example/app", Origin.UNKNOWN),
        (["hub.example/app", "hub.example:5000/app"], "hub.example/app", Origin.UNKNOWN),
        (["[fd00::1]:5000/app"], "hub.example/app", Origin.UNKNOWN),
    ],
)
def test_docker_29_reports_a_registry_without_its_port(names, reported, expected):
    digests = [f"{name}@{ID}" for name in names]
    image = {"Id": ID, "RepoDigests": digests, "Identity": {"Pull": [{"Repository": reported}]}}
    assert origin_of(f"{names[0]}:1", image, api_version="1.55") is expected
