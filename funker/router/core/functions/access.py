"""Access control: what the owner of a key may do at the router. Pure.

- A peer id starts with the fingerprint of the peer's key, so a peer can't hijack the routing id of
  a peer with a different key.
- The reconciler sends all valid keys with each catalogue. The router also has static keys.
- A gateway calls on behalf of clients, with the permissions of the client's token.
- The job service, which serves `funker.jobs`, calls on behalf of a key that it specifies by name.
- A canary's jobs belong to its function, so that they outlive the canary's key. While the canary
  exists, the function's jobs may call what either version may call.
- Both a gateway and the job service may call public functions for anyone. A gateway may also call
  functions that have public paths. It checks the path itself, because the router doesn't see the
  requests of a reservation.
- A key sees the records of its own calls, unless it is a preview's. Those of others need a grant
  for `funker.fleet`.
- On a swarm, the shared key sees all jobs and calls only with the operator token, which the command
  line sends. The local backend has no such token, because only its owner has the shared key.
- An adopted service is served only by stand-ins, and called only from a gateway's proxy port.
- A new router doesn't reject keys prematurely. It has all keys after the first catalogue, and all
  tokens once replicas have had time to join. Until then, a call with an unknown key is `UNDECIDED`
  and waits.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Collection, Iterable, Sequence
from hashlib import blake2b

from funker.protocol.http_tokens import PROXY_PORT_CREDENTIAL, PUBLIC_PATH_CREDENTIAL
from funker.protocol.key_permissions import (
    ANONYMOUS_OWNER,
    ASYNC,
    CALLBACK,
    DASHBOARD_FUNCTION,
    DOWNLOAD,
    FILES,
    FLEET,
    JOBS,
    METRICS,
    RESERVED_PREFIX,
    SIGN_IN,
    SIGNATURES,
    Key,
    covers_metrics,
    is_reserved,
)
from funker.protocol.messages import Error

#: Length of a key fingerprint, which is printable ASCII.
FINGERPRINT_BYTES = 16
#: The fingerprint of all peers if the router runs without keys.
NO_KEY = b"-" * FINGERPRINT_BYTES
#: Takes the place of the fingerprint in the peer ids of stand-ins. No key has it.
STAND_IN_KEY = b"*" * FINGERPRINT_BYTES
#: Sentinel for a call whose permissions can't be checked yet.
UNDECIDED = Error(
    code="router_unavailable",
    message="the router hasn't received the list of valid keys yet",
    hint="is the reconciler running?",
    retry_safe=True,
)


def fingerprint(public: str) -> bytes:
    """Return the printable fingerprint of a Z85-encoded public key."""
    return urlsafe_b64encode(blake2b(public.encode(), digest_size=12).digest())


class Access:
    """All known keys. If `static_keys` is None, authentication is off and everything is allowed."""

    def __init__(self, static_keys: Iterable[Key] | None = None, operator_token: str = "") -> None:
        self.is_open = static_keys is None
        #: Number of messages that were rejected because of their key.
        self.refused = 0
        # Whether the reconciler has sent this router a catalogue.
        self._has_all_keys = False
        #: Whether the previous router's replicas have had time to join and register their tokens.
        self.has_all_tokens = True
        #: The names of the adopted services.
        self.adopted: Collection[str] = frozenset()
        self._static_keys = {fingerprint(key.public): key for key in static_keys or ()}
        self._shared_key = next((key for key in self._static_keys.values() if not key.name), None)
        self._operator_token = operator_token
        #: The functions that are public, or have public paths.
        self._open_functions: set[str] = set()
        self._keys = dict(self._static_keys)
        self._tokens: dict[str, Key] = {}
        #: Token hashes that key owners have registered, by key fingerprint.
        self._credentials: dict[bytes, str] = {}
        self._names: dict[str, list[Key]] = {}
        #: By function, its canary's key, if the function's jobs may use that key's grants.
        self._canary_keys: dict[str, Key] = {}
        self._anonymous = Key("", "")

    def update(
        self,
        keys: Collection[Key],
        public: Collection[str],
        partly_public: Collection[str] = (),
        *,
        is_cached: bool = False,
    ) -> list[Key]:
        """Replace the set of keys, except the static ones, and the list of public functions.

        `is_cached` means that a previous router received this catalogue, so newer keys may exist.
        Returns the keys that this removes.
        """
        previous = self._keys
        self._has_all_keys = not is_cached
        self.has_all_tokens = self.has_all_tokens and not is_cached
        self._keys = {fingerprint(key.public): key for key in keys} | self._static_keys
        self._tokens = {key.token: key for key in keys if key.token}
        self._credentials = {
            key: credential for key, credential in self._credentials.items() if key in self._keys
        }
        for owner, credential in self._credentials.items():
            self._tokens.setdefault(credential, self._keys[owner])
        self._tokens[PUBLIC_PATH_CREDENTIAL] = Key("", "", call=tuple(partly_public))
        self._anonymous = Key("", "", call=(*public, ASYNC, DOWNLOAD, SIGN_IN, SIGNATURES))
        self._open_functions = {*public, *partly_public}
        self._names = {ANONYMOUS_OWNER: [self._anonymous]}
        for key in keys:
            self._names.setdefault(key.name, []).append(key)
        self._canary_keys = {
            key.canary_of: key
            for key in keys
            if key.canary_of
            and self.job_owner(key.name) == key.canary_of
            # A user's key with the function's name must not gain the canary's grants.
            and all(each.is_function_key for each in self._names.get(key.canary_of, ()))
        }
        return [key for owner, key in previous.items() if owner not in self._keys]

    def add_token(self, peer: bytes, credential: str) -> None:
        """Register a token for the peer's key. This way, function tokens needn't be stored."""
        key = self._keys.get(peer[:FINGERPRINT_BYTES])
        if credential and key is not None:
            replaced = self._credentials.get(peer[:FINGERPRINT_BYTES], "")
            if replaced not in (credential, key.token) and self._tokens.get(replaced) is key:
                del self._tokens[replaced]
            self._credentials[peer[:FINGERPRINT_BYTES]] = credential
            self._tokens.setdefault(credential, key)

    def has_operator_token(self, peer: bytes, credential: str) -> bool:
        """Return whether the peer has the shared key, and has sent the operator token."""
        if not credential or credential != self._operator_token:
            return False
        return self._keys.get(peer[:FINGERPRINT_BYTES]) is self._shared_key

    def is_same_owner(self, peer: bytes, other: bytes) -> bool:
        return self.is_open or peer[:FINGERPRINT_BYTES] == other[:FINGERPRINT_BYTES]

    def may_connect(self, public: str) -> bool | None:
        """Return whether a Z85-encoded public key may connect, or None if not known yet."""
        return fingerprint(public) in self._keys or (False if self._has_all_keys else None)

    def may_see(self, peer: bytes, credential: str, function: str) -> bool:
        """Return whether the peer may see the function.

        A gateway itself sees all functions. On behalf of a client, it sees what the client may
        call, or all functions for the client's metrics.
        """
        key = self._viewer(peer, credential)
        if key is not None and self.is_gateway(peer):
            return covers_metrics(key.call, function)
        return self.is_open or (key is not None and key.may_call(function))

    def may_debug(self, peer: bytes, credential: str, caller: str = "") -> bool:
        """Return whether the peer may read about the calls of the key `caller`, or of all keys."""
        if (key := self._viewer(peer, credential)) is None:
            return self.is_open
        if key is self._shared_key:
            return not self._operator_token or self.has_operator_token(peer, credential)
        is_controller = key in self._static_keys.values()
        return is_controller or key.may_call(FLEET) or bool(caller and caller == key.name)

    def may_serve(self, peer: bytes, function: str) -> bool:
        if function in self.adopted:
            return peer.startswith(STAND_IN_KEY)
        key = self._keys.get(peer[:FINGERPRINT_BYTES])
        return self.is_open or (key is not None and key.may_serve(function))

    def acts_as_gateway(self, peer: bytes) -> bool:
        return self.is_open or self.is_gateway(peer)

    def grants(self, peer: bytes, name: str) -> Sequence[str]:
        """Return the call grants of the key `name`. Empty unless the peer is the job service."""
        if self.is_open:
            return ("*", f"{RESERVED_PREFIX}*")
        is_shared = not name and self._operator_token
        key = self._shared_key if is_shared else self._caller(peer, "", name)
        return key.call if key is not None and self.may_serve(peer, JOBS) else ()

    def keys_named(self, name: str) -> Sequence[Key]:
        return self._names.get(name, ())

    def job_owner(self, name: str) -> str:
        """Return the name of the key that owns the jobs which the key `name` submits.

        That is the function for a canary's key, and otherwise the key itself. A canary keeps its
        own jobs if another key has its name, or if only a user's key has its function's name.
        """
        functions = {key.canary_of for key in self._names.get(name, ())}
        if len(functions) != 1 or not (function := functions.pop()):
            return name
        keys = self._names.get(function, ())
        return function if not keys or any(key.is_function_key for key in keys) else name

    def caller(self, peer: bytes, credential: str, on_behalf_of: str = "") -> str:
        """Return the name of the caller's key, as passed to the function, or an empty string.

        `on_behalf_of` is the name of the key on whose behalf the peer calls.
        """
        key = self._caller(peer, credential, on_behalf_of)
        return key.name if key is not None else ""

    def may_become_known(self, peer: bytes, credential: str) -> bool:
        """Return whether the token is unknown, but may still be registered by a replica."""
        others = ("", PUBLIC_PATH_CREDENTIAL, PROXY_PORT_CREDENTIAL, self._operator_token)
        is_token = credential not in others
        return is_token and not self.has_all_tokens and not self.caller(peer, credential)

    def may_know_of(self, peer: bytes, credential: str, on_behalf_of: str, function: str) -> bool:
        """Whether a hint may name a function. One that the caller can't call stays unknown."""
        key = self._caller(peer, credential, on_behalf_of) or self._anonymous
        return self.is_open or key.may_call(function) or function in self._open_functions

    def check_call(
        self, peer: bytes, credential: str, function: str, on_behalf_of: str = ""
    ) -> Error | None:
        """Return the error if the caller may not call the function, or None if it may."""
        if function in self.adopted or credential == PROXY_PORT_CREDENTIAL:
            return self._check_adopted(peer, credential, function)
        if self.is_open:
            return None
        key = self._caller(peer, credential, on_behalf_of)
        if key is not None and key.may_call(function):
            return None
        # Anyone may call public functions. An unknown token may be meant for the function itself.
        is_job = self._is_delegated(peer, on_behalf_of)
        # A key for metrics may not, or it would get the text of their errors.
        is_for_metrics = key is not None and (*key.call,) == (METRICS,)
        is_public = self._anonymous.may_call(function) and not is_for_metrics
        if is_public and (is_job or self.is_gateway(peer)):
            return None
        if is_job and key is not None and function == CALLBACK:
            return None
        canary_key = self._canary_keys.get(on_behalf_of) if is_job else None
        if canary_key is not None and canary_key.may_call(function):
            return None
        is_anonymous = key is self._anonymous or credential == PUBLIC_PATH_CREDENTIAL
        is_for_any_key = function == DASHBOARD_FUNCTION or (
            function == FILES and not is_for_metrics
        )
        if is_for_any_key and key is not None and not is_anonymous:
            return None
        is_static = peer[:FINGERPRINT_BYTES] in self._static_keys and not is_job
        is_known = self._has_all_keys and (key is not None or not credential or self.has_all_tokens)
        if not is_static and not is_known:
            return UNDECIDED
        self.refused += 1
        if is_anonymous:
            message = f"{function} isn't public: calls need a token"
            hint = f"`funker keys create NAME --call {function}` creates one"
            if not is_reserved(function):
                hint += "; `deploy --public` needs none"
        elif key is None:
            message = "this key is unknown or no longer valid"
            hint = "`funker keys ls` lists all valid keys"
        else:
            message = f"the key {key.name} may not call {function}"
            hint = "`funker keys create` and `deploy --may-call` set what a key may call"
        return Error(
            code="unauthorized", message=message, hint=hint, function=function, retry_safe=True
        )

    def _check_adopted(self, peer: bytes, credential: str, function: str) -> Error | None:
        is_from_proxy = credential == PROXY_PORT_CREDENTIAL
        if is_from_proxy and function in self.adopted and self.acts_as_gateway(peer):
            return None
        error = Error(code="function_not_found", message=f"no function {function!r}")
        key = self._caller(peer, credential)
        if is_from_proxy or not (self.is_open or (key is not None and key.may_call(function))):
            return error.replace(function=function, retry_safe=True)
        return error.replace(
            message=f"{function} is an adopted service, and not a function",
            hint="send requests to it through its reverse proxy",
            function=function,
            retry_safe=True,
        )

    def _viewer(self, peer: bytes, credential: str) -> Key | None:
        if credential:
            return self._caller(peer, credential)
        return self._keys.get(peer[:FINGERPRINT_BYTES])

    def _caller(self, peer: bytes, credential: str, on_behalf_of: str = "") -> Key | None:
        if self.is_gateway(peer):
            return self._tokens.get(credential) if credential else self._anonymous
        if self._is_delegated(peer, on_behalf_of):
            # While its first deploy is checked, a function has only its canary's key.
            key = _merge_keys(self._names.get(on_behalf_of, ()))
            return key or self._canary_keys.get(on_behalf_of)
        return self._keys.get(peer[:FINGERPRINT_BYTES])

    def is_gateway(self, peer: bytes) -> bool:
        key = self._keys.get(peer[:FINGERPRINT_BYTES])
        return key is not None and key.for_others

    def _is_delegated(self, peer: bytes, on_behalf_of: str) -> bool:
        """Return whether the peer is the job service, calling on behalf of another key."""
        key = self._keys.get(peer[:FINGERPRINT_BYTES])
        return (
            bool(on_behalf_of)
            and key is not None
            and key.may_serve(JOBS)
            and on_behalf_of != key.name
        )


def _merge_keys(keys: Sequence[Key]) -> Key | None:
    """Merge keys that share a name into one with only their common grants. None if empty."""
    if len(keys) < 2:
        return keys[0] if keys else None
    first, *others = keys
    shared = [grant for grant in first.call if all(grant in key.call for key in others)]
    return first._replace(call=tuple(shared))
