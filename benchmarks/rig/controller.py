"""The address and the keys of a router: the benchmark's own, or the engine's."""

from __future__ import annotations

import contextlib
import io
import os
import tarfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import zmq

from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services import components
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.backends.swarm.volumes import store
from funker.images import controller_image
from funker.protocol.key_files import ROUTER_NAME
from tests.image_names import local_image
from tests.releases import ROOT

#: The module of the router's process.
ROUTER = "funker.router"
PORT = 5571
#: The user that runs functions in containers.
UID = 10001
COMPILED_DOCKERFILE = "scripts/compiled.Dockerfile"
COMPILED_IMAGE = local_image("compiled-controller")


@dataclass(frozen=True)
class Router:
    """A router's address, and the key for its callers and replicas."""

    #: The router's name on the benchmark's network. The secret with the key has the same name.
    host: str
    #: The key file's content. Empty for a router that needs no keys.
    key: bytes = b""
    #: The secret's ID, and its name if that differs from `host`.
    secret: str = ""
    secret_name: str = ""

    @property
    def address(self) -> str:
        return f"{self.host}:{PORT}"

    @property
    def effective_secret_name(self) -> str:
        """The secret's name."""
        return self.secret_name or self.host

    @property
    def environment(self) -> dict[str, str]:
        """Variables for a caller."""
        variables = {"FUNKER_ROUTER": self.address}
        return {**variables, "FUNKER_KEY_FILE": self._file} if self.key else variables

    @property
    def files(self) -> dict[str, bytes]:
        """Files for a caller: contents by absolute path."""
        return {self._file: self.key} if self.key else {}

    @property
    def _file(self) -> str:
        return f"/app/{self.host}.key"


@dataclass(frozen=True)
class Keys:
    """The key files of one router: for the router, and for its callers and replicas."""

    router: bytes
    client: bytes


@contextlib.contextmanager
def running_controller(
    engine: Engine, *, compiled: bool = False, proxy_network: str = ""
) -> Iterator[Router]:
    """Bring up the engine's own controller. Take it down at the end.

    With `compiled`, the image is built like a released one, which takes some minutes.
    """
    if components.services(engine):
        raise SystemExit(f"a controller is up at {engine.host}: run scripts/bench instead")
    backend = Swarm(engine)
    settings = {"FUNKER_BASE": os.environ.get("FUNKER_BASE", ""), "FUNKER_IMAGE": "off"}
    if proxy_network:
        settings["FUNKER_PROXY_NETWORK"] = proxy_network
    if compiled:
        settings["FUNKER_IMAGE"] = _compiled_image(engine, settings["FUNKER_BASE"])
    backend.up(settings)
    try:
        (secret,) = engine.client.secrets.list(filters={"name": CLIENT_SECRET})
        key = backend.client_key().encode()
        yield Router(ROUTER_NAME, key, str(secret.id), CLIENT_SECRET)
    finally:
        backend.down()
        # With the job store's record, later benchmarks couldn't deploy without a controller.
        if record := store.load(engine).of_component("jobs"):
            store.remove(engine, record)


def _compiled_image(engine: Engine, base: str) -> str:
    print("compiling the controller's image", flush=True)
    source = controller_image.build(docker=engine.client, base=base or None)
    names = (COMPILED_DOCKERFILE, "scripts/compile", "constraints.txt")
    context = archive({name: (ROOT / name).read_bytes() for name in names})
    engine.client.images.build(
        fileobj=io.BytesIO(context),
        custom_context=True,
        dockerfile=COMPILED_DOCKERFILE,
        buildargs={"SOURCE": source.id},
        tag=COMPILED_IMAGE,
        rm=True,
    )
    return COMPILED_IMAGE


def new_keys() -> Keys:
    router_public, router_secret = (key.decode() for key in zmq.curve_keypair())
    client_public, client_secret = (key.decode() for key in zmq.curve_keypair())
    return Keys(
        router=_file(
            ROUTER_PUBLIC=router_public, ROUTER_SECRET=router_secret, CLIENT_PUBLIC=client_public
        ),
        client=_file(
            ROUTER_PUBLIC=router_public, CLIENT_PUBLIC=client_public, CLIENT_SECRET=client_secret
        ),
    )


def _file(**lines: str) -> bytes:
    return "".join(f"{name}={value}\n" for name, value in lines.items()).encode()


def archive(files: Mapping[str, bytes]) -> bytes:
    """Return a tar of files that only the functions' user may read. `files` has absolute paths."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            info = tarfile.TarInfo(name.lstrip("/"))
            info.size = len(content)
            info.mode = 0o400
            info.uid = UID
            info.gid = UID
            tar.addfile(info, io.BytesIO(content))
    return packed.getvalue()
