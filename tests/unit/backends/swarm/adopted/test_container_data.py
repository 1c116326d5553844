"""Which volumes and files of a container count as data."""

import shlex

import pytest

from funker.backends.swarm.adopted.container_data import (
    ADDED,
    DELETED,
    DEVICE,
    DIRECTORY,
    MODIFIED,
    NAMED_PIPE,
    SOCKET,
    Change,
    FileStatus,
    busiest_directory,
    estimated_change_time,
    ignored_files,
    is_data,
    lost_volumes,
    possible_data,
    unsaved_memory_store,
)

HEX = "0123456789abcdef" * 4
OTHER_HEX = "f" * 64
KINDS = {"C": MODIFIED, "A": ADDED, "D": DELETED}


def volume(name, path, **fields):
    return {"Type": "volume", "Name": name, "Destination": path, "RW": True, **fields}


def container(*mounts, **host):
    return {"Mounts": list(mounts), "HostConfig": host}


@pytest.mark.parametrize(
    ("details", "paths"),
    [
        pytest.param(container(volume(HEX, "/data")), ["/data"], id="the image's VOLUME"),
        pytest.param(
            container(volume(HEX, "/data"), Mounts=[{"Type": "volume", "Target": "/data"}]),
            ["/data"],
            id="a mount without a source",
        ),
        pytest.param(
            container(volume("db", "/db"), volume(HEX, "/db/data/"), Mounts=[{"Source": "db"}]),
            ["/db/data"],
            id="a VOLUME below a named volume",
        ),
        pytest.param(
            container(volume(HEX, "/a"), volume(OTHER_HEX, "/b"), Mounts=[{"Source": HEX}]),
            ["/b"],
            id="a named volume whose name looks generated",
        ),
        pytest.param(container(volume("db", "/db"), Binds=["db:/db:rw"]), [], id="named by -v"),
        pytest.param(container(volume(HEX, "/data", RW=False)), [], id="read-only"),
        pytest.param(container({"Type": "bind", "Destination": "/data"}), [], id="a bind mount"),
        pytest.param(container({"Type": "tmpfs", "Destination": "/data"}), [], id="tmpfs"),
        pytest.param(container(volume(HEX, "/var/log/nginx")), [], id="below a transient path"),
        pytest.param(container(volume(HEX, "/data/configdb")), [], id="MongoDB's second volume"),
        pytest.param(container(volume(HEX, "/var")), ["/var"], id="above a transient path"),
        pytest.param({"Mounts": None, "HostConfig": {"Mounts": None}}, [], id="no mounts"),
    ],
)
def test_a_writable_volume_counts_unless_the_container_asked_for_it_by_name(details, paths):
    assert lost_volumes(details, (), lambda *_: False) == paths


@pytest.mark.parametrize(
    ("disposable", "counts"),
    [
        ("/", False),
        ("/srv", False),
        ("/srv/data", False),
        ("/srv//data/", False),
        ("/srv/dat", True),
        ("/srv/data/cache", True),
        ("/data", True),
        ("", True),
    ],
)
def test_a_disposable_path_covers_whole_components(disposable, counts):
    details = container(volume(HEX, "/srv/data"))
    assert bool(lost_volumes(details, [disposable], lambda *_: False)) == counts
    assert ("/srv/data" not in ignored_files(container(), [disposable])) == counts


@pytest.mark.parametrize(
    ("changes", "checked"),
    [
        ("C/app A/app/db.sqlite", "/app/db.sqlite"),
        ("C/app C/app/db.sqlite", "/app/db.sqlite"),
        ("A/a A/a/b A/a/b/file A/z", "/z /a/b/file"),
        ("C/app D/app/installer", ""),
        ("C/tmp A/tmp/file A/tmpfile", "/tmpfile"),
        ("C/app A/app/__pycache__ A/app/__pycache__/app.pyc", ""),
        ("A/var/lib/nginx/body A/var/lib/nginx/html/upload", "/var/lib/nginx/html/upload"),
        ("A/srv A/srv/named A/srv/memory C/etc C/etc/hosts", ""),
        ("A/home A/home/disposable A/home/disposable/file", ""),
        ("A/home A/home/disposable A/home/file", "/home/file"),
    ],
)
def test_only_paths_that_may_be_data_are_checked(changes, checked):
    details = container(volume("named", "/srv/named"), Tmpfs={"/srv/memory": ""})
    ignored = ignored_files(details, ["/home/disposable"])
    listed = [Change(change[1:], KINDS[change[0]]) for change in changes.split()]
    assert [change.path for change in possible_data(listed, ignored)] == checked.split()


