"""Parses the output of `docker buildx build --progress=plain`: steps, output and errors. Pure.

    #5 [build 2/4] RUN make     a step. Steps run in parallel, so the line may be repeated
    #5 0.166 text               its output
    #5 ERROR: ...               its failure
    Dockerfile:12               the line of the failure
    ERROR: failed to solve: ... the build's error, which is last

Errors repeat the end of a step's output without the number. That copy is ignored.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from funker.images.build_log import TAIL_LINES, describe_failure, describe_step, visible_text
from funker.images.languages.failure_hints import hint_for
from funker.spec.parse.text_files import decoded_leniently

#: Shown instead of a build secret.
REDACTED = "***"
#: Parts of a secret that are shorter than this are too common to hide, like `}` in JSON.
_MIN_PART_CHARS = 6

_NUMBERED = re.compile(r"#(\d+) (.*)", re.DOTALL)
_STEP = re.compile(r"\[ *((?:\S+ +)*?\d+/\d+)\] (.*)")
_OUTPUT = re.compile(r"\d+\.\d+ (.*)", re.DOTALL)
_POSITION = re.compile(r"Dockerfile:(\d+)")
_ERROR = re.compile(r"(?:ERROR|error|Error): (?:failed to (?:build|solve): )*(.*)")
_EXIT_CODE = re.compile(r"did not complete successfully: (exit code): (\d+)$")
_MISSING_FILE = re.compile(r'failed to calculate checksum of ref \S+ ("/.*"): not found')
#: Splits a secret into the parts that a build may print alone: lines, and values in a config file.
_SECRET_SEPARATORS = (re.compile(r"[\r\n]+"), re.compile(r"""[\s="',]+"""))

#: Hints, by a pattern of the build's error.
_HINTS = {
    r"secret (\S+): not found": "Add `--build-secret id={0},src=FILE` or `id={0},env=NAME`.",
    r"unknown flag: ": "If this engine's BuildKit is too old for it, begin the Dockerfile with "
    "`# syntax=docker/dockerfile:1`.",
    _MISSING_FILE.pattern: "Paths are relative to the source, and its ignore file applies. To "
    "build in a parent directory, deploy that and add `--dockerfile`.",
    r"failed to resolve source metadata|pull access denied": "Check the image's name, and whether "
    "the engine reaches its registry. A private one needs `docker login`.",
}
_FRONTEND_HINT = (
    "The `# syntax=` line makes the engine pull this image. Remove the line to use the engine's "
    "own Dockerfile syntax."
)
BUILDX_HINT = "Check `docker buildx ls`, or build without BuildKit: FUNKER_BUILDER=classic."


@dataclass
class _Step:
    #: Like `build 2/4`. Empty for BuildKit's internal steps.
    position: str
    command: str
    output: deque[str] = field(default_factory=lambda: deque(maxlen=TAIL_LINES))


class BuildxLog:
    """Tracks the state of one build. Pass the lines to `feed` in order.

    No text that it returns contains one of the `secrets`.
    """

    def __init__(self, secrets: Iterable[bytes] = ()) -> None:
        #: The line of the Dockerfile at which the build has failed, or 0.
        self.line = 0
        self._steps: dict[str, _Step] = {}
        self._failed: _Step | None = None
        self._error = ""
        self._unnumbered: deque[str] = deque(maxlen=TAIL_LINES)
        self._secret_parts = sorted(
            {part for secret in secrets for part in _parts(secret)}, key=len, reverse=True
        )

    @property
    def has_begun(self) -> bool:
        """Whether the build has reached an instruction of the Dockerfile."""
        return any(step.position for step in self._steps.values())

    def feed(self, line: str) -> Iterator[str]:
        """Yield the progress messages for a line."""
        line = line.removesuffix("\n")
        if numbered := _NUMBERED.fullmatch(line):
            yield from self._feed_step(*numbered.groups())
        elif position := _POSITION.fullmatch(line):
            self.line = int(position[1])
        elif error := _ERROR.match(line):
            self._error = error[1]
        elif line.strip():
            self._unnumbered.append(self._redacted(line))

    def failure(self) -> str:
        reason = self._error or "\n".join(self._unnumbered) or "buildx has failed"
        if exit_code := _EXIT_CODE.search(reason):  # the rest repeats the command
            reason = " ".join(exit_code.groups())
        elif missing := _MISSING_FILE.search(reason):
            reason = f"{missing[1]} not found"
        else:
            reason = self._redacted(reason)
        step = self._failed
        if step is None or not step.position:
            return reason
        return describe_failure(step.position, step.command, reason, step.output)

    def hint(self) -> str:
        """Return a hint for the error, or "" if there is none."""
        if self._failed and self._failed.command.startswith(("resolve image", "docker-image:")):
            return _FRONTEND_HINT
        if _EXIT_CODE.search(self._error):
            return hint_for(self.failure())
        for pattern, hint in _HINTS.items():
            if match := re.search(pattern, self._error):
                return hint.format(*match.groups())
        return "" if self._steps else BUILDX_HINT

    def _feed_step(self, number: str, text: str) -> Iterator[str]:
        step = self._steps.get(number)
        if step is None and number != "0":  # 0 only names the builder
            header = _STEP.fullmatch(text)
            position = " ".join(header[1].split()) if header else ""
            command = self._redacted(header[2] if header else text)
            self._steps[number] = _Step(position, command)
            if header:
                yield describe_step(position, command)
        elif step and (output := _OUTPUT.fullmatch(text)):
            # Twice, because colours may interrupt a secret.
            if visible := self._redacted(visible_text(self._redacted(output[1]))):
                step.output.append(visible)
        elif text.startswith("ERROR") and "context canceled" not in text:
            self._failed = self._failed or step

    def _redacted(self, text: str) -> str:
        for part in self._secret_parts:
            text = text.replace(part, REDACTED)
        return text


def _parts(secret: bytes) -> Iterator[str]:
    for text in {secret.decode(errors="replace").strip(), decoded_leniently(secret).strip()} - {""}:
        yield text
        for separator in _SECRET_SEPARATORS:
            parts = (part.strip() for part in separator.split(text))
            yield from (part for part in parts if len(part) >= _MIN_PART_CHARS)
