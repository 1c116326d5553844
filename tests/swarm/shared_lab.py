"""Three engines that all tests on several nodes share, and a new swarm on them for each user.

Starting engines and loading images into them takes about a minute, but forming a swarm takes
seconds. So the engines stay, and between two swarms they lose everything but the shared images and
those named `test/...`. Tests may kill nodes, change their roles, and prune their images.
"""

from __future__ import annotations

import contextlib
import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import docker.errors
from docker import DockerClient

from tests.cluster import Cluster
from tests.image_names import LOCAL_PREFIX
from tests.swarm import shared_images
from tests.waiting import until

NODES = 3


class SharedLab:
    """A lab of `NODES` nodes. `source` is the engine from which they get the shared images."""

    def __init__(self, cluster: Cluster, source: DockerClient) -> None:
        self._cluster = cluster
        self._source = source
        #: The address at which the nodes and their containers reach this machine.
        self.host_address = cluster.registry.partition(":")[0]
        base, runtime, controller = shared_images.build(source)
        #: For each node. Only the first builds functions, and tests use the second as a CI runner.
        self._images = [[base, runtime, controller], *[[base, controller]] * (NODES - 1)]
        self._is_in_use = False
        with self._clients() as nodes:
            self._addresses = [node.info()["Swarm"]["NodeAddr"] for node in nodes]
            # Replaces the lab's own base image, whose ID differs from that of `source`.
            shared_images.copy(self._images[0], source, nodes[0])
            shared_images.copy(self._images[1], source, *nodes[1:])

    @contextlib.contextmanager
    def swarm(self, nodes: int) -> Iterator[Cluster]:
        """Form a swarm of the first nodes for the block. The first node is its only manager."""
        assert not self._is_in_use, "a test file can't use two swarms of the shared lab at once"
        self._is_in_use = True
        try:
            self._restore()
            if nodes > 1:
                self._restart_engines(nodes)
            self._form_swarm(nodes)
            hosts = " ".join(self._cluster.hosts[:nodes])
            yield Cluster(self._cluster.directory, {**self._cluster.env, "FUNKER_LAB_NODES": hosts})
        finally:
            self._is_in_use = False
            self._stop_services()  # an idle controller would slow down other tests

    @contextlib.contextmanager
    def _clients(self) -> Iterator[list[DockerClient]]:
        with contextlib.ExitStack() as stack:
            yield [
                stack.enter_context(contextlib.closing(DockerClient(host, timeout=300)))
                for host in self._cluster.hosts
            ]

    def _stop_services(self) -> None:
        """Restart the nodes that were killed, and remove all services and containers."""
        for number, host in enumerate(self._cluster.hosts, start=1):
            if not _is_listening(host):
                _print_crash(self._cluster.directory / f"node{number}/dockerd.log")
                self._cluster.lab("link", str(number), "up")
                self._cluster.lab("restart", str(number))
        with self._clients() as nodes:
            if nodes[0].info()["Swarm"]["LocalNodeState"] != "inactive":
                retry(lambda: _remove_services(nodes[0]), "a swarm without services")
            for node in nodes:
                retry(lambda node=node: _remove_containers(node), "a node without containers")

    def _restore(self) -> None:
        """Dissolve the swarm, and remove what its tests have left on the nodes."""
        self._stop_services()
        with self._clients() as nodes:
            for node in reversed(nodes):  # the manager last
                retry(lambda node=node: _leave(node), "a node without a swarm")
            for node, images in zip(nodes, self._images, strict=True):
                for volume in node.volumes.list():
                    volume.remove()
                self._restore_images(node, images)

    def _restore_images(self, node: DockerClient, images: list[str]) -> None:
        # By repository, because containerd's store also lists a digest for each tag.
        kept = [f"{image.rpartition(':')[0]}{separator}" for image in images for separator in ":@"]
        remove_image_names(node, lambda name: not name.startswith((*kept, LOCAL_PREFIX)))
        if missing := [image for image in images if not node.api.images(image)]:
            shared_images.copy(missing, self._source, node)

    def _restart_engines(self, count: int) -> None:
        """Engines that have been in several swarms sometimes carry no more overlay traffic."""
        for number in range(1, count + 1):
            self._cluster.lab("restart", str(number))

    def _form_swarm(self, size: int) -> None:
        with self._clients() as (manager, *workers):
            manager.swarm.init(advertise_addr=self._addresses[0])
            token = manager.api.inspect_swarm()["JoinTokens"]["Worker"]
            for worker, address in zip(workers[: size - 1], self._addresses[1:], strict=False):
                worker.swarm.join([self._addresses[0]], token, advertise_addr=address)
            until(lambda: _node_states(manager) == ["ready"] * size, f"{size} ready nodes")


def retry(action: Callable[[], object], what: str) -> None:
    """Repeat an action while the engine refuses it, as during an election or another removal."""

    def has_succeeded() -> bool:
        try:
            action()
        except docker.errors.APIError as error:
            print(f"waiting for {what}: {error.explanation}")
            return False
        return True

    until(has_succeeded, what)


def remove_image_names(engine: DockerClient, is_unwanted: Callable[[str], bool]) -> None:
    """Remove these tags and digests, and with them the images that have no other name."""
    for image in engine.api.images():
        for name in (*(image["RepoTags"] or ()), *(image["RepoDigests"] or ())):
            if not name.startswith("<none>") and is_unwanted(name):
                with contextlib.suppress(docker.errors.NotFound):  # a digest goes with its last tag
                    engine.api.remove_image(name, force=True)


def _is_listening(host: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(host.removeprefix("unix://")) == 0


def _print_crash(log: Path) -> None:
    """Print an engine's panic, or else the end of its log, which a restart overwrites."""
    text = log.read_text(errors="replace")
    panic = re.search(r"^(panic|fatal error):", text, re.MULTILINE)
    print(f"{log}:", text[panic.start() :][:4000] if panic else text[-2000:], sep="\n")


def _node_states(manager: DockerClient) -> list[str]:
    return [node["Status"]["State"] for node in manager.api.nodes()]


def _remove_services(manager: DockerClient) -> None:
    while services := manager.api.services():  # the reconciler may create another one meanwhile
        for service in services:
            manager.api.remove_service(service["ID"])


def _remove_containers(node: DockerClient) -> None:
    for container in node.api.containers():
        # Ends the grace period of a task, which also blocks the removal.
        with contextlib.suppress(docker.errors.APIError):  # it has just ended
            node.api.kill(container["Id"])
    for container in node.api.containers(all=True):
        node.api.remove_container(container["Id"], force=True)


def _leave(node: DockerClient) -> None:
    if node.info()["Swarm"]["LocalNodeState"] != "inactive":
        node.api.leave_swarm(force=True)
    _remove_containers(node)
