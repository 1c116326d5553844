"""The CURVE keys of routers, callers and replicas, and the files that store them.

The router has one key pair, stack files and the CLI share a second, and every additional key is a
pair of its own. Keys are stored in swarm secrets or files, as `NAME=value` lines (keys in Z85):

    funker-router-key    ROUTER_PUBLIC, ROUTER_SECRET, CLIENT_PUBLIC
    funker-client-key    ROUTER_PUBLIC, CLIENT_PUBLIC, CLIENT_SECRET; ROUTER_ADDRESS is optional

VERSION is the format version, and defaults to 1. Unknown lines are ignored.

Callers and replicas use the first of these files that exists:

    FUNKER_KEY_FILE                    if it is set
    /run/secrets/funker-client-key     where swarm mounts the secret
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

#: The router's DNS alias on the `funker` network.
ROUTER_NAME = "funker-router"
#: The router's port for callers and replicas.
ROUTER_PORT = 5571
#: The router's port for the reconciler and for standby routers.
CONTROL_PORT = 5572
#: The length of a Z85-encoded key, in characters.
KEY_LENGTH = 40
#: How much of a key file is read. A real one has a few hundred characters.
_MAX_FILE_CHARS = 1024 * 1024
#: Where swarm mounts the router's secret.
ROUTER_FILE = "/run/secrets/funker-router-key"
#: Where swarm mounts the secret of callers and replicas.
CLIENT_FILE = "/run/secrets/funker-client-key"
#: The name of the client key file in the local controller's state directory.
LOCAL_FILE = "client-key"

#: The alphabet of Z85, ZeroMQ's base-85 text encoding of keys.
_Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"
#: The key file format version. Increment it if older releases would misread new files.
VERSION = "1"
#: The required fields of a client key file.
CLIENT_FIELDS = ("ROUTER_PUBLIC", "CLIENT_PUBLIC", "CLIENT_SECRET")


class Keys(NamedTuple):
    """A client's key pair, and the router's public key."""

    router: bytes
    public: bytes
    secret: bytes


class RouterKeys(NamedTuple):
    """The router's key pair, and the public key that callers and replicas share."""

    public: bytes
    secret: bytes
    client: bytes

    @property
    def as_client(self) -> Keys:
        """The keys that other control plane processes use to connect to the router."""
        return Keys(router=self.public, public=self.public, secret=self.secret)


class KeyFile(NamedTuple):
    """A client key file and its modification time in nanoseconds, for detecting changes."""

    path: str
    mtime_ns: int


def find_client_file(environ: Mapping[str, str]) -> KeyFile | None:
    """Return the key file of a caller or replica, or None. Makes at most two `stat` calls."""
    if path := environ.get("FUNKER_KEY_FILE"):
        return _stat_key_file(path)
    return (
        _stat_key_file(CLIENT_FILE)
        or ((path := _local_file(environ)) and _stat_key_file(path))
        or None
    )


def _local_file(environ: Mapping[str, str]) -> str:
    if directory := environ.get("FUNKER_STATE_DIR"):
        return f"{directory}/{LOCAL_FILE}"
    if (directory := environ.get("XDG_STATE_HOME", "")).startswith("/"):  # XDG: absolute only
        return f"{directory}/funker/{LOCAL_FILE}"
    home = environ.get("HOME")
    return f"{home}/.local/state/funker/{LOCAL_FILE}" if home else ""


def _stat_key_file(path: str) -> KeyFile | None:
    try:
        return KeyFile(path, os.stat(path).st_mtime_ns)  # noqa: PTH116 - pathlib costs 5 ms
    except OSError:  # missing, or in another user's directory
        return None


def client_keys(environ: Mapping[str, str]) -> Keys | None:
    """Return the keys of a caller or replica, or None if there is no key file.

    Raises `Unauthorized` for an invalid file.
    """
    file = find_client_file(environ)
    return None if file is None else read_client_keys(file.path)


def read_client_keys(path: str) -> Keys:
    """Read a client key file. Raises `Unauthorized` if the file is invalid."""
    fields = read(path, *CLIENT_FIELDS)
    return Keys(*(fields[name].encode() for name in CLIENT_FIELDS))


def assigned_key_path(environ: Mapping[str, str]) -> str:
    """Return the path of the key that FUNKER_KEY_FILE or a secret assigns, or "" if none does.

    The file may be missing or unreadable.
    """
    if path := environ.get("FUNKER_KEY_FILE"):
        return path
    try:
        os.lstat(CLIENT_FILE)
    except FileNotFoundError:
        return ""
    except OSError:
        pass  # a directory that this user may not search could hold the key
    return CLIENT_FILE


