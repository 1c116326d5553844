"""The inspector, on containers of the engine that it is connected to."""

import io
import os
import secrets
import time
from contextlib import closing

import pytest
from docker.types import Mount

from funker.backends.models import InspectedContainer, InspectionRequest
from funker.backends.swarm.adopted import container_check
from funker.backends.swarm.adopted.inspector import Inspector
from funker.backends.swarm.engine.client import connect
from tests.image_names import local_image
from tests.waiting import until

#: A file's time comes from a clock that lags by up to one tick of the kernel, 10 ms.
CLOCK_TICK_S = 0.05


@pytest.fixture
def container(engine, name):
    """A container with each kind of volume, which has written a file at its start."""
    template = engine.containers.create(os.environ["FUNKER_BASE"], name=f"{name}-template")
    image = local_image(name)
    template.commit(*image.rsplit(":", 1), changes=["VOLUME /declared /named /named/below"])
    volume = engine.volumes.create(secrets.token_hex(32))
    container = engine.containers.run(
        image,
        ["sleep", "infinity"],
        name=name,
        mounts=[Mount("/named", volume.name), Mount("/unnamed", None)],
        network_mode="none",
        detach=True,
    )
    run(container, "mkdir /app && touch /app/settings")
    yield container
    container.remove(force=True, v=True)
    volume.remove()


def run(container, command):
    exit_code, output = container.exec_run(["sh", "-c", command])
    assert exit_code == 0, output


def test_anonymous_volumes_and_files_written_after_readiness_are_found(engine, container):
    target = InspectedContainer(container.id, engine.info()["Swarm"]["NodeID"], time.time())
    time.sleep(CLOCK_TICK_S)

    with closing(connect()) as connection, closing(Inspector(connection)) as inspector:

        def inspect(*disposable_paths):
            request = InspectionRequest(
                containers=(target,), disposable_paths=disposable_paths, requested_at=0
            )
            inspector.request("app", request)
            result = until(lambda: inspector.result("app"))
            return result.volumes, result.files, result.error

        run(
            container,
            "touch /tmp/upload /named/data && mkdir -p /srv/a/empty && mkfifo /srv/a/pipe",
        )
        assert inspect() == (("/declared", "/named/below", "/unnamed"), (), "")

        run(container, "touch /app/db.sqlite && echo >> /etc/passwd")
        assert inspect("/named", "/declared", "/app/db") == (
            ("/unnamed",),
            ("/app/db.sqlite", "/etc/passwd"),
            "",
        )
        assert inspect("/") == ((), (), "")

        container.kill()
        container.wait()
        assert inspect() == ((), (), "the container has stopped")


def test_a_named_volume_in_memory_counts_once_it_has_a_file(engine, name):
    volume = engine.volumes.create(name, driver_opts={"type": "tmpfs", "device": "tmpfs"})
    options = {"mounts": [Mount("/data", name)], "network_mode": "none", "detach": True}
    container = engine.containers.run(os.environ["FUNKER_BASE"], ["sleep", "infinity"], **options)
    check = container_check.Check(container.id, time.time())
    try:
        run(container, "mkdir /data/uploads && mkfifo /data/pipe")
        assert container_check.run(engine.api, check) == container_check.Findings((), ())
        run(container, "echo text > /data/uploads/file")
        assert container_check.run(engine.api, check).volumes == ("/data",)
    finally:
        container.remove(force=True)
        volume.remove()


def findings(engine, container, ready_at):
    found = container_check.run(engine.api, container_check.Check(container.id, ready_at))
    assert not found.error
    return found


def ready():
    ready_at = time.time()
    time.sleep(CLOCK_TICK_S)
    return ready_at


#: By the path that the check has to name.
BACKDATED_WRITES = {
    "/srv/new ü": "touch -d 2001-01-01 '/srv/new ü'",
    "/app/settings": "echo new > /app/settings && touch -d 2001-01-01 /app/settings",
    "/etc/issue": "cp -p /etc/debian_version /etc/issue",
    "/opt/a/b/c": "mkdir -p /opt/a/b && touch -d 2001-01-01 /opt/a/b/c /opt/a/b /opt/a /opt",
    "/mnt/renamed": "mv /mnt/file /mnt/renamed",
    "/root/future": "touch -d 2099-01-01 /root/future",
    "/media/a\nb": "touch -d 2001-01-01 '/media/a\nb'",
}


@pytest.mark.parametrize("has_stat", [True, False])
def test_a_written_file_is_found_whatever_its_date(engine, container, has_stat, monkeypatch):
    monkeypatch.setattr(container_check, "MAX_PATHS", 20)
    run(container, "touch /mnt/file")
    if not has_stat:
        run(container, "rm /usr/bin/stat")
    ready_at = ready()
    assert findings(engine, container, ready_at).files == ()
    run(container, " && ".join(BACKDATED_WRITES.values()))
    container.put_archive("/var/opt", b"".join(container.get_archive("/etc/debian_version")[0]))
    written = {*BACKDATED_WRITES, "/var/opt/debian_version"}
    assert {*findings(engine, container, ready_at).files} == written


def test_files_from_the_start_are_no_data_whatever_their_date(engine, container):
    run(container, "cp -a /etc /app && chown -R 33 /usr/share/doc && touch -d 2099-01-01 /app/x")
    run(container, "touch /srv/settings")
    ready_at = ready()
    run(container, "mkdir /srv/__pycache__ && cat /app/etc/passwd")
    assert findings(engine, container, ready_at).files == ()


@pytest.fixture(scope="module")
def redis_image(engine):
    dockerfile = (
        f"FROM {os.environ['FUNKER_BASE']}\n"
        "RUN apt-get update && apt-get install -y --no-install-recommends redis-server\n"
    )
    image = local_image("inspected-redis")
    engine.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=image, rm=True)
    return image


@pytest.mark.parametrize(("directory", "store"), [("/data", ""), ("/srv", "redis-server")])
def test_a_redis_needs_its_volume_where_its_configuration_file_makes_it_save(
    engine, redis_image, name, directory, store
):
    script = (
        f"echo dir {directory} > /redis.conf && "
        "exec setpriv --reuid redis --regid redis --clear-groups redis-server /redis.conf"
    )
    container = engine.containers.run(
        redis_image,
        ["sh", "-c", script],
        name=name,
        mounts=[Mount("/data", name)],
        working_dir="/data",
        network_mode="none",
        detach=True,
    )
    until(lambda: b"Ready to accept" in container.logs())
    assert findings(engine, container, ready()).memory_store == store
    container.remove(force=True)
