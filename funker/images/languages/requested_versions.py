"""The versions of Python and Node.js that a source asks for. Pure.

No file takes precedence: a deploy is refused if a file can't be read, or if two disagree.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from funker.images.errors import SourceError
from funker.images.languages import python_ranges
from funker.images.languages.language_versions import (
    DEFAULT_NODE,
    DEFAULT_PYTHON,
    OLDEST_NODE,
    OLDEST_PYTHON,
)

PYTHON = "Python"
NODE_JS = "Node.js"
#: Matches the first line of a file that pins a version. Captures what Funker compares.
_PINS = {
    PYTHON: re.compile(r"(?:c?python[-@]?)?(\d\.\d{1,3})\b"),
    NODE_JS: re.compile(r"v?(\d{1,3})\b"),
}
_EXAMPLES = {PYTHON: ".".join(map(str, DEFAULT_PYTHON)), NODE_JS: str(DEFAULT_NODE)}
#: What these files say if any current version will do.
_ANY_VERSION = ("", "*", "x", "system", "node", "stable", "latest", "current", "lts", "lts/*")
#: Nearest to the default first.
_PYTHONS = [(3, minor) for minor in range(DEFAULT_PYTHON[1], OLDEST_PYTHON[1] - 1, -1)]
#: Stands for the latest release of a minor version, which an official image has.
_LATEST_PATCH = 99

#: Matches one condition of an npm range: its operator, and its major and minor version.
_CONDITION = re.compile(r"([<>]=?|~>|[=^~]?)\s*v?(\d+)(?:\.(\d+))?\S*")


class RequestedVersion(NamedTuple):
    language: str
    #: `3.11` or a range for Python, and an npm range for Node.js.
    text: str
    file: str
    #: Refuses a deploy. A function that is already deployed is reinstalled all the same.
    error: SourceError | None = None

    def allows(self, version: Sequence[int]) -> bool:
        """Compare Python's version, or Node.js's major version."""
        if self.language == PYTHON:
            return python_ranges.allows(self.text, (*version,))
        alternatives = re.sub(r"(\S+) - (\S+)", r">=\1 <=\2", self.text).split("||")
        return any(
            all(_is_met(version[0], *condition) for condition in _CONDITION.findall(alternative))
            for alternative in alternatives
        )

    def image(self) -> str:
        """Return an official image with this version, or "" if Funker can run on none.

        That is the default if it is allowed, or else the next newer version, or the next older.
        """
        return self._python_image() if self.language == PYTHON else self._node_image()

    def _python_image(self) -> str:
        starts = sorted(first for first, _ in python_ranges.intervals(self.text))
        newer = [first[:2] for first in starts if first[:2] > DEFAULT_PYTHON]
        candidates = [DEFAULT_PYTHON, *newer, *_PYTHONS]
        versions = [each for each in candidates if self.allows((*each, _LATEST_PATCH))]
        # A range like `==3.12.4` needs the image of that release.
        versions += [first for first in starts if first[:2] in candidates]
        return f"python:{'.'.join(map(str, versions[0]))}-slim" if versions else ""

    def _node_image(self) -> str:
        named = [int(major) for _, major, _ in _CONDITION.findall(self.text)]
        newer = sorted(
            each for major in named for each in (major, major + 1) if each > DEFAULT_NODE
        )
        # Long-term releases, which have even numbers, come first.
        older = sorted(range(DEFAULT_NODE, OLDEST_NODE - 1, -1), key=lambda major: major % 2)
        majors = (DEFAULT_NODE, *newer, *older)
        return next((f"node:{major}-slim" for major in majors if self.allows([major])), "")


def _is_met(major: int, operator: str, wanted: str, minor: str) -> bool:
    """Whether some release of a major version meets a condition."""
    if operator == "<":
        return major < int(wanted) or (major == int(wanted) and int(minor or 0) > 0)
    if operator == ">" and not minor:
        return major > int(wanted)
    if operator.startswith(">"):
        return major >= int(wanted)
    return major <= int(wanted) if operator == "<=" else major == int(wanted)


def python_request(
    read: Callable[[str], str], required: RequestedVersion
) -> RequestedVersion | None:
    """Combine the pinned Python with the `required` range. `read` returns a file's text, or ""."""
    lines = {file: _first_line(read(file)) for file in (".python-version", "runtime.txt")}
    locked = _json_text(read("Pipfile.lock"), "_meta", "requires", "python_version")
    lines["Pipfile.lock"] = locked if "." in locked else ""  # Pipenv also accepts `3`
    allows_all = all(
        required.allows((*each, patch)) for each in _PYTHONS for patch in (0, _LATEST_PATCH)
    )
    return _combined(_pins(PYTHON, lines), None if allows_all else required)


