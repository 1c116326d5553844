"""Which directories of an image a function's user gets."""

import io
import tarfile

import pytest

from funker.backends.swarm.images.volume_images import owned_targets
from funker.images.errors import BuildError
from funker.images.mount_points import Owner, archive_of, owner_of
from funker.spec import Mount

PASSWD = "root:x:0:0::/:\nnode:x:1000:1001::/:\n"
USER = Owner(1000, 1001)


@pytest.mark.parametrize(
    ("user", "owner"),
    [("node", USER), ("1000", USER), ("7", (7, 0)), ("7:8", (7, 8)), ("node:staff", (1000, 50))],
)
def test_a_user_is_resolved_as_in_docker(user, owner):
    assert owner_of(user, PASSWD, "staff:x:50:\n") == owner


def test_an_unknown_user_is_an_error():
    with pytest.raises(BuildError, match="no user ada"):
        owner_of("ada", PASSWD, "")


def tree(uid, gid, mode):
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        directory = tarfile.TarInfo("db")
        directory.type, directory.uid, directory.gid, directory.mode = b"5", uid, gid, mode
        archive.addfile(directory)
        archive.addfile(tarfile.TarInfo("db/seed"))
    return output.getvalue()


@pytest.mark.parametrize(
    ("content", "names"),
    [
        (b"", ["srv/db"]),
        (tree(0, 0, 0o755), ["srv/db", "srv/db/seed"]),
        (tree(1000, 0, 0o755), []),
        (tree(0, 1001, 0o775), []),
        (tree(0, 0, 0o777), []),
    ],
    ids=["missing", "root's", "own", "group's", "everyone's"],
)
def test_only_a_directory_that_the_user_can_t_write_to_changes(content, names):
    archive = archive_of([("/srv/db", content)], USER)
    members = tarfile.open(fileobj=io.BytesIO(archive)).getmembers() if archive else []  # noqa: SIM115
    assert [(each.name, each.uid, each.gid) for each in members] == [(n, *USER) for n in names]


@pytest.mark.parametrize(
    ("mount", "is_owned"),
    [
        ("source=a", True),
        ("type=volume", True),
        ("source=a,ro", False),
        ("source=nfs", False),
        ("source=a,volume-nocopy", False),
        ("source=a,volume-driver=other", False),
        ("source=a,volume-opt=device=/srv", False),
        ("type=bind,source=/srv", False),
        ("type=tmpfs", False),
    ],
)
def test_the_user_gets_only_plain_writable_volumes(mount, is_owned):
    assert owned_targets([Mount.parse(f"{mount},target=/data/")], {"nfs"}) == ["/data"] * is_owned