def read(path: str, *names: str) -> dict[str, str]:
    """Return the fields of a key file. Each field in `names` must hold a valid key.

    Raises `Unauthorized` if the file is unreadable or a key is missing or invalid.
    """
    hint = "`funker up` creates the key files; set FUNKER_KEY_FILE to use a different file"
    try:
        with open(path, encoding="ascii") as file:
            fields = parse(file.read(_MAX_FILE_CHARS))
    except PermissionError as error:
        hint = "mount the secret with mode 0444, or run as a user who may read it"
        raise Unauthorized(f"{path} can't be read: {error.strerror}", hint=hint) from None
    except (OSError, UnicodeDecodeError) as error:
        raise Unauthorized(f"{path} is not a key file: {error}", hint=hint) from None
    if (version := fields.get("VERSION", VERSION)) != VERSION:
        hint = "upgrade funker on this machine, or create a key with the installed release"
        message = f"{path} is a key file of version {version}, and this program knows {VERSION}"
        raise Unauthorized(message, hint=hint)
    invalid = [name for name in names if not _is_key(fields.get(name, ""))]
    if invalid:
        reason = f"it lacks {' and '.join(invalid)} ({KEY_LENGTH} Z85 characters)"
        raise Unauthorized(f"{path} is not a key file: {reason}", hint=hint)
    return fields


def parse(text: str) -> dict[str, str]:
    """Return the `NAME=value` lines of a key file. Ignores other lines."""
    lines = (line.strip() for line in text.splitlines())
    return dict(line.split("=", 1) for line in lines if "=" in line)


def _is_key(text: str) -> bool:
    """Return whether `text` is a valid Z85 key: groups of five base-85 digits that fit 32 bits."""
    if len(text) != KEY_LENGTH or not set(text) <= set(_Z85):
        return False
    groups = [text[start : start + 5] for start in range(0, KEY_LENGTH, 5)]
    return all(
        sum(_Z85.index(digit) * 85**exponent for exponent, digit in enumerate(reversed(group)))
        < 2**32
        for group in groups
    )


def make_keys(*, address: str = "", router: RouterKeys | None = None) -> tuple[str, str]:
    """Generate keys. Return the contents of the router's key file and of the client key file.

    Pass `router` to keep an existing router key pair. For `address`, see `make_client_key`.
    """
    import zmq

    public, secret = zmq.curve_keypair() if router is None else router[:2]
    client = make_client_key(public.decode(), address=address)
    router_fields = {
        "ROUTER_PUBLIC": public.decode(),
        "ROUTER_SECRET": secret.decode(),
        "CLIENT_PUBLIC": parse(client)["CLIENT_PUBLIC"],
    }
    return _format_key_file(router_fields), client


def make_client_key(router: str, *, address: str = "") -> str:
    """Generate a client key file for the router whose public key is `router`.

    `address` is the router address that the client uses unless FUNKER_ROUTER is set.
    """
    import zmq

    public, secret = zmq.curve_keypair()
    fields = {
        "ROUTER_PUBLIC": router,
        "CLIENT_PUBLIC": public.decode(),
        "CLIENT_SECRET": secret.decode(),
        # Without this line, images up to release 0.4.0 take direct calls although they have a key.
        "DIRECT_CALLS": "no",
    }
    if address:
        fields["ROUTER_ADDRESS"] = address
    return _format_key_file(fields)


def _format_key_file(fields: Mapping[str, str]) -> str:
    lines = {"VERSION": VERSION, **fields}
    return "".join(f"{name}={value}\n" for name, value in lines.items())


def enable_curve(sock: Socket[bytes], keys: Keys | None) -> None:
    """Enable CURVE encryption and mutual authentication on a client socket, if there are keys."""
    if keys is not None:
        import zmq  # lazy, because replicas read their settings before importing ZeroMQ

        sock.setsockopt(zmq.CURVE_SERVERKEY, keys.router)
        sock.setsockopt(zmq.CURVE_PUBLICKEY, keys.public)
        sock.setsockopt(zmq.CURVE_SECRETKEY, keys.secret)


def router_keys(path: str) -> RouterKeys:
    """Read the router's key file. Raises `FunkerError`."""
    names = ("ROUTER_PUBLIC", "ROUTER_SECRET", "CLIENT_PUBLIC")
    try:
        fields = read(path, *names)
    except Unauthorized as error:
        raise FunkerError(
            f"no router key in {path}: {error}",
            hint="`funker up` creates it, after `funker down` if the controller runs. For tests "
            "only, set FUNKER_INSECURE=1.",
        ) from None
    public, secret, client = (fields[name].encode() for name in names)
    return RouterKeys(public, secret, client)