def image_request(image: str, file: str) -> RequestedVersion | None:
    """Return the Python of an official image such as `python:3.12-slim`, which `file` names."""
    match = re.match(r"(?:\S*/)?python:(\d\.\d{1,3})\b", image)
    return RequestedVersion(PYTHON, match[1], file) if match else None


def node_request(read: Callable[[str], str]) -> RequestedVersion | None:
    """Combine the pinned Node.js with `engines.node`. `read` returns a file's text, or ""."""
    lines = {file: _first_line(read(file)) for file in (".nvmrc", ".node-version")}
    text = _json_text(read("package.json"), "engines", "node")
    required = None
    if _CONDITION.search(text):
        required = RequestedVersion(NODE_JS, text, "package.json")
    elif text not in _ANY_VERSION:
        required = _unreadable(NODE_JS, "package.json", text)
    return _combined(_pins(NODE_JS, lines), required)


def check_versions(requests: Sequence[RequestedVersion]) -> None:
    """Raise `SourceError` if a version file can't be read, or disagrees with another."""
    for request in requests:
        if request.error:
            raise request.error


def _pins(language: str, lines: Mapping[str, str]) -> list[RequestedVersion]:
    pins = []
    for file, line in lines.items():
        if match := _PINS[language].match(line):
            pins.append(RequestedVersion(language, match[1], file))
        elif line not in _ANY_VERSION:
            pins.append(_unreadable(language, file, line))
    return pins


def _unreadable(language: str, file: str, text: str) -> RequestedVersion:
    error = SourceError(
        f"{file}: {text[:40]!r} isn't the number of a version of {language}",
        hint=f"Write the number there, such as `{_EXAMPLES[language]}`.",
    )
    return RequestedVersion(language, "", file, error)


def _combined(
    pins: Sequence[RequestedVersion], required: RequestedVersion | None
) -> RequestedVersion | None:
    """Return the request that says the most, with an error unless all agree."""
    requests = [*pins, required] if required else pins
    if unreadable := next((each for each in requests if each.error), None):
        return unreadable
    if not pins:
        return required
    pin = pins[0]
    version = (*map(int, pin.text.split(".")),)
    if other := next((each for each in requests if not each.allows(version)), None):
        error = SourceError(
            f"{pin.file} asks for {pin.language} {pin.text}, but {other.file} for {other.text}",
            hint=f"Make them agree, or delete {pin.file}.",
        )
        return other._replace(error=error)
    if required and not (pin.image() and required.allows((*version, _LATEST_PATCH))):
        return required
    return pin


def _first_line(text: str) -> str:
    lines = (line.partition("#")[0].strip() for line in text.splitlines())
    return next(filter(None, lines), "")


def required_python(manifest: str) -> str:
    """Return the range in a pyproject.toml or in a script's metadata, or ""."""
    try:
        tables = tomllib.loads(manifest)
        poetry = tables.get("tool", {}).get("poetry", {}).get("dependencies", {})
        text = poetry.get("python") or tables.get("project", tables).get("requires-python")
    except ValueError, AttributeError, RecursionError:  # the installer reports these
        return ""
    return " ".join(text.split())[:200] if isinstance(text, str) else ""


def _json_text(document: str, *path: str) -> str:
    try:
        value = json.loads(document)
        for key in path:
            value = value[key]
    except ValueError, LookupError, TypeError, RecursionError:  # the installer reports these
        return ""
    return value.strip()[:100] if isinstance(value, str) else ""


def versions_in_image(environment: Sequence[str]) -> dict[str, tuple[int, ...]]:
    """Return the versions that an image has, as far as its variables say."""
    variables = dict(text.partition("=")[::2] for text in environment)
    texts = {PYTHON: variables.get("PYTHON_VERSION"), NODE_JS: variables.get("NODE_VERSION")}
    matches = {name: re.match(r"v?(\d+(\.\d+){1,2})", text or "") for name, text in texts.items()}
    return {name: (*map(int, match[1].split(".")),) for name, match in matches.items() if match}


def version_warnings(
    requests: Sequence[RequestedVersion], in_use: Mapping[str, Sequence[int]], *, base: str = ""
) -> Iterator[str]:
    """Yield a warning for each request that isn't met. Without `base`, this machine runs it."""
    for request in requests:
        language, version = request.language, in_use.get(request.language)
        if version and request.allows(version):
            continue
        found = f"the base image {base} doesn't say which version it has"
        if version:
            digits = 3 if request.allows(version[:2]) else 2
            number = ".".join(map(str, version[: digits if language == PYTHON else 1]))
            found = f"it runs on {language} {number}"
        if not request.image():
            remedy = "Funker doesn't support that version"
        elif base:
            remedy = f"For that version, deploy with `--base {request.image()}`"
        elif language == PYTHON:
            remedy = "The local backend uses that version if PATH, uv or pyenv has it"
        else:
            remedy = "The local backend uses the `node` on PATH"
        yield f"{request.file} asks for {language} {request.text}, but {found}. {remedy}"
