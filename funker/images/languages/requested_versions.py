"""The versions of Python and Node.js that a source asks for, as on Heroku. Pure."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from funker.images.languages import python_ranges
from funker.images.languages.language_versions import (
    DEFAULT_NODE,
    DEFAULT_PYTHON,
    OLDEST_NODE,
    OLDEST_PYTHON,
)

PYTHON = "Python"
NODE_JS = "Node.js"
#: In order of precedence. The first two are for Python.
_FILES = (".python-version", "runtime.txt", ".nvmrc", ".node-version", "package.json")
#: Nearest to the default first.
_PYTHONS = [(3, minor) for minor in range(DEFAULT_PYTHON[1], OLDEST_PYTHON[1] - 1, -1)]
#: Stands for the latest release of a minor version, which an official image has.
_LATEST_PATCH = 99

#: Matches one condition of an npm range: its operator, and its major and minor version.
_CONDITION = re.compile(r"([<>]=?|[=^~]?)\s*v?(\d+)(?:\.(\d+))?\S*")


class RequestedVersion(NamedTuple):
    language: str
    #: `3.11` or a range for Python, and an npm range for Node.js.
    text: str
    file: str
    #: Whether the project's `requires-python` excludes the default base image.
    excludes_default: bool = False

    def allows(self, version: Sequence[int]) -> bool:
        """Compare Python's version, or Node.js's major version."""
        if self.language == PYTHON:
            return python_ranges.allows(self.text, (*version,))
        alternatives = re.sub(r"(\S+) - (\S+)", r">=\1 <=\2", self.text).split("||")
        return any(
            all(_is_met(version[0], *condition) for condition in _CONDITION.findall(alternative))
            for alternative in alternatives
        )

    def base_image(self) -> str:
        """Return an official image with this version, or "" if Funker can run on none."""
        if self.language == PYTHON:
            candidates = _PYTHONS
            if pinned := re.fullmatch(r"3\.(\d+)", self.text):
                candidates = [max((3, int(pinned[1])), OLDEST_PYTHON)]
            versions: list[tuple[int, ...]] = [
                each for each in candidates if self.allows((*each, _LATEST_PATCH))
            ]
            # A range like `==3.12.4` needs the image of that release.
            versions += [
                first for first, _ in python_ranges.intervals(self.text) if first[:2] in candidates
            ]
            return f"python:{'.'.join(map(str, versions[0]))}-slim" if versions else ""
        # Newest first, and long-term releases, which have even numbers, before the others.
        majors = sorted(range(DEFAULT_NODE + 2, OLDEST_NODE - 1, -1), key=lambda major: major % 2)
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


def requested_versions(read: Callable[[str], str]) -> dict[str, RequestedVersion]:
    """Return the request for each language. `read` returns a file's text, or ""."""
    requests: dict[str, RequestedVersion] = {}
    for file in _FILES:
        if file == "package.json":
            language, text = NODE_JS, _node_engine(read(file))
        else:
            language = PYTHON if file in _FILES[:2] else NODE_JS
            pattern = r"(?:c?python[-@]?)?(\d\.\d{1,3})" if language == PYTHON else r"v?(\d{1,3})"
            match = re.search(rf"(?m)^\s*{pattern}\b", read(file))
            text = match[1] if match else ""
        if text:
            requests.setdefault(language, RequestedVersion(language, text, file))
    return requests


def required_python(manifest: str) -> str:
    """Return the range in a pyproject.toml or in a script's metadata, or ""."""
    try:
        tables = tomllib.loads(manifest)
        poetry = tables.get("tool", {}).get("poetry", {}).get("dependencies", {})
        text = poetry.get("python") or tables.get("project", tables).get("requires-python")
    except ValueError, AttributeError, RecursionError:  # the installer reports these
        return ""
    return " ".join(text.split())[:200] if isinstance(text, str) else ""


def python_request(
    pinned: RequestedVersion | None, required: str, *, file: str
) -> RequestedVersion | None:
    """Combine a pinned version with the range in `file`, which wins if the two disagree."""
    request = RequestedVersion(PYTHON, required, file)
    if all(request.allows((*each, patch)) for each in _PYTHONS for patch in (0, _LATEST_PATCH)):
        return pinned
    excludes_default = not request.allows((*DEFAULT_PYTHON, _LATEST_PATCH))
    if (
        pinned
        and pinned.base_image()
        and request.allows((*map(int, pinned.text.split(".")), _LATEST_PATCH))
    ):
        request = pinned
    return request._replace(excludes_default=excludes_default)


def _node_engine(manifest: str) -> str:
    try:
        text = json.loads(manifest)["engines"]["node"]
    except ValueError, LookupError, TypeError, RecursionError:
        return ""
    return text.strip()[:100] if isinstance(text, str) and _CONDITION.search(text) else ""


def versions_in_image(environment: Sequence[str]) -> dict[str, tuple[int, ...]]:
    """Return the versions that a build on this base image has, as far as its variables say."""
    variables = dict(text.partition("=")[::2] for text in environment)
    texts = {PYTHON: variables.get("PYTHON_VERSION"), NODE_JS: variables.get("NODE_VERSION")}
    if texts[PYTHON] and not texts[NODE_JS]:
        texts[NODE_JS] = f"{DEFAULT_NODE}.0"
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
        if not request.base_image():
            remedy = "Funker doesn't support that version"
        elif base:
            remedy = f"For that version, deploy with `--base {request.base_image()}`"
        elif language == PYTHON:
            remedy = "The local backend uses that version if PATH, uv or pyenv has it"
        else:
            remedy = "The local backend uses the `node` on PATH"
        yield f"{request.file} asks for {language} {request.text}, but {found}. {remedy}"
