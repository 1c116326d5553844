"""The CURVE keys of routers, callers and replicas, and the files that have them.

The router has a key pair. Stack files and the command line share another one, and each further key
has its own. Keys are swarm secrets, or files with lines `NAME=value` (keys in Z85):

    funker-router-key    ROUTER_PUBLIC, ROUTER_SECRET, CLIENT_PUBLIC
    funker-client-key    ROUTER_PUBLIC, CLIENT_PUBLIC, CLIENT_SECRET; ROUTER_ADDRESS is optional;
                         DIRECT_CALLS=no if replicas with the key refuse direct calls

VERSION is the version of the format, 1 if missing. Unknown lines are ignored.

Callers and replicas use the first of these files that exists:

    FUNKER_KEY_FILE                    if it is set
    /run/secrets/funker-client-key     where swarm puts the secret
    client-key                         in the local controller's directory: FUNKER_STATE_DIR,
                                       else $XDG_STATE_HOME/funker, else ~/.local/state/funker
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from funker.protocol.errors import FunkerError, Unauthorized

if TYPE_CHECKING:
    from zmq import Socket

#: The router's alias on the network `funker`, its port, and its port for the reconciler.
ROUTER_NAME, ROUTER_PORT, CONTROL_PORT = "funker-router", 5571, 5572
#: The length of a key in Z85.
KEY_LENGTH = 40
#: Where swarm puts the router's secret, and the secret of callers and replicas.
ROUTER_FILE = "/run/secrets/funker-router-key"
CLIENT_FILE = "/run/secrets/funker-client-key"
#: The same file in the local controller's directory.
LOCAL_FILE = "client-key"

_Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"
#: The version of key files. Raised when older programs would misread new files.
VERSION = "1"
#: The keys in a client's file.
CLIENT_FIELDS = ("ROUTER_PUBLIC", "CLIENT_PUBLIC", "CLIENT_SECRET")


class Keys(NamedTuple):
    """A client's own key pair, and the router's public key."""

    router: bytes
    public: bytes
    secret: bytes


class RouterKeys(NamedTuple):
    """The router's own key pair, and the public key that callers and replicas share."""

    public: bytes
    secret: bytes
    client: bytes

    @property
    def as_client(self) -> Keys:
        """The keys with which other processes of the control plane connect to the router."""
        return Keys(router=self.public, public=self.public, secret=self.secret)


class KeyFile(NamedTuple):
    """A client's key file, and when it was written (ns), to notice changes."""

    path: str
    written: int


def find_client_file(environ: Mapping[str, str]) -> KeyFile | None:
    """Return the key file of a caller or replica, or None. Takes two calls of stat at most."""
    if path := environ.get("FUNKER_KEY_FILE"):
        return _existing(path)
    return _existing(CLIENT_FILE) or ((path := _local_file(environ)) and _existing(path)) or None


def _local_file(environ: Mapping[str, str]) -> str:
    if directory := environ.get("FUNKER_STATE_DIR"):
        return f"{directory}/{LOCAL_FILE}"
    if (directory := environ.get("XDG_STATE_HOME", "")).startswith("/"):  # as its standard demands
        return f"{directory}/funker/{LOCAL_FILE}"
    home = environ.get("HOME")
    return f"{home}/.local/state/funker/{LOCAL_FILE}" if home else ""


def _existing(path: str) -> KeyFile | None:
    try:
        return KeyFile(path, os.stat(path).st_mtime_ns)  # noqa: PTH116 - pathlib costs 5 ms
    except OSError:  # missing, or in a directory of another user
        return None


def client_keys(environ: Mapping[str, str]) -> Keys | None:
    """Return the keys of a caller or replica, or None without a file.

    Raises `Unauthorized` for an invalid file.
    """
    file = find_client_file(environ)
    return None if file is None else keys_in(file.path)


def keys_in(path: str) -> Keys:
    """Return the keys in a client's file. Raises `Unauthorized` for an invalid file."""
    fields = read(path, *CLIENT_FIELDS)
    return Keys(*(fields[name].encode() for name in CLIENT_FIELDS))


def takes_direct_calls(environ: Mapping[str, str]) -> bool:
    """Whether a replica accepts calls from others than its router.

    A function with its own key refuses them, because only the router knows who may call it.
    """
    try:
        file = find_client_file(environ)
        return file is None or read(file.path).get("DIRECT_CALLS") != "no"
    except Unauthorized:
        return True  # `client_keys` raises the same error


