"""Smoke tests (`checks`): calls that a new version must pass before it gets traffic.

x=1 y=2 => 3      arguments as for `funker call`, and the expected result: JSON if it parses
name=Ada          any result passes, unless it has an HTTP status of 400 or more
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Sequence
from typing import Any

from funker.backends.errors import DeployFailed
from funker.backends.interfaces.combined import EnvironmentBackend
from funker.backends.policy.deployment import old_version_hint
from funker.client.transport.base import invoke
from funker.protocol import arguments
from funker.protocol.errors import CallError
from funker.protocol.messages import TEXT_ARGUMENTS
from funker.protocol.type_parameter import without_types
from funker.protocol.values import decode_value
from funker.spec import SpecError

#: Encodes a call's arguments as a JSON object.
EncodeArguments = Callable[[Sequence[str]], bytes]

#: Timeout of each call.
_CALL_TIMEOUT_S = 60.0


def check(
    backend: EnvironmentBackend,
    function: str,
    served_as: str,
    calls: Sequence[str],
    *,
    read: EncodeArguments,
) -> None:
    """Make each call to `served_as`, the name under which the new version's replicas run.

    Raises `DeployFailed` for the first call that fails or returns an unexpected result.
    """
    hint = old_version_hint(function, backend.versions) if function in backend.deployed() else ""
    parsed = [(text, *_parsed(text, read)) for text in calls]
    with backend.transport(served_as) as transport:
        for text, body, expected in parsed:
            try:
                result = invoke(
                    transport, served_as, body, TEXT_ARGUMENTS, deadline=_CALL_TIMEOUT_S
                )
            except CallError as error:
                raise DeployFailed(
                    f"{function}: the check `{text}` failed: {error.message}",
                    hint=hint,
                    traceback=getattr(error, "traceback", ""),
                ) from None
            if not expected and result.http and (status := result.http["status"]) >= 400:
                problem = f"the check `{text}` got status {status}"
                raise DeployFailed(f"{function}: {problem}", hint=hint)
            actual = decode_value(without_types(result.content_type), result.body or b"")
            if expected and actual != expected[0]:
                raise DeployFailed(
                    f"{function}: the check `{text}` got {json.dumps(actual, default=str)}",
                    hint=hint,
                )


def validate_checks(calls: Sequence[str]) -> None:
    """Raise `SpecError` for a check with unbalanced quotes."""
    for text in calls:
        _parsed(text, lambda _: b"")


def encode_without_files(words: Sequence[str]) -> bytes:
    """Encode arguments as JSON, rejecting `@file` references. Raises `SpecError`."""
    values = {}
    for word in words:
        name, equals, text = word.partition("=")
        if not equals or text.startswith("@"):
            raise SpecError("checks", f"{word} isn't NAME=VALUE", hint="Files can't be read here.")
        values[name] = text
    return arguments.to_json(values)


def _parsed(text: str, read: EncodeArguments) -> tuple[bytes, list[Any]]:
    """Return the request body, and a list with the expected result if the text has one.

    Raises `SpecError`, or whatever `read` raises.
    """
    words, arrow, expected = text.partition("=>")
    try:
        split = shlex.split(words)
    except ValueError as error:
        raise SpecError("checks", f"can't read {text!r}: {error}") from None
    body = read(split)
    try:
        return body, [json.loads(expected)] if arrow else []
    except ValueError:
        return body, [expected.strip()]
