"""Validates notification and heartbeat URLs, and defines the secrets that store them.

FUNKER_NOTIFY_FILE     the secret with the URLs of `funker up --notify`
FUNKER_HEARTBEAT_FILE  the secret with the URL of `funker up --heartbeat`
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from funker.protocol.errors import FunkerError
from funker.util import versioned_json

#: The value of an option that removes its URLs.
OFF = "off"
#: Format version of the secrets.
_FORMAT = 1


class UrlOption(NamedTuple):
    """An option of `funker up` whose value is stored as a secret."""

    name: str
    #: The controller setting with the URLs, separated by whitespace. It is never saved.
    variable: str
    #: The reconciler's variable with the path of the secret.
    file_variable: str
    pattern: str
    example: str
    description: str


NOTIFY = UrlOption(
    name="notify",
    variable="FUNKER_NOTIFY",
    file_variable="FUNKER_NOTIFY_FILE",
    pattern=r"(?i)[a-z0-9]+://\S+",
    example="https://hooks.slack.com/services/… or ntfys://ntfy.sh/TOPIC",
    description="the notification URLs",
)
HEARTBEAT = UrlOption(
    name="heartbeat",
    variable="FUNKER_HEARTBEAT",
    file_variable="FUNKER_HEARTBEAT_FILE",
    pattern=r"(?i)https?://\S+",
    example="https://monitor.example.com/ping/ID",
    description="the heartbeat URL",
)
OPTIONS = (NOTIFY, HEARTBEAT)


class InvalidUrl(FunkerError):
    """The value of `--notify` or `--heartbeat` isn't valid."""

    exit_code = 2


class UnreadableSecret(FunkerError):
    """The secret with the URLs is missing, damaged, or from a later release."""


def parse(option: UrlOption, value: str) -> list[str]:
    """Return the distinct URLs in an option's value: none for `off`. Raises `InvalidUrl`."""
    urls = [*dict.fromkeys(value.split())]
    if urls == [OFF]:
        return []
    is_valid = all(re.fullmatch(option.pattern, url) and url.isprintable() for url in urls)
    if not urls or not is_valid or (option is HEARTBEAT and len(urls) > 1):
        raise InvalidUrl(
            f"--{option.name}: expected a URL without spaces, or only `off`",
            hint=f"Write it like {option.example}.",
        )
    return urls


def encode(urls: Sequence[str]) -> bytes:
    return json.dumps({"format": _FORMAT, "urls": urls}).encode()


def read(option: UrlOption, environ: Mapping[str, str]) -> list[str]:
    """Return the URLs in the option's secret, if there is one. Raises `UnreadableSecret`."""
    if not (name := environ.get(option.file_variable)):
        return []
    # The local backend's path is relative, so that its state directory can be moved.
    path = Path(environ.get("FUNKER_STATE_DIR", "")) / name
    try:
        return versioned_json.read(path, _FORMAT, lambda fields: [*map(str, fields["urls"])])
    except versioned_json.UnreadableFile as error:
        raise UnreadableSecret(
            f"can't read {option.description} from {path}: {error}",
            hint=f"Run `funker up --{option.name} URL` again.",
        ) from None
