"""The inspector, on containers of the engine that it is connected to."""

import os
import secrets
import time
from contextlib import closing

import pytest
from docker.types import Mount

from funker.backends.models import InspectedContainer, InspectionRequest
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

        run(container, "touch /tmp/upload /named/data && mkfifo /srv/pipe")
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
