"""Key permissions: which functions a key's owner may call, and which it may serve. Pure.

A grant is a glob pattern over full function names: `add`, `shop_*` or `*`. Names that start with
`funker.` are reserved for built-in functions, and match only patterns with the same prefix, so `*`
doesn't match them. A built-in function may have scopes, such as `funker.fleet:deploy`. A grant for
the function includes all its scopes.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

#: The name prefix of built-in functions.
RESERVED_PREFIX = "funker."
#: The admin API, which manages functions for callers without access to the engine.
FLEET = f"{RESERVED_PREFIX}fleet"
#: The scope of the admin API that can only deploy.
DEPLOY = f"{FLEET}:deploy"
#: The scope that can only deploy and remove previews. A suffix like `:shop` limits it to a project.
PREVIEW = f"{FLEET}:preview"
#: Not a function, only a grant: a key for `DEPLOY` may also remove what a project no longer has.
PRUNE = f"{FLEET}:prune"
#: Stores and runs jobs.
JOBS = f"{RESERVED_PREFIX}jobs"
#: Not a function, only a grant: `funker.signal:order` may send signals to all jobs of `order`.
SIGNAL = f"{RESERVED_PREFIX}signal"
#: Submits jobs over HTTP. Needs no grant, because a job has only its submitter's permissions.
ASYNC = f"{RESERVED_PREFIX}async"
#: Stores and reads files. Any key may call it, because reading a file takes its secret.
FILES = f"{RESERVED_PREFIX}files"
#: Reads a file for the holder of a signed URL. Needs no grant.
DOWNLOAD = f"{RESERVED_PREFIX}download"
#: Function status for the dashboard and `funker ls`. Any key may call it, because results are
#: filtered to the functions that the key may call.
DASHBOARD_FUNCTION = f"{RESERVED_PREFIX}page"
#: Exchanges a single-use sign-in code for a key's token. Needs no grant.
SIGN_IN = f"{RESERVED_PREFIX}sign-in"
#: Lists the functions that an HTTP client may call, for `/openapi.json`. Needs no grant.
SIGNATURES = f"{RESERVED_PREFIX}signatures"
#: Delivers job results to webhook URLs. Only the job service may call it.
CALLBACK = f"{RESERVED_PREFIX}callback"
#: Not a function, only a grant: may read the routes of adopted services, with their middlewares.
TRAEFIK = f"{RESERVED_PREFIX}traefik"
#: Not a function, only a grant: may read `/metrics` of all functions.
METRICS = f"{RESERVED_PREFIX}metrics"
#: The built-in functions that the job service provides.
JOB_SERVICE_FUNCTIONS = (
    JOBS,
    ASYNC,
    FILES,
    DOWNLOAD,
    DASHBOARD_FUNCTION,
    SIGN_IN,
    SIGNATURES,
    CALLBACK,
)
#: The owner of jobs that were submitted over HTTP without a token.
ANONYMOUS_OWNER = f"{RESERVED_PREFIX}anybody"
#: The default call grants of a function, which also apply to its jobs.
DEFAULT_CALL_GRANTS = ("*", JOBS)
#: The name of the router's key, which all control plane processes share.
CONTROL = "funker"
#: The name of the gateway's key.
GATEWAY = "funker-gateway"


class Key(NamedTuple):
    """A public key and the permissions of its owner."""

    #: The owner's name, as shown to functions and in logs. Empty for the key that stack files
    #: share.
    name: str
    #: 40 characters in Z85.
    public: str
    call: Sequence[str] = ()
    serve: Sequence[str] = ()
    #: The hex SHA-256 of the key's HTTP token. Empty if there is no token.
    token: str = ""
    #: Whether the owner is a gateway, which calls on behalf of clients using their tokens.
    for_others: bool = False
    #: The Unix time at which the key expires. 0 if it never does.
    expires: float = 0.0
    #: For a canary's own key, the canary's function. Only in the catalogue, and never stored.
    canary_of: str = ""

    @property
    def is_function_key(self) -> bool:
        """Whether the key belongs to a function. Users' keys have tokens."""
        return self.serve == (self.name,) and not self.token

    def may_call(self, function: str) -> bool:
        return covers(self.call, function)

    def may_serve(self, function: str) -> bool:
        return covers(self.serve, function)

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Key:
        """Raises `TypeError` for invalid fields."""
        values = {name: fields[name] for name in cls._fields if name in fields}
        for name in ("call", "serve"):
            patterns = values.get(name, ())
            if isinstance(patterns, str) or not all(type(pattern) is str for pattern in patterns):
                raise TypeError(f"{name}: not a list of strings")
            values[name] = tuple(patterns)
        if not all(type(values.get(name, "")) is str for name in ("name", "public", "token")):
            raise TypeError("name, public and token must be strings")
        if type(values.get("canary_of", "")) is not str:
            raise TypeError("canary_of: not a string")
        if type(values.get("expires", 0)) not in (int, float):
            raise TypeError("expires: not a number")
        return cls(**values)

    def to_json(self) -> dict[str, Any]:
        fields = self._asdict()
        if not self.canary_of:
            del fields["canary_of"]
        return fields

    def is_expired(self, now: float) -> bool:
        """Return whether the key has expired. `now` is a Unix time.

        Expired keys aren't sent to routers, which therefore reject them as unknown.
        """
        return 0 < self.expires <= now


def is_reserved(function: str) -> bool:
    """Return whether the name is reserved for built-in functions, such as `funker.fleet`.

    Only the control plane serves these names. Deployed functions can't use them, even as aliases.
    """
    return function.startswith(RESERVED_PREFIX)


def covers(patterns: Sequence[str], function: str) -> bool:
    """Return whether a pattern matches `function`.

    A scope such as `funker.fleet:deploy` is also matched by patterns for its function.
    """
    unscoped = function.partition(":")[0]
    if function == PREVIEW and any(
        pattern == DEPLOY or pattern.startswith(f"{PREVIEW}:") for pattern in patterns
    ):
        return True  # the reconciler checks the project with `covers_previews`
    return any(
        fnmatchcase(function, pattern) or fnmatchcase(unscoped, pattern)
        for pattern in patterns
        if is_reserved(pattern) or not is_reserved(function)
    )


def covers_metrics(patterns: Sequence[str], function: str) -> bool:
    """Whether the patterns allow reading the metrics of this function."""
    return covers(patterns, function) or (covers(patterns, METRICS) and not is_reserved(function))


def covers_previews(patterns: Sequence[str], project: str) -> bool:
    """Whether the patterns allow the previews of this project."""
    unscoped = [pattern for pattern in patterns if not pattern.startswith(f"{PREVIEW}:")]
    return covers(unscoped, PREVIEW) or covers(patterns, f"{PREVIEW}:{project}")


def signal_grant(function: str) -> str:
    """Return the grant for sending signals to a function's jobs, whoever submitted them."""
    return f"{SIGNAL}:{function}"


def preview_grants(names: Collection[str]) -> list[str]:
    """Return all grants that a function may have in a preview with these function names."""
    return [*sorted(names), JOBS, *map(signal_grant, sorted(names))]


def function_key(name: str, public: str, may_call: Sequence[str]) -> Key:
    """Return the key of a deployed function, which may serve only this function."""
    return Key(name, public, call=tuple(may_call), serve=(name,))


def gateway_key(public: str) -> Key:
    """Return the gateway's key, which calls on behalf of clients and may list all functions."""
    return Key(GATEWAY, public, call=("*",), for_others=True)