@pytest.mark.parametrize(
    ("paths", "directory"), [("/a/b/1 /a/b/c/2 /z", "/a/b"), ("/a/1 /b/1", "/"), ("", "/")]
)
def test_the_busiest_directory_is_the_deepest_with_most_of_the_changes(paths, directory):
    assert busiest_directory([Change(path, ADDED) for path in paths.split()]) == directory


def test_a_read_only_container_has_no_files_to_check():
    assert "/" in ignored_files(container(ReadonlyRootfs=True), ())


@pytest.mark.parametrize(
    ("status", "counts"),
    [
        (FileStatus(0o644, 100.001), True),
        (FileStatus(0o644, 101), True),
        (FileStatus(0o644, 99), False),
        (FileStatus(DIRECTORY, 101), False),
        (FileStatus(SOCKET, 101), False),
        (FileStatus(NAMED_PIPE, 101), False),
        (FileStatus(DEVICE, 101), False),
        (FileStatus(0o644, 89), True),
        (None, True),
    ],
)
def test_only_files_count_and_not_if_they_predate_readiness(status, counts):
    changed_at = estimated_change_time(status, FileStatus(DIRECTORY, 99), created_at=90)
    assert is_data(status, ready_at=100, changed_at=changed_at) == counts


@pytest.mark.parametrize(
    ("command", "mounts", "disposable", "store"),
    [
        ("/usr/bin/redis-server --dir /data", [], [], "redis-server"),
        ("entrypoint.sh valkey-server", [volume("conf", "/etc/valkey")], [], "valkey-server"),
        ("redis-server", [volume("data", "/data")], [], ""),
        ("redis-server", [volume("data", "/var/lib/redis")], [], "redis-server"),
        ("redis-server", [volume("data", "/data/below")], [], "redis-server"),
        ("redis-server", [volume("data", "/data", RW=False)], [], "redis-server"),
        ("redis-server", [volume("", "/data", Type="tmpfs")], [], "redis-server"),
        ("redis-server --dir /srv", [volume("data", "/data")], [], "redis-server"),
        ("redis-server --dir /srv/redis", [volume("data", "/srv")], [], ""),
        ("redis-server /etc/redis.conf", [volume("data", "/data")], [], "redis-server"),
        ("redis-server --save ''", [volume("data", "/data")], [], "redis-server"),
        ("redis-server --save '' --appendonly yes", [volume("data", "/data")], [], ""),
        ("redis-server --save 60 1", [volume("data", "/data")], [], ""),
        ("redis-server", [], ["/data"], ""),
        ("worker --url redis://redis-server:6379", [], [], ""),
    ],
)
def test_a_store_in_memory_needs_a_place_to_save_it(command, mounts, disposable, store):
    path, *arguments = shlex.split(command)
    details = {"Path": path, "Args": arguments, "Mounts": mounts, "Config": {"WorkingDir": "/data"}}
    assert unsaved_memory_store(details, disposable) == store


@pytest.mark.parametrize(("port", "store"), [("6379/tcp", "its Redis server"), ("80/tcp", "")])
def test_a_redis_server_that_a_script_starts_is_recognized_by_its_port(port, store):
    details = {"Path": "/entrypoint.sh", "Mounts": [], "Config": {"ExposedPorts": {port: {}}}}
    assert unsaved_memory_store(details, []) == store
