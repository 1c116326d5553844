"""Parses the output of Docker's classic builder: steps, their output, and errors. Pure.

Each message is an object with one of these fields: `stream` (text, split at arbitrary points),
`status` (pull progress), `aux` (the image ID) or `errorDetail`. A step starts with the line
`Step 3/7 : COMMAND`.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from funker.images.languages.failure_hints import hint_for

#: Number of output lines shown for a failed step. Package managers print the cause last.
TAIL_LINES = 40

#: Commands are truncated to this length in progress messages. Errors show the full command.
MAX_COMMAND_CHARS = 100

_STEP = re.compile(r"Step (\d+/\d+) : (.*)")
_EXIT_CODE = re.compile(r"returned a non-zero code: (\d+)")
_COLOUR = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
_BUILDER_NOISE = re.compile(
    r" ?---> |Removing intermediate container |Successfully (?:built|tagged) "
)
NO_BUILDKIT_HINT = (
    "Funker uses BuildKit if `docker buildx version` works on this machine, and FUNKER_BUILDER "
    "isn't `classic`. Install Docker's buildx plugin."
)


class BuildLog:
    """Tracks the state of one build. Pass the engine's messages to `feed` in order."""

    def __init__(self) -> None:
        self.step = ""  # "3/7"
        self.command = ""
        self.image = ""  # the id, once the build has succeeded
        self.error = ""  # the engine's error message
        self.exit_code: int | None = None
        self._output: deque[str] = deque(maxlen=TAIL_LINES)
        self._partial_line = ""

    def feed(self, message: Mapping[str, Any]) -> Iterator[str]:
        if "aux" in message:
            self.image = message["aux"].get("ID", self.image)
        if error := error_of(message):
            self.error = error
            match = _EXIT_CODE.search(self.error)
            self.exit_code = int(match[1]) if match else None
        *lines, self._partial_line = (self._partial_line + message.get("stream", "")).split("\n")
        for line in lines:
            match = _STEP.fullmatch(line.strip())
            if match is None:
                self._record_line(line)
                continue
            self.step = match[1]
            self.command = match[2].strip()
            self._output.clear()
            yield describe_step(self.step, self.command)

    def tail(self) -> str:
        """Return the last lines of the current step's output."""
        self._record_line(self._partial_line)
        self._partial_line = ""
        return "\n".join(self._output)

    def failure(self) -> str:
        output = self.tail()
        # The engine's error repeats the full command, so show only its exit code.
        reason = f"exit code {self.exit_code}" if self.exit_code is not None else self.error
        return describe_failure(self.step, self.command, reason, output.splitlines())

    def hint(self) -> str:
        """Return a hint for the error, or "" if there is none."""
        return NO_BUILDKIT_HINT if "BuildKit" in self.error else hint_for(self.tail())

    def _record_line(self, line: str) -> None:
        line = visible_text(line)
        if line and not _BUILDER_NOISE.match(line):
            self._output.append(line)


def describe_step(step: str, command: str) -> str:
    return f"  step {step}: {_shorten(command)}"


def describe_failure(step: str, command: str, reason: str, output: Iterable[str]) -> str:
    head = f"step {step} of the build failed: {reason}" if step else reason
    parts = [head, f"  {command}"] if command else [head]
    return "\n".join([*parts, *(f"  | {line}" for line in output)])


def visible_text(line: str) -> str:
    """Return a line without colours. Of a progress bar, which uses CR, keep the final state."""
    return _COLOUR.sub("", line).rstrip().rpartition("\r")[2].rstrip()


def error_of(message: Mapping[str, Any]) -> str:
    """Return the error in a message of a build, push or pull, or "".

    The field `error` is deprecated since version 1.48 of the engine's API.
    """
    detail = message.get("errorDetail") or {}
    return str(detail.get("message") or message.get("error") or "").strip()


def _shorten(command: str) -> str:
    return command if len(command) <= MAX_COMMAND_CHARS else f"{command[: MAX_COMMAND_CHARS - 1]}…"
