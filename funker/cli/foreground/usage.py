"""Prints how to reach temporary functions and the dashboard."""

from __future__ import annotations

import contextlib
import shlex
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from funker.cli import output, sign_in
from funker.cli.examples import example
from funker.cli.foreground.group import FunctionGroup
from funker.cli.views.next_steps import is_public, schedule_lines, url_lines
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.admin.fleet_api import Endpoint
    from funker.deploy.keys import NewKey
    from funker.images.source.reader import Source

#: Name prefix of the key whose token is printed.
_KEY_PREFIX = "dev-"
#: Seconds after which that key expires, in case the command is killed before it can remove it.
_KEY_TTL_S = 7 * 86_400


class Usage:
    """Prints each function's URL, with a token and a sign-in link if the function is private.

    A temporary function has the same access as a deployed one. Otherwise any web page or other user
    of the machine could call it. On a swarm, no credentials are created.
    """

    def __init__(self, group: FunctionGroup) -> None:
        self._group = group
        self._target = target = group.target
        self._backend = target.backend
        self._env_prefix = "".join(
            f"{name}={shlex.quote(value)} " for name, value in target.variables.items()
        )
        self._keys: list[NewKey] = []
        #: What was last printed about each function.
        self._shown: dict[str, Endpoint] = {}

    def show_function(self, name: str, source: Source | None, *, was_up: bool = False) -> None:
        """Print that the function is up. After a restart, only what has changed is repeated."""
        from funker.deploy.endpoints import endpoints_of

        endpoints = endpoints_of(self._backend, [name])
        if not endpoints:  # a worker
            output.note(f"{name} is up again" if was_up else f"{name} is up")
        for endpoint in endpoints:
            if was_up:
                lines = [f"{name} is up again"]
            elif endpoint["is_app"] and endpoint["url"]:
                lines = [f"{name} is up. Open it:"]
            else:
                lines = [f"{name} is up. Call it from another terminal:"]
                lines += self._call_lines(name, source)
            if not was_up or endpoint != self._shown.get(name):
                if endpoint["url"] or not self._target.private:
                    lines += url_lines([endpoint], with_names=False)
                lines += self._credential_lines(endpoint)
                lines += schedule_lines([endpoint], time.time())
            self._shown[name] = endpoint
            output.note("\n".join(lines))

    def show_dashboard(self) -> None:
        """Print the dashboard's URL, if there is a gateway."""
        if not self._backend.gateway():
            return
        command = f"`{self._env_prefix}funker open`"
        with contextlib.suppress(FunkerError):  # `funker open` reports it
            if self._target.private:
                url = sign_in.dashboard_link(self._backend, lifetime_s=sign_in.SESSION_TTL_S)
                output.note(f"Dashboard: {url}   # signs you in once, then use {command}")
            else:
                url = sign_in.dashboard_url(self._backend)
                output.note(f"Dashboard: {url}   # {command} signs you in")

    def remove_keys(self) -> None:
        for created in () if self._target.private else self._keys:
            with contextlib.suppress(FunkerError):  # it expires in any case
                self._backend.remove_key(created.key.name)

    def _call_lines(self, name: str, source: Source | None) -> list[str]:
        call = example(name, source)
        place = "with the same environment" if self._env_prefix else "on this machine"
        return [f"  {self._env_prefix}{call.command}", f"  {call.python}   # in Python, {place}"]

    def _credential_lines(self, endpoint: Endpoint) -> list[str]:
        url = endpoint["url"]
        if is_public(endpoint) or not url or not self._target.is_on_this_machine:
            return []
        try:
            key = self._key_for(endpoint["name"])
            lines = [f"  curl -H 'Authorization: Bearer {key.token}' {url}"]
            if endpoint["is_app"] and ".localhost" in url:
                (code,) = sign_in.app_codes(self._backend, key.key, 1, sign_in.SESSION_TTL_S)
                lines.insert(0, f"  {url}/.funker/sign-in#now={code}   # signs a browser in, once")
        except FunkerError as error:  # `funker call` works without it
            output.warn(f"there is no token for {endpoint['name']}: {error.message}")
            return []
        return lines

    def _key_for(self, name: str) -> NewKey:
        """Return a key for the function. It may call only the command's own functions."""
        if not (self._keys and self._keys[-1].key.may_call(name)):
            grants = ["*"] if self._target.private else [*self._group.functions]
            self._keys.append(sign_in.new_key(self._backend, _KEY_PREFIX, grants, _KEY_TTL_S))
        return self._keys[-1]


@contextlib.contextmanager
def usage_of(group: FunctionGroup) -> Iterator[Usage]:
    """Yield a `Usage`, and revoke its credentials on exit."""
    usage = Usage(group)
    try:
        yield usage
    finally:
        usage.remove_keys()
