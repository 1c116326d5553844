"""Finds the text of a call in a line of a replica's log.

Replicas write `{"time":…,"function":…,"call":…,"stream":…,"text":…}`. Older replicas, replicas with
FUNKER_LOG=plain and other programs in a container write plain lines.
"""

from __future__ import annotations

import json
from dataclasses import replace

from funker.backends.models import LogLine

_BEGINNING = '{"time":'
_KEYS = {"time", "function", "call", "stream", "text"}


def unwrapped(line: LogLine) -> LogLine:
    """Return the line with the text and the ID of the call. Plain lines stay unchanged."""
    if not line.text.startswith(_BEGINNING):
        return line
    try:
        fields = json.loads(line.text)
    except ValueError:
        return line
    if not isinstance(fields, dict) or set(fields) != _KEYS or not isinstance(fields["text"], str):
        return line
    return replace(line, text=fields["text"], call=str(fields["call"] or ""))
