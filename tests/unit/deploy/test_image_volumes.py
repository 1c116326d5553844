"""Which of an image's volumes a deploy refuses."""

import pytest

from funker.deploy.image_volumes import require_mounts, unmounted
from funker.spec import FunctionConfig, FunctionSpec, SpecError

APP = FunctionSpec(name="app", image="sha256:1")


@pytest.mark.parametrize(
    ("volume", "mount", "disposable", "is_refused"),
    [
        ("/data", "", "", True),
        ("/data/", "source=a,target=/data", "", False),
        ("/data", "type=bind,source=/srv,target=/data/", "", False),
        ("/data", "type=tmpfs,target=/data", "", False),
        ("/data", "target=/data", "", True),
        ("/data", "source=a,target=/data/db", "", True),
        ("/data/db", "source=a,target=/data", "", True),
        ("/data", "", "/data", False),
        ("/data", "", "/", False),
        ("/data", "", "/dat,/data/cache", True),
        ("/tmp", "", "", False),
        ("/var/log/nginx", "", "", False),
    ],
)
def test_a_volume_needs_a_lasting_mount_or_the_user_s_consent(
    volume, mount, disposable, is_refused
):
    spec = APP.changed(mounts=[mount] if mount else [], labels={"funker.disposable": disposable})
    assert bool(unmounted(spec, [volume])) == is_refused


@pytest.mark.parametrize(
    ("is_in_file", "lines"),
    [
        (
            False,
            ["--mount source=app-var-db,target=/var/db", "--label funker.disposable=/a,/var/db"],
        ),
        (
            True,
            ['mounts: ["source=app-var-db,target=/var/db"]', '{funker.disposable: "/a,/var/db"}'],
        ),
    ],
)
def test_the_refusal_has_the_lines_that_resolve_it(is_in_file, lines):
    spec = APP.changed(labels={"funker.disposable": "/a"})
    with pytest.raises(SpecError) as refusal:
        require_mounts(spec, ["/var/db"], is_deployed=False, is_in_file=is_in_file)
    assert all(line in refusal.value.hint for line in lines)


def test_a_disposable_path_must_be_absolute():
    with pytest.raises(SpecError, match="absolute"):
        FunctionConfig(image="a", labels={"funker.disposable": "cache.db"})
