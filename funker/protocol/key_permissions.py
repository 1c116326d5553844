"""What a key allows: which functions its owner may call, and which it may serve. Pure.

A grant is a pattern for full names of functions: `add`, `shop_*` or `*`. Names that begin with
`funker.` belong to the platform, and only patterns with the same beginning match them: `*` doesn't.
A platform function may have parts with names such as `funker.fleet:deploy`. A grant for the
function includes its parts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

#: The beginning of the platform's own functions.
RESERVED = "funker."
#: Manages functions, for callers without access to the engine. DEPLOY is the part that only
#: deploys.
FLEET = f"{RESERVED}fleet"
DEPLOY = f"{FLEET}:deploy"
#: The part that only deploys and removes previews: of all projects, or with `:shop` of one.
PREVIEW = f"{FLEET}:preview"
#: Stores and runs jobs.
JOBS = f"{RESERVED}jobs"
#: Stores jobs from HTTP. Open to all, because a job may do no more than its caller.
ASYNC = f"{RESERVED}async"
#: Says how functions are, for the page and `funker ls`. Open to all keys, because the answers have
#: only what a key may call.
PAGE = f"{RESERVED}page"
#: Gives the token of a key for a code that works once. Open to all.
SIGN_IN = f"{RESERVED}sign-in"
#: Sends the results of jobs to URLs. Only the jobs' process may call this function.
CALLBACK = f"{RESERVED}callback"
#: The functions of the jobs' process.
OF_JOBS = (JOBS, ASYNC, PAGE, SIGN_IN, CALLBACK)
#: The owner of jobs from HTTP requests without a token.
ANYBODY = f"{RESERVED}anybody"
#: What a function may call by default. Its jobs may call the same.
ALL = ("*", JOBS)
#: The name of the router's own key, which all processes of the control plane share.
CONTROL = "funker"
#: The name of the gateway's key.
GATEWAY = "funker-gateway"


class Key(NamedTuple):
    """The public half of a key pair, and the rights of its owner."""

    #: The owner in functions and logs. Empty for the key that stack files share.
    name: str
    #: 40 characters in Z85.
    public: str
    call: Sequence[str] = ()
    serve: Sequence[str] = ()
    #: The SHA-256 of the token that stands for the key over HTTP, in hexadecimal digits. Empty:
    #: none.
    token: str = ""
    #: Whether the owner is a gateway, and calls on behalf of others with their tokens.
    for_others: bool = False
    #: The Unix time at which the key expires. 0: never.
    expires: float = 0.0

    def may_call(self, function: str) -> bool:
        return covers(self.call, function)

    def may_serve(self, function: str) -> bool:
        return covers(self.serve, function)

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Key:
        """Raises `TypeError` for invalid fields."""
        known = {name: fields[name] for name in cls._fields if name in fields}
        for name in ("call", "serve"):
            patterns = known.get(name, ())
            if isinstance(patterns, str) or not all(type(one) is str for one in patterns):
                raise TypeError(f"{name}: not a list of texts")
            known[name] = tuple(patterns)
        if not all(type(known.get(name, "")) is str for name in ("name", "public", "token")):
            raise TypeError("name, public and token are texts")
        if type(known.get("expires", 0)) not in (int, float):
            raise TypeError("expires: no number")
        return cls(**known)

    def to_json(self) -> dict[str, Any]:
        return self._asdict()

    def is_expired(self, now: float) -> bool:
        """Whether the key has expired. `now` is a Unix time.

        Routers don't get expired keys, and refuse them like unknown ones.
        """
        return 0 < self.expires <= now


def is_reserved(function: str) -> bool:
    """Whether this is the name of a platform function, like `funker.fleet`.

    Only the control plane serves such names. No deployed function has one, not even as an alias.
    """
    return function.startswith(RESERVED)


def covers(patterns: Sequence[str], function: str) -> bool:
    """Whether a pattern matches the function, or the whole for a part like
    `funker.fleet:deploy`."""
    whole = function.partition(":")[0]
    if function == PREVIEW and any(
        each == DEPLOY or each.startswith(f"{PREVIEW}:") for each in patterns
    ):
        return True  # the reconciler asks `covers_previews`
    return any(
        fnmatchcase(function, pattern) or fnmatchcase(whole, pattern)
        for pattern in patterns
        if is_reserved(pattern) or not is_reserved(function)
    )


def covers_previews(patterns: Sequence[str], project: str) -> bool:
    """Whether the patterns allow the previews of this project."""
    whole = [each for each in patterns if not each.startswith(f"{PREVIEW}:")]
    return covers(whole, PREVIEW) or covers(patterns, f"{PREVIEW}:{project}")


def function_key(name: str, public: str, may_call: Sequence[str]) -> Key:
    """Return the key of a deployed function, which may serve only this function."""
    return Key(name, public, call=tuple(may_call), serve=(name,))


def gateway_key(public: str) -> Key:
    """Return the key of the gateway, which calls for others and may list all functions."""
    return Key(GATEWAY, public, call=("*",), for_others=True)