def read(path: str, *names: str) -> dict[str, str]:
    """Return the fields of a key file. Each field in `names` must be a key.

    Raises `Unauthorized` if the file is unreadable or a key is missing or invalid.
    """
    hint = "`funker up` makes the key files; FUNKER_KEY_FILE names another one"
    try:
        with open(path, encoding="ascii") as file:
            fields = parse(file.read())
    except PermissionError as error:
        hint = "mount the secret with mode 0444, or run as a user who may read it"
        raise Unauthorized(f"{path} can't be read: {error.strerror}", hint=hint) from None
    except (OSError, UnicodeDecodeError) as error:
        raise Unauthorized(f"{path} is no key file: {error}", hint=hint) from None
    if (version := fields.get("VERSION", VERSION)) != VERSION:
        hint = "update funker here, or have a key made by the funker that is here"
        told = f"{path} is a key file of version {version}, and this program knows {VERSION}"
        raise Unauthorized(told, hint=hint)
    wrong = [name for name in names if not _is_key(fields.get(name, ""))]
    if wrong:
        lacks = f"it lacks {' and '.join(wrong)} of {KEY_LENGTH} characters Z85"
        raise Unauthorized(f"{path} is no key file: {lacks}", hint=hint)
    return fields


def parse(text: str) -> dict[str, str]:
    """Return the `NAME=value` lines of a key file. Ignores other lines."""
    lines = (line.strip() for line in text.splitlines())
    return dict(line.split("=", 1) for line in lines if "=" in line)


def _is_key(text: str) -> bool:
    """Whether ZeroMQ accepts the key: groups of five digits in base 85, each of 32 bits."""
    if len(text) != KEY_LENGTH or not set(text) <= set(_Z85):
        return False
    groups = [text[at : at + 5] for at in range(0, KEY_LENGTH, 5)]
    return all(
        sum(_Z85.index(digit) * 85**place for place, digit in enumerate(reversed(group))) < 2**32
        for group in groups
    )


def make_keys(*, address: str = "", router: RouterKeys | None = None) -> tuple[str, str]:
    """Make new keys. Returns the texts of the router's file and of its clients' file.

    `router` has the router's pair, to keep it. `address` is that of `make_client_key`.
    """
    import zmq

    public, secret = zmq.curve_keypair() if router is None else router[:2]
    client = make_client_key(public.decode(), address=address)
    own = {
        "ROUTER_PUBLIC": public.decode(),
        "ROUTER_SECRET": secret.decode(),
        "CLIENT_PUBLIC": parse(client)["CLIENT_PUBLIC"],
    }
    return _text(own), client


def make_client_key(router: str, *, address: str = "", serves: bool = False) -> str:
    """Return the text of a new key file, for the router with this public key.

    With `address`, the owner finds the router there, unless FUNKER_ROUTER is set. With `serves`,
    the key is for replicas that accept calls only from the router.
    """
    import zmq

    public, secret = zmq.curve_keypair()
    fields = {
        "ROUTER_PUBLIC": router,
        "CLIENT_PUBLIC": public.decode(),
        "CLIENT_SECRET": secret.decode(),
    }
    if address:
        fields["ROUTER_ADDRESS"] = address
    if serves:
        fields["DIRECT_CALLS"] = "no"
    return _text(fields)


def _text(fields: Mapping[str, str]) -> str:
    lines = {"VERSION": VERSION, **fields}
    return "".join(f"{name}={value}\n" for name, value in lines.items())


def secure(sock: Socket[bytes], keys: Keys | None) -> None:
    """Encrypt a connecting socket, and authenticate both sides."""
    if keys is not None:
        import zmq  # here, because replicas read their settings before they import it

        sock.setsockopt(zmq.CURVE_SERVERKEY, keys.router)
        sock.setsockopt(zmq.CURVE_PUBLICKEY, keys.public)
        sock.setsockopt(zmq.CURVE_SECRETKEY, keys.secret)


def router_keys(path: str) -> RouterKeys:
    """Return the keys in the router's secret. Raises `FunkerError`."""
    names = ("ROUTER_PUBLIC", "ROUTER_SECRET", "CLIENT_PUBLIC")
    try:
        fields = read(path, *names)
    except Unauthorized as error:
        raise FunkerError(
            f"no router key in {path}: {error}",
            hint="`funker up` makes it. For tests alone: FUNKER_INSECURE=1.",
        ) from None
    public, secret, client = (fields[name].encode() for name in names)
    return RouterKeys(public, secret, client)
